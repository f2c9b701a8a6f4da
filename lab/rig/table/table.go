// Package table crosses programs with every tool that takes a log. A tool gets the program's one
// name, and no key unless it needs one. Afterwards the program has all its entries where the tool
// has put it, or the tool has refused and changed nothing.
//
// The rows are in cmd/btrlog, and in the modules that have an engine.
package table

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/own/owntest"
)

// Entries is what each program has acknowledged. One that can take a checkpoint does so after the
// early ones.
var (
	Early   = []string{"entry-1", "entry-2", "entry-3"}
	Late    = []string{"entry-4", "entry-5", "entry-6"}
	Entries = slices.Concat(Early, Late)
)

// Program is a row of the table.
type Program struct {
	Label, Kind string
	// Main names the one log that its operator knows.
	Main string
	// Parts and Needs are the other logs that it is known to have.
	Parts, Needs []string
	// Refusals has words of the reason for each tool that refuses it. All others must succeed.
	Refusals map[string]string
	// Fill stores the entries, and Read opens the program on a new host and returns those that it
	// has. Both end the program before they return.
	Fill func(*testing.T, owntest.Host)
	Read func(*testing.T, owntest.Host) []string
}

// ByItsMark is the reason for which a marked log takes no retention limit.
const ByItsMark = "belongs to another program"

// These are the Refusals of a program with one marked log, without and with objects beside it.
var (
	OfOneLog  = map[string]string{"retention": ByItsMark}
	OfObjects = map[string]string{"retention": ByItsMark, "log export": "the objects beside it"}
)

// Command is a way to run btrlog.
type Command struct {
	// Store may replace the store of a cluster that has no nodes yet, and returns its URL.
	Store func(*cluster.Cluster) string
	// Run runs a command line on that URL.
	Run func(ctx context.Context, store, line string) (code int, output string)
}

// Run runs all tools on a program, once with plain and once with encrypted logs.
func Run(t *testing.T, command Command, p Program) {
	runVariants(t, command, p.Label, func(*testing.T) Program { return p })
}

// runVariants makes a program for each variant, because it may keep backups of its own.
func runVariants(t *testing.T, command Command, label string, newProgram func(*testing.T) Program) {
	for _, variant := range []string{"plain", "encrypted"} {
		t.Run(label+"/"+variant, func(t *testing.T) {
			t.Parallel()
			NewCell(t, command, newProgram(t), variant == "encrypted", release.Newest).RunTools()
		})
	}
}

// Site is a cluster.
type Site struct {
	*cluster.Cluster
	Operator *btrlog.Client // has no keys
	URL      string         // of the store
}

// Cell is a program with its entries, and the place in which the last tool has left it.
type Cell struct {
	*testing.T // of the present tool
	Program
	Home    *Site
	KeyFile string // empty unless the logs are encrypted

	command Command
	row     *testing.T // the clusters last as long
	level   release.Level
}

// NewCell starts a cluster of a format level, and lets the program store its entries there.
func NewCell(t *testing.T, command Command, p Program, encrypted bool, level release.Level) *Cell {
	c := &Cell{T: t, Program: p, command: command, row: t, level: level}
	if encrypted {
		c.KeyFile = cluster.NewKeyFile(t)
	}
	c.Home = c.NewSite()
	c.Fill(t, c.host())
	return c
}

// NewSite starts another cluster of the same level.
func (c *Cell) NewSite() *Site {
	s := &Site{Cluster: cluster.New(c.row)}
	s.CA, s.Configure = nil, cluster.OneShard
	s.URL = c.command.Store(s.Cluster)
	s.start()
	if c.level != release.Newest {
		s.stop()
		s.SetLevel(c.level)
		s.start()
	}
	s.Operator = s.Client()
	return s
}

func (s *Site) start() {
	for _, node := range cluster.Three {
		s.Start(node)
	}
}

func (s *Site) stop() {
	for _, node := range cluster.Three {
		s.Stop(node)
	}
}

// Connect returns a client of the program, which has the keys.
func (c *Cell) Connect(s *Site) *btrlog.Client {
	return s.Client(func(cfg *btrlog.Config) {
		if c.KeyFile != "" {
			var err error
			cfg.Keys, err = btrlog.LoadKeyRing(c.KeyFile)
			cluster.Must(c.T, err)
		}
	})
}

func (c *Cell) host() owntest.Host {
	var nodes []string
	for _, node := range cluster.Three {
		nodes = append(nodes, c.Home.Address(node))
	}
	return owntest.Host{Client: c.Connect(c.Home), Nodes: strings.Join(nodes, ","), Log: c.Main, KeyFile: c.KeyFile}
}

// RunTools runs one tool after the other, each where the last has left the program.
func (c *Cell) RunTools() {
	for _, tool := range tools {
		passed := c.row.Run(tool.name, func(t *testing.T) {
			c.T = t
			c.runTool(tool)
		})
		if !passed {
			return
		}
	}
}

func (c *Cell) runTool(tool tool) {
	before := c.state()
	refusal, reason := tool.run(c), c.Refusals[tool.name]
	if reason != "" && !tool.mayRefuse {
		c.Fatal("this tool must succeed for every program")
	}
	if (refusal == "") != (reason == "") || !strings.Contains(refusal, reason) {
		c.Fatalf("want the refusal %q, got %q", reason, refusal)
	}
	if after := c.state(); refusal != "" && after != before {
		c.Fatal(violation.Errorf("the refusal has changed the logs from\n%s\nto\n%s", before, after))
	}
	if tool.ends {
		return
	}
	if got := c.Read(c.T, c.host()); !slices.Equal(got, Entries) {
		c.Fatal(violation.Errorf("the program has the entries %v, want %v", got, Entries))
	}
}

// Logs returns all logs of the program's home.
func (c *Cell) Logs() (logs []btrlog.LogInfo) {
	for log, err := range c.Home.Operator.Logs(cluster.Patient(c.T), "") {
		cluster.Must(c.T, err)
		logs = append(logs, log)
	}
	return logs
}

// Info describes one of them.
func (c *Cell) Info(name string) btrlog.LogInfo {
	c.Helper()
	log, err := c.Home.Operator.Info(cluster.Patient(c.T), name)
	cluster.Must(c.T, err)
	return log
}

func (c *Cell) state() (text string) {
	for _, log := range c.Logs() {
		text += fmt.Sprintln(log.Name, log.ID, log.UserEpoch, log.TrimBefore, log.Holds, log.Mark, log.Options)
	}
	return text
}

// Whole names the main log and its parts.
func (c *Cell) Whole() []string { return append([]string{c.Main}, c.Parts...) }

// Try runs a command in the program's home, and returns the output of its failure, or "".
func (c *Cell) Try(format string, args ...any) string {
	c.Helper()
	code, output := c.command.Run(cluster.Patient(c.T), c.Home.URL, fmt.Sprintf(format, args...))
	c.Logf("btrlog %s: %d: %s", fmt.Sprintf(format, args...), code, output)
	if code == 0 {
		return ""
	}
	return output
}

// Do returns the output of a command that must succeed.
func (c *Cell) Do(format string, args ...any) string {
	c.Helper()
	code, output := c.command.Run(cluster.Patient(c.T), c.Home.URL, fmt.Sprintf(format, args...))
	if code != 0 {
		c.Fatalf("btrlog %s ends with %d: %s", fmt.Sprintf(format, args...), code, output)
	}
	return output
}

// Keys returns the flag that gives a command the program's keys, with a space in front, or "".
func (c *Cell) Keys() string {
	if c.KeyFile == "" {
		return ""
	}
	return " --key-file " + c.KeyFile
}
