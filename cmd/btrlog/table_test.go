//go:build !nostreams && !nomount && !nokafka

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The table crosses every program with every tool. A tool gets the program's one name, and no key
// unless it needs one. Afterwards the program has all its entries where the tool has put it, or the
// tool has refused and changed nothing. table_lint_test.go keeps both lists complete.

// tableTool is a column of the table.
type tableTool struct {
	name     string
	commands []string
	// run returns the output of a refusal, or "".
	run func(*cell) string
	// refuses has words of the reason for each program that it refuses. It must succeed for all
	// others.
	refuses map[string]string
	// ends means that the program is gone afterwards.
	ends bool
}

const (
	byItsMark   = "belongs to another program"
	hasParts    = "it has the parts"
	hasObjects  = "the objects beside it"
	needsOthers = "it needs"
)

var tableTools = []tableTool{
	{name: "list", commands: []string{"log list", "log info"}, run: (*cell).list},
	{name: "log export", commands: []string{"log export"}, run: (*cell).exportFile, refuses: map[string]string{
		"owner": hasObjects, "mount": hasObjects, "set": hasParts, "whole": hasParts,
		"group": needsOthers, "fork": needsOthers, "kafka": needsOthers,
	}},
	{name: "export", commands: []string{"export"}, run: (*cell).exportFolders,
		refuses: map[string]string{"group": "it is a group"}},
	{name: "retention", commands: []string{"log set"}, run: (*cell).limit, refuses: map[string]string{
		"plain": "it has no mark", "owner": byItsMark, "set": hasParts, "whole": hasParts, "mount": byItsMark,
		"fork": byItsMark, "kafka": byItsMark,
	}},
	{name: "protect", commands: []string{"log protect"}, run: (*cell).protect},
	{name: "hold", commands: []string{"log hold", "log release"}, run: (*cell).hold},
	{name: "switch", commands: []string{"mirror run", "mirror status", "mirror check", "mirror switch"},
		run: (*cell).switchOver},
	{name: "promotion", commands: []string{"mirror promote"}, run: (*cell).promote},
	{name: "restore", commands: []string{"cluster restore"}, run: (*cell).restore},
	{name: "move", commands: []string{"log copy"}, run: (*cell).move,
		refuses: map[string]string{"group": "hold"}},
	{name: "delete", commands: []string{"log delete"}, run: (*cell).delete, ends: true},
}

func TestEveryProgramWithEveryTool(t *testing.T) {
	t.Parallel()
	for _, p := range tablePrograms {
		for _, variant := range []string{"plain", "encrypted"} {
			t.Run(p.name+"/"+variant, func(t *testing.T) {
				t.Parallel()
				c := newCell(t, p, variant == "encrypted", release.Newest)
				c.runTools(tableTools)
			})
		}
	}
}

// A set that no program has opened at level 7 is as safe, and can be moved and deleted.
func TestUndeclaredSetWithEveryTool(t *testing.T) {
	t.Parallel()
	c := newSetCell(t, true, release.Level6)
	for _, log := range c.logs() {
		if !log.Declared.IsZero() {
			t.Fatalf("log %s has a declaration at level 6", log.Name)
		}
	}
	c.runTools(tableTools)
}

// cell is a program with its entries, and the place in which the last tool has left it.
type cell struct {
	*testing.T // of the present tool
	tableProgram
	row     *testing.T // the clusters last as long
	level   release.Level
	home    *site
	keyFile string // empty unless the logs are encrypted
}

func newCell(t *testing.T, p tableProgram, encrypted bool, level release.Level) *cell {
	c := &cell{T: t, tableProgram: p, row: t, level: level}
	if encrypted {
		c.keyFile = rig.NewKeyFile(t)
	}
	c.home = c.newSite()
	c.fill(t, c.connect(c.home))
	return c
}

func (c *cell) newSite() *site {
	cluster := rig.NewRegions(c.row, 1)[0]
	if c.level != release.Newest {
		for _, node := range rig.Three {
			cluster.Stop(node)
		}
		cluster.SetLevel(c.level)
		for _, node := range rig.Three {
			cluster.Start(node)
		}
	}
	return &site{Cluster: cluster, client: cluster.Client()}
}

// connect returns a client of the program, which has the keys.
func (c *cell) connect(s *site) *btrlog.Client {
	return s.Client(func(cfg *btrlog.Config) {
		if c.keyFile != "" {
			cfg.Keys = must(btrlog.LoadKeyRing(c.keyFile))(c.T)
		}
	})
}

func (c *cell) runTools(tools []tableTool) {
	for _, tool := range tools {
		passed := c.row.Run(tool.name, func(t *testing.T) {
			c.T = t
			before := c.state()
			refusal, reason := tool.run(c), tool.refuses[c.name]
			if (refusal == "") != (reason == "") || !strings.Contains(refusal, reason) {
				t.Fatalf("want the refusal %q, got %q", reason, refusal)
			}
			if after := c.state(); refusal != "" && after != before {
				t.Fatal(violation.Errorf("the refusal has changed the logs from\n%s\nto\n%s", before, after))
			}
			if tool.ends {
				return
			}
			if got := c.read(t, c.connect(c.home), c.log); !slices.Equal(got, entries) {
				t.Fatal(violation.Errorf("the program has the entries %v, want %v", got, entries))
			}
		})
		if !passed {
			return
		}
	}
}

func (c *cell) logs() (logs []btrlog.LogInfo) {
	for log, err := range c.home.client.Logs(rig.Patient(c.T), "") {
		rig.Must(c.T, err)
		logs = append(logs, log)
	}
	return logs
}

func (c *cell) state() (text string) {
	for _, log := range c.logs() {
		text += fmt.Sprintln(log.Name, log.ID, log.UserEpoch, log.TrimBefore, log.Holds, log.Mark, log.Options)
	}
	return text
}

func (c *cell) whole() []string { return append([]string{c.log}, c.parts...) }

// try runs a command in the program's home, and returns the output of its failure, or "".
func (c *cell) try(format string, args ...any) string {
	c.Helper()
	code, output := execute(rig.Patient(c.T), c.home.url(), fmt.Sprintf(format, args...))
	c.Logf("btrlog %s: %d: %s", fmt.Sprintf(format, args...), code, output)
	if code == 0 {
		return ""
	}
	return output
}

func (c *cell) do(format string, args ...any) string {
	c.Helper()
	code, output := execute(rig.Patient(c.T), c.home.url(), fmt.Sprintf(format, args...))
	if code != 0 {
		c.Fatalf("btrlog %s ends with %d: %s", fmt.Sprintf(format, args...), code, output)
	}
	return output
}

// refusesEachPart checks that a command does not take a part without the rest.
func (c *cell) refusesEachPart(format string) {
	c.Helper()
	for _, part := range c.parts {
		if refusal := c.try(format, part); !strings.Contains(refusal, "part of "+c.log) {
			c.Fatalf("want btrlog %s to name the whole of %s, got %q", format, part, refusal)
		}
	}
}

func (c *cell) keys() string {
	if c.keyFile == "" {
		return ""
	}
	return " --key-file " + c.keyFile
}

func (c *cell) list() string {
	list, info := c.do("log list"), c.do("log info %s", c.log)
	for _, part := range c.parts {
		if strings.Contains(list, part) || !strings.Contains(info, part) {
			c.Errorf("want the part %s only in the info:\n%s\n%s", part, list, info)
		}
	}
	if log := must(c.home.client.Info(rig.Patient(c.T), c.log))(c.T); log.Mark.Kind != c.kind {
		c.Errorf("the log has the kind %v, want %q", log.Mark, c.kind)
	}
	return ""
}

func (c *cell) exportFile() string {
	file := filepath.Join(c.TempDir(), "export")
	c.refusesEachPart("log export --output " + file + " %s")
	if refusal := c.try("log export --output %s %s", file, c.log); refusal != "" {
		return refusal
	}
	if got := strings.Fields(c.do("log export --lines --read %s%s", file, c.keys())); !slices.Equal(got, entries) {
		c.Fatal(violation.Errorf("the export has the entries %v", got))
	}
	return ""
}

func (c *cell) exportFolders() string {
	dir := c.TempDir()
	line := "export --format jsonl --to " + dir + c.keys() + " %s"
	if len(c.parts) > 1 {
		c.refusesEachPart(line)
	}
	if refusal := c.try(line, c.log); refusal != "" {
		return refusal
	}
	for _, part := range c.parts {
		if files, _ := os.ReadDir(filepath.Join(dir, part)); len(files) == 0 {
			c.Fatal(violation.Errorf("the export lacks the part %s", part))
		}
	}
	return ""
}

func (c *cell) limit() string {
	for _, part := range c.parts {
		if c.try("log set --retain 1GiB --yes %s", part) == "" {
			c.Fatal(violation.Errorf("the part %s has got a limit", part))
		}
	}
	refusal := c.try("log set --retain 1GiB %s", c.log)
	if refusal == "" {
		c.do("log set --retain 0 %s", c.log)
	}
	return refusal
}

func (c *cell) protect() string {
	c.do("log protect %s", c.log)
	for _, name := range c.whole() {
		log := must(c.home.client.Info(rig.Patient(c.T), name))(c.T)
		err := c.home.client.DeleteLog(rig.Patient(c.T), log, btrlog.Terms{DryRun: true})
		if !errors.Is(err, btrlog.ErrHeld) {
			c.Fatal(violation.Errorf("log %s is not protected: %v", name, err))
		}
	}
	c.do("log protect --remove %s", c.log)
	return ""
}

func (c *cell) hold() string {
	held := func() (names []string) {
		for _, log := range c.logs() {
			if slices.Contains(log.HoldsThrough(log.TrimBefore), "audit") {
				names = append(names, log.Name)
			}
		}
		return names
	}
	c.do("log hold %s audit", c.log)
	if got := held(); !slices.Equal(got, c.whole()) {
		c.Fatal(violation.Errorf("the logs %v are held, want %v", got, c.whole()))
	}
	c.do("log release %s audit", c.log)
	if got := held(); len(got) > 0 {
		c.Fatalf("the logs %v are still held", got)
	}
	return ""
}

// mirrored returns a new cluster once the checks say that it protects the program.
func (c *cell) mirrored() (to *site, stop func()) {
	to = c.newSite()
	ctx, cancel := context.WithCancel(rig.Patient(c.T))
	from, target := c.home.url(), to.url()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, output := execute(ctx, from, "mirror run --scan-every 1s --to-store "+target+" "+c.log)
		c.Log("the mirror:", output)
	}()
	stop = func() {
		cancel()
		<-ended
	}
	c.Cleanup(stop)

	wait.Until(c.T, wait.Patience, func() string {
		if code, output := execute(ctx, target, "mirror status --check"); code != 0 {
			return "the status to pass: " + output
		}
		return ""
	})
	return to, stop
}

// leave ends the program's former home.
func (c *cell) leave(to *site) {
	for _, node := range rig.Three {
		c.home.Stop(node)
	}
	c.home = to
}

func (c *cell) switchOver() string {
	to, stop := c.mirrored()
	wait.Until(c.T, wait.Patience, func() string {
		// It cannot pass as a whole without the program's keys.
		_, output := execute(rig.Patient(c.T), c.home.url(), "mirror check --to-store "+to.url()+" "+c.log)
		if !strings.Contains(strings.Join(strings.Fields(output), " "), "copies ok") {
			return "the check to pass: " + output
		}
		return ""
	})
	c.do("mirror switch --to-store %s %s", to.url(), c.log)
	stop()
	c.leave(to)
	if c.kind == "" { // the mirror's notes are no data of the log
		c.do("log export --output %s %s", filepath.Join(c.TempDir(), "export"), c.log)
	}
	return ""
}

// promote trusts the status, as an operator must.
func (c *cell) promote() string {
	to, stop := c.mirrored()
	c.leave(to)
	stop()
	c.do("mirror promote --max-loss 10m %s", c.log)
	return ""
}

func (c *cell) restore() string {
	c.home.ArchiveAll()
	c.home.LoseDisks(rig.Three...)
	for _, node := range rig.Three {
		c.home.Start(node)
	}
	output := c.do("cluster restore --gone n1,n2,n3 --accept-loss --timeout 30s") // it waits for a third of that
	if strings.Contains(output, "are missing") {
		c.Errorf("the restore misses a log: %s", output)
	}
	return ""
}

// move goes to another name, key ring and cluster at once.
func (c *cell) move() string {
	to, keyFile := c.newSite(), rig.NewKeyFile(c.row)
	flags := fmt.Sprintf("--delete-source --to-store %s --to-key-file %s%s", to.url(), keyFile, c.keys())
	c.refusesEachPart("log copy " + flags + " %s part")

	sources := []string{c.log}
	if c.kind == "kafka" { // a topic is a log of its own, as the manual says
		sources = nil
		for _, log := range c.logs() {
			if log.Mark.Kind == c.kind {
				sources = append(sources, log.Name)
			}
		}
	}
	for _, source := range sources {
		if refusal := c.try("log copy %s %s new-%s", flags, source, source); refusal != "" {
			return refusal
		}
	}

	c.wantGone()
	c.leave(to)
	c.keyFile, c.log, c.needs = keyFile, "new-"+c.log, nil
	c.parts = slices.Clone(c.parts)
	for i := range c.parts {
		c.parts[i] = "new-" + c.parts[i]
	}
	return ""
}

func (c *cell) delete() string {
	c.refusesEachPart("log delete --yes %s")
	c.do("log delete --yes --despite holds %s", c.log)
	c.wantGone()
	return ""
}

// wantGone checks that the whole has gone, and that what it has needed has not.
func (c *cell) wantGone() {
	for _, name := range c.whole() {
		if _, err := c.home.client.Info(rig.Patient(c.T), name); !errors.Is(err, btrlog.ErrNotFound) {
			c.Fatalf("log %s is still there: %v", name, err)
		}
	}
	for _, name := range c.needs {
		if _, err := c.home.client.Info(rig.Patient(c.T), name); err != nil && c.kind != "kafka" {
			c.Fatal(violation.Errorf("log %s was only needed, and has gone: %v", name, err))
		}
	}
}
