package table

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// tool is a column of the table.
type tool struct {
	name     string
	commands []string
	// run returns the output of a refusal, or "".
	run func(*Cell) string
	// mayRefuse means that a program may list a reason in its Refusals.
	mayRefuse bool
	// ends means that the program is gone afterwards.
	ends bool
}

var tools = []tool{
	{name: "list", commands: []string{"log list", "log info"}, run: (*Cell).list},
	{name: "log export", commands: []string{"log export"}, run: (*Cell).exportFile, mayRefuse: true},
	{name: "export", commands: []string{"export"}, run: (*Cell).exportFolders, mayRefuse: true},
	{name: "retention", commands: []string{"log set"}, run: (*Cell).limit, mayRefuse: true},
	{name: "protect", commands: []string{"log protect"}, run: (*Cell).protect},
	{name: "hold", commands: []string{"log hold", "log release"}, run: (*Cell).hold},
	{name: "switch", commands: []string{"mirror run", "mirror status", "mirror check", "mirror switch"},
		run: (*Cell).switchOver},
	{name: "promotion", commands: []string{"mirror promote"}, run: (*Cell).promote},
	{name: "restore", commands: []string{"cluster restore"}, run: (*Cell).restore},
	{name: "move", commands: []string{"log copy"}, run: (*Cell).move, mayRefuse: true},
	{name: "delete", commands: []string{"log delete"}, run: (*Cell).delete, ends: true},
}

// Commands returns those that have a column.
func Commands() (commands []string) {
	for _, tool := range tools {
		commands = append(commands, tool.commands...)
	}
	return commands
}

// refusesEachPart checks that a command does not take a part without the rest.
func (c *Cell) refusesEachPart(format string) {
	c.Helper()
	for _, part := range c.Parts {
		if refusal := c.Try(format, part); !strings.Contains(refusal, "part of "+c.Main) {
			c.Fatalf("want btrlog %s to name the whole of %s, got %q", format, part, refusal)
		}
	}
}

func (c *Cell) list() string {
	list, info := c.Do("log list"), c.Do("log info %s", c.Main)
	for _, part := range c.Parts {
		if strings.Contains(list, part) || !strings.Contains(info, part) {
			c.Errorf("want the part %s only in the info:\n%s\n%s", part, list, info)
		}
	}
	if log := c.Info(c.Main); log.Mark.Kind != c.Kind {
		c.Errorf("the log has the kind %v, want %q", log.Mark, c.Kind)
	}
	return ""
}

func (c *Cell) exportFile() string {
	file := filepath.Join(c.TempDir(), "export")
	c.refusesEachPart("log export --output " + file + " %s")
	if refusal := c.Try("log export --output %s %s", file, c.Main); refusal != "" {
		return refusal
	}
	got, want := c.Do("log export --read %s%s", file, c.Keys()), c.Do("log cat %s%s", c.Main, c.Keys())
	if got != want || got == "" {
		c.Fatal(violation.Errorf("the export has %d bytes, which differ from the log's %d", len(got), len(want)))
	}
	return ""
}

func (c *Cell) exportFolders() string {
	dir := c.TempDir()
	line := "export --format jsonl --to " + dir + c.Keys() + " %s"
	if len(c.Parts) > 1 {
		c.refusesEachPart(line)
	}
	if refusal := c.Try(line, c.Main); refusal != "" {
		return refusal
	}
	for _, part := range c.Parts {
		if files, _ := os.ReadDir(filepath.Join(dir, part)); len(files) == 0 {
			c.Fatal(violation.Errorf("the export lacks the part %s", part))
		}
	}
	return ""
}

func (c *Cell) limit() string {
	for _, part := range c.Parts {
		if c.Try("log set --retain 1GiB --yes %s", part) == "" {
			c.Fatal(violation.Errorf("the part %s has got a limit", part))
		}
	}
	refusal := c.Try("log set --retain 1GiB %s", c.Main)
	if refusal == "" {
		c.Do("log set --retain 0 %s", c.Main)
	}
	return refusal
}

func (c *Cell) protect() string {
	c.Do("log protect %s", c.Main)
	for _, name := range c.Whole() {
		log := c.Info(name)
		err := c.Home.Operator.DeleteLog(cluster.Patient(c.T), log, btrlog.Terms{DryRun: true})
		if !errors.Is(err, btrlog.ErrHeld) {
			c.Fatal(violation.Errorf("log %s is not protected: %v", name, err))
		}
	}
	c.Do("log protect --remove %s", c.Main)
	return ""
}

func (c *Cell) hold() string {
	held := func() (names []string) {
		for _, log := range c.Logs() {
			if slices.Contains(log.HoldsThrough(log.TrimBefore), "audit") {
				names = append(names, log.Name)
			}
		}
		return names
	}
	c.Do("log hold %s audit", c.Main)
	if got := held(); !slices.Equal(got, c.Whole()) {
		c.Fatal(violation.Errorf("the logs %v are held, want %v", got, c.Whole()))
	}
	c.Do("log release %s audit", c.Main)
	if got := held(); len(got) > 0 {
		c.Fatalf("the logs %v are still held", got)
	}
	return ""
}

// mirrored returns a new cluster once the checks say that it protects the program.
func (c *Cell) mirrored() (to *Site, stop func()) {
	to = c.NewSite()
	ctx, cancel := context.WithCancel(cluster.Patient(c.T))
	from, target := c.Home.URL, to.URL
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, output := c.command.Run(ctx, from, "mirror run --scan-every 1s --to-store "+target+" "+c.Main)
		c.Log("the mirror:", output)
	}()
	stop = func() {
		cancel()
		<-ended
	}
	c.Cleanup(stop)

	wait.Until(c.T, wait.Patience, func() string {
		if code, output := c.command.Run(ctx, target, "mirror status --check"); code != 0 {
			return "the status to pass: " + output
		}
		return ""
	})
	return to, stop
}

// leave ends the program's former home.
func (c *Cell) leave(to *Site) {
	c.Home.stop()
	c.Home = to
}

func (c *Cell) switchOver() string {
	to, stop := c.mirrored()
	wait.Until(c.T, wait.Patience, func() string {
		// It cannot pass as a whole without the program's keys.
		_, output := c.command.Run(cluster.Patient(c.T), c.Home.URL, "mirror check --to-store "+to.URL+" "+c.Main)
		if !strings.Contains(strings.Join(strings.Fields(output), " "), "copies ok") {
			return "the check to pass: " + output
		}
		return ""
	})
	c.Do("mirror switch --to-store %s %s", to.URL, c.Main)
	stop()
	c.leave(to)
	if c.Kind == "" { // the mirror's notes are no data of the log
		c.Do("log export --output %s %s", filepath.Join(c.TempDir(), "export"), c.Main)
	}
	return ""
}

// promote trusts the status, as an operator must.
func (c *Cell) promote() string {
	to, stop := c.mirrored()
	c.leave(to)
	stop()
	c.Do("mirror promote --max-loss 10m %s", c.Main)
	return ""
}

func (c *Cell) restore() string {
	c.Home.ArchiveAll()
	c.Home.LoseDisks(cluster.Three...)
	c.Home.start()
	output := c.Do("cluster restore --gone n1,n2,n3 --accept-loss --timeout 30s") // it waits for a third of that
	if strings.Contains(output, "are missing") {
		c.Errorf("the restore misses a log: %s", output)
	}
	return ""
}

// move goes to another name, key ring and cluster at once.
func (c *Cell) move() string {
	to, keyFile := c.NewSite(), cluster.NewKeyFile(c.row)
	flags := fmt.Sprintf("--delete-source --to-store %s --to-key-file %s%s", to.URL, keyFile, c.Keys())
	c.refusesEachPart("log copy " + flags + " %s part")

	sources := []string{c.Main}
	if c.Kind == "kafka" { // a topic is a log of its own, as the manual says
		sources = nil
		for _, log := range c.Logs() {
			if log.Mark.Kind == c.Kind {
				sources = append(sources, log.Name)
			}
		}
	}
	for _, source := range sources {
		if refusal := c.Try("log copy %s %s new-%s", flags, source, source); refusal != "" {
			return refusal
		}
	}

	c.wantGone()
	c.leave(to)
	c.KeyFile, c.Main, c.Needs = keyFile, "new-"+c.Main, nil
	c.Parts = slices.Clone(c.Parts)
	for i := range c.Parts {
		c.Parts[i] = "new-" + c.Parts[i]
	}
	return ""
}

func (c *Cell) delete() string {
	c.refusesEachPart("log delete --yes %s")
	c.Do("log delete --yes --despite holds %s", c.Main)
	c.wantGone()
	return ""
}

// wantGone checks that the whole has gone, and that what it has needed has not.
func (c *Cell) wantGone() {
	for _, name := range c.Whole() {
		if _, err := c.Home.Operator.Info(cluster.Patient(c.T), name); !errors.Is(err, btrlog.ErrNotFound) {
			c.Fatalf("log %s is still there: %v", name, err)
		}
	}
	for _, name := range c.Needs {
		if _, err := c.Home.Operator.Info(cluster.Patient(c.T), name); err != nil && c.Kind != "kafka" {
			c.Fatal(violation.Errorf("log %s was only needed, and has gone: %v", name, err))
		}
	}
}
