//go:build upgrade && unix

package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestMain(m *testing.M) {
	defer build.Cleanup()
	m.Run()
}

// programs returns the commands of the last release and of this checkout.
func programs(t *testing.T) (old, current string) {
	old, err1 := build.LastRelease()
	current, err2 := build.Program(build.Full)
	check(t, errors.Join(err1, err2))
	return old, current
}

func TestUpgradeAndRollBackUnderLoad(t *testing.T) {
	old, current := programs(t)
	// This checkout as if it were the next release, with one more format level.
	next := build.Must(t, build.Options{Tags: build.Small + ",btrlog_rehearsal"})

	c := &cluster{t: t, clients: []string{old, current}, want: map[string]string{}}
	c.Group = process.Group{Program: old, Dir: t.TempDir(),
		Flags: []string{"--segment-file", "20MiB", "--pack-every", "2s"}}
	c.MustStart(t, 3)
	for _, log := range logs {
		c.succeed(c.start(old, "log create --segment 64KiB --flush-age 2s "+log))
	}

	t.Log("nodes to this checkout, under load of the release")
	c.underLoad(old, "upgrade", func() { c.replaceNodes(current) }, current)
	c.readBack(old)

	t.Log("nodes back to the release, under load of this checkout")
	c.underLoad(current, "way back", func() { c.replaceNodes(old) }, old)
	c.readBack(old)
	c.readBack(current)

	t.Log("nodes to this checkout again, and finalize")
	c.underLoad(current, "finalize", func() {
		c.refused("finalize with old nodes", c.start(current, "cluster finalize").Process)
		c.replaceNodes(current)
		c.wantLevel(6)
		c.succeed(c.start(current, "cluster finalize"))
		c.wantLevel(7)
	})
	c.refused("a client of the release", c.start(old, "log list").Process)
	c.clients = []string{current}

	t.Log("nodes to the next release, and finalize")
	c.underLoad(next, "next finalize", func() {
		c.refused("finalize with old nodes", c.start(next, "cluster finalize").Process)
		c.replaceNodes(next)
		c.succeed(c.start(next, "cluster finalize"))
	})
	first := c.Nodes[0]
	check(t, first.Stop())
	for _, program := range []string{old, current} {
		list := exec.Command(program, "log", "list", "--store", c.StoreURL())
		list.Env = process.Environ()
		c.refused("a client that is too old", process.MustStart(t, list))
		first.Program = program
		first.MustLaunch(t)
		c.refused("a node that is too old", first.Process)
	}
	first.Program = next
	first.MustStart(t)
	c.readBack(next)
	t.Logf("%d records were appended and read back", strings.Count(c.want["steady"]+c.want["turns"], "\n"))
}

// logs names a log that keeps its writer while nodes are replaced, and one that the clients take
// from each other.
var logs = []string{"steady", "turns"}

// cluster is three nodes, and the lines that their logs must hold.
type cluster struct {
	process.Group
	t       *testing.T
	clients []string // the programs that take turns
	turn    int
	want    map[string]string
}

// client is a running command and its standard input.
type client struct {
	*process.Process
	input io.WriteCloser
}

// start runs the words of line against the nodes.
func (c *cluster) start(program, line string) client {
	c.t.Helper()
	cmd := exec.Command(program, append(strings.Fields(line), "--nodes", strings.Join(c.Addresses(), ","))...)
	cmd.Env = process.Environ()
	input, err := cmd.StdinPipe()
	check(c.t, err)
	return client{process.MustStart(c.t, cmd), input}
}

// succeed ends the client's input, and returns its output.
func (c *cluster) succeed(p client) string {
	c.t.Helper()
	_ = p.input.Close() // the exit closes it too
	if err := p.Wait(); err != nil {
		c.t.Fatalf("%v: %v\n%s", p.Cmd, err, p.Tail())
	}
	return p.Stdout()
}

func (c *cluster) refused(what string, p *process.Process) {
	c.t.Helper()
	err := p.Wait()
	if p.ExitCode() <= 0 || !strings.Contains(p.Output(), "upgrade") {
		c.t.Fatalf("%s is not refused with a reason (%v): %s", what, err, p.Tail())
	}
	c.t.Logf("%s: %s", what, p.Tail())
}

func (c *cluster) wantLevel(level int) {
	c.t.Helper()
	status := c.succeed(c.start(c.clients[len(c.clients)-1], "cluster status"))
	if !strings.Contains(status, fmt.Sprint("format level ", level)) {
		c.t.Fatalf("the cluster is not at level %d:\n%s", level, status)
	}
}

// committed ends a 'log append --json', which must have committed all the lines.
func (c *cluster) committed(writer client, log, lines string) {
	c.t.Helper()
	var result struct {
		First       int
		CommittedTo int `json:"committed_to"`
	}
	check(c.t, json.Unmarshal([]byte(c.succeed(writer)), &result))
	got := result.CommittedTo - result.First + 1
	fed := strings.Count(lines, "\n")
	if got != fed {
		c.t.Fatalf("%d of %d records were committed: %s", got, fed, writer.Tail())
	}
	c.want[log] += lines
}

// replaceNodes restarts the nodes one by one with another program. After each restart, clients of
// both releases take over a log.
func (c *cluster) replaceNodes(program string) {
	for _, n := range c.Nodes {
		check(c.t, n.Stop())
		n.Program = program
		n.MustStart(c.t)
		c.takeTurns()
	}
}

// takeTurns lets each client take over a log and append to it.
func (c *cluster) takeTurns() {
	for _, program := range c.clients {
		c.turn++
		writer := c.start(program, "log append --json turns")
		lines := numbered(fmt.Sprint("turn ", c.turn), 0, 300)
		_, err := io.WriteString(writer.input, lines)
		check(c.t, err)
		c.committed(writer, "turns", lines)
	}
}

// underLoad runs work beside a writer of about 2000 lines a second, and a reader that follows the
// log from its beginning. Each of the other programs follows it too.
func (c *cluster) underLoad(program, phase string, work func(), others ...string) {
	writer := c.start(program, "log append --json steady")
	var followers []client
	for _, p := range append(others, program) {
		followers = append(followers, c.start(p, "log follow --from 1 --lines steady"))
	}
	var fed strings.Builder
	stop := make(chan struct{})
	stopped := make(chan error, 1)
	go func() {
		for k, tick := 0, time.Tick(50*time.Millisecond); ; k += 100 {
			lines := numbered(phase+": the writer goes on while nodes are replaced, with", k, 100)
			if _, err := io.WriteString(io.MultiWriter(&fed, writer.input), lines); err != nil {
				stopped <- err
				return
			}
			select {
			case <-tick:
			case <-stop:
				stopped <- nil
				return
			}
		}
	}()
	work()
	close(stop)
	check(c.t, <-stopped)
	c.committed(writer, "steady", fed.String())
	for _, follower := range followers {
		check(c.t, follower.Await(c.t.Context(), "the reader under load to get all", func() bool {
			return len(follower.Stdout()) >= len(c.want["steady"])
		}))
		check(c.t, follower.Stop())
		c.same("the reader under load", "steady", follower.Stdout())
	}
}

// readBack compares the logs with what was appended, and verifies all archived objects.
func (c *cluster) readBack(program string) {
	for _, log := range logs {
		c.same(program, log, c.succeed(c.start(program, "log cat --lines "+log)))
	}
	c.succeed(c.start(program, "archive verify --deep"))
}

func (c *cluster) same(reader, log, got string) {
	c.t.Helper()
	want := c.want[log]
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	if got != want {
		c.t.Error(violation.Errorf("%s reads %.80q at byte %d of log %s, want %.80q",
			reader, got[at:], at, log, want[at:]))
	}
}

func numbered(prefix string, first, count int) string {
	var lines []byte
	for i := range count {
		lines = fmt.Appendf(lines, "%s line %d\n", prefix, first+i)
	}
	return string(lines)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
