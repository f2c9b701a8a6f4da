package main_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// healing is a cluster of node processes. A node's zone is the first letter of its name, and each
// node counts as a host. The first node leads.
type healing struct {
	t          *testing.T
	dir, store string
	flags      []string
	nodes      map[string]*background
	client     *btrlog.Client
}

func startHealing(t *testing.T, nodes string, flags ...string) *healing {
	t.Parallel()
	h := &healing{t: t, dir: t.TempDir(), store: storeURL(t), flags: flags, nodes: map[string]*background{}}
	h.start(nodes)
	var err error
	h.client, err = btrlog.Connect(t.Context(), btrlog.Config{StoreURL: h.store, Timeout: patience})
	noError(t, err)
	t.Cleanup(func() { h.client.Close() })
	return h
}

func (h *healing) start(nodes string, flags ...string) {
	h.t.Helper()
	small := []string{"--segment-file", "20MiB"} // a node fills its files with zeros when it starts
	for name := range strings.FieldsSeq(nodes) {
		h.nodes[name], _ = nodeProcess(h.t, name, filepath.Join(h.dir, name), h.store,
			slices.Concat([]string{"--zone", name[:1], "--host-id", name, "--buffered"}, small, h.flags, flags)...)
	}
}

func (h *healing) try(line string) result {
	h.t.Helper()
	return run(h.t, "", append(strings.Fields(line), "--store", h.store, "--timeout", "1m")...)
}

// do demands success, and allows progress on standard error.
func (h *healing) do(line string) result {
	h.t.Helper()
	res := h.try(line)
	if res.code != 0 {
		h.t.Fatalf("btrlog %s: %+v", line, res)
	}
	return res
}

// awaitSilence repeats a verb while the node that serves it has not noticed that a node is dead.
func (h *healing) awaitSilence(line string) (res result) {
	h.t.Helper()
	wait.For(h.t, "the killed node counts as silent", func() bool {
		res = h.try(line)
		return !strings.Contains(res.err, " answers")
	})
	return res
}

// write creates a log with the given flags, commits one record, and returns the open writer.
func (h *healing) write(log, flags string) *btrlog.Writer {
	h.t.Helper()
	h.do("log create " + flags + " " + log)
	w, err := h.client.OpenWriter(h.t.Context(), log, btrlog.WriterOptions{})
	noError(h.t, err)
	commitLine(h.t, w, "before")
	return w
}

func commitLine(t *testing.T, w *btrlog.Writer, text string) {
	t.Helper()
	lsn, err := w.Append(t.Context(), []byte(text))
	noError(t, err)
	noError(t, w.Sync(t.Context(), lsn))
}

// goesOn checks that a writer from write still works, and that its log has both records.
func (h *healing) goesOn(w *btrlog.Writer) {
	h.t.Helper()
	commitLine(h.t, w, "after")
	if got := h.do("log follow --lines --from 1 --count 2 " + w.Info().Log).out; got != "before\nafter\n" {
		h.t.Errorf("log %s holds %q", w.Info().Log, got)
	}
}

// nodesOf returns the sorted names of a log's nodes.
func (h *healing) nodesOf(log string) string {
	h.t.Helper()
	info, err := h.client.Info(h.t.Context(), log)
	noError(h.t, err)
	var names []string
	for _, n := range info.Nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (h *healing) wantNodes(log, want string) {
	h.t.Helper()
	if got := h.nodesOf(log); got != want {
		h.t.Errorf("log %s is on %s, want %s", log, got, want)
	}
}

func (h *healing) wantState(node, want string) {
	h.t.Helper()
	type report struct {
		Nodes []struct{ Name, State string }
	}
	nodes := jsonLines[report](h.t, h.do("cluster status --json").out)[0].Nodes
	if !slices.Contains(nodes, struct{ Name, State string }{node, want}) {
		h.t.Errorf("node %s is not %s: %v", node, want, nodes)
	}
}

// refused demands failure with a code and an error that has all the parts. A notice about a slow
// healer may precede the error.
func refused(t *testing.T, res result, code int, parts ...string) {
	t.Helper()
	if i := strings.LastIndex(res.err, "\nbtrlog: "); i >= 0 {
		res.err = res.err[i+1:]
	}
	bad(t, res, code, parts...)
}

func TestDrainAndRetire(t *testing.T) {
	h := startHealing(t, "a1 b1 c1", "--heal-rate", "1") // two seconds for each move, so progress shows
	live := h.write("live", "--survive zone")
	h.write("idle", "--survive zone")
	noError(t, h.write("closed", "--survive zone").Close(t.Context()))

	refused(t, h.try("cluster drain c9"), 2, `node "c9" is not registered`)
	refused(t, h.try("cluster drain --to c1 c1"), 1, "cannot take over from itself")
	h.start("a2") // it is in the wrong zone
	refused(t, h.try("cluster drain c1"), 1, "no other node can take", "closed (", "live (", "--force")
	h.wantState("c1", "active")

	h.start("c2")
	res := h.do("cluster drain --reason disks c1")
	hasAll(t, res.out, "node c1 is drained: no log names it")
	hasAll(t, res.err, "drain c1: ", " left, ")
	for _, log := range []string{"live", "idle", "closed"} {
		h.wantNodes(log, "a1 b1 c2")
	}
	h.wantState("c1", "draining")
	again := jsonLines[heal.Emptying](t, h.do("cluster drain --json c1").out)
	if len(again) != 1 || again[0].Node != "c1" || !again[0].Done || again[0].Logs != 0 {
		t.Errorf("a repeated drain reports %+v", again)
	}

	refused(t, h.try("cluster retire c1"), 1, "node c1 answers", "nothing was changed")
	h.nodes["c1"].end(syscall.SIGKILL)
	h.awaitSilence("cluster retire c1")
	for range 2 {
		hasAll(t, h.do("cluster retire c1").out, "node c1 is retired")
	}
	h.wantState("c1", "retired")
	refused(t, h.try("cluster undrain c1"), 1, "node c1 is retired")
	h.goesOn(live)
	hasAll(t, h.do("log cat --lines closed").out, "before")
}

func TestDrainIsCancelledOrOutlivesItsLeader(t *testing.T) {
	h := startHealing(t, "a1 b1 c1")
	w := h.write("orders", "--survive zone")

	res := h.try("cluster drain --force --json c1")
	refused(t, res, 1, "drain c1 is not complete: 1 log left", "orders")
	if e := jsonLines[heal.Emptying](t, res.out)[0]; e.Done || e.Stuck != 1 || e.Blockers[0].Log != "orders" {
		t.Errorf("the blocked drain reports %+v", e)
	}
	for range 2 {
		hasAll(t, h.do("cluster undrain c1").out, "node c1 is active")
	}
	h.wantState("c1", "active")

	hasAll(t, h.do("cluster drain --force --no-wait b1").out, "the logs of node b1 are moving")
	for _, name := range []string{"a1", "b1", "c1"} { // whichever leads
		h.nodes[name].end(syscall.SIGKILL)
		h.start(name)
	}
	h.start("c2 b2")
	wait.For(t, "the drain goes on by itself", func() bool { return strings.Contains(h.nodesOf("orders"), "b2") })
	h.wantNodes("orders", "a1 b2 c1") // c2 would have taken over if the first drain had gone on
	h.wantState("b1", "draining")
	h.goesOn(w)
}

func TestClusterReplace(t *testing.T) {
	h := startHealing(t, "a1 b1 c1 c2 c3")
	w := h.write("orders", "--survive zone --on a1,b1,c1")
	refused(t, h.try("cluster replace c1"), 2, "two arguments")
	refused(t, h.try("cluster replace c1 c3"), 1, "node c1 answers", "cluster drain --to c3 c1")
	h.nodes["c1"].end(syscall.SIGKILL)
	refused(t, h.try("cluster replace c1 c9"), 2, `node "c9" is not registered`)
	refused(t, h.awaitSilence("cluster retire c1"), 2, "orders")
	h.awaitSilence("cluster replace c1 c3")
	for range 2 {
		hasAll(t, h.do("cluster replace c1 c3").out, "no log names it")
	}
	h.wantNodes("orders", "a1 b1 c3")

	h.nodes["c3"].end(syscall.SIGKILL)
	noError(t, os.RemoveAll(filepath.Join(h.dir, "c3")))
	h.start("c3")
	hasAll(t, h.do("cluster replace c3 c3").out, "no log names an earlier disk of node c3")
	h.wantNodes("orders", "a1 b1 c3")
	h.nodes["b1"].end(syscall.SIGKILL) // so the commit needs the new disk
	h.goesOn(w)
}

func TestRebalance(t *testing.T) {
	h := startHealing(t, "a1")
	var writers []*btrlog.Writer
	for i := range 4 {
		writers = append(writers, h.write(fmt.Sprint("log", i), "--n 1"))
	}
	moved := func() (n int) {
		for _, w := range writers {
			if h.nodesOf(w.Info().Log) == "a2" {
				n++
			}
		}
		return n
	}
	h.start("a2")
	refused(t, h.try("cluster rebalance"), 2, "--plan", "--yes")
	plan := jsonLines[heal.Balance](t, h.do("cluster rebalance --plan --json").out)[0]
	if len(plan.Moves) != 2 || plan.Before != 2 || plan.After > 1.2 || moved() != 0 {
		t.Errorf("%d logs have moved, and the plan is %+v", moved(), plan)
	}
	hasAll(t, h.do("cluster rebalance --yes").out, "2 moves", "the rebalance is complete")
	if moved() != 2 {
		t.Errorf("%d logs have moved, want 2", moved())
	}
	hasAll(t, h.do("cluster rebalance --plan").out, "0 moves")
	for _, w := range writers {
		h.goesOn(w)
	}
}

func TestSurviveFlags(t *testing.T) {
	h := startHealing(t, "a1 a2 b1")
	refused(t, h.try("log create --survive flood x"), 2, "flood", "zone+node")
	refused(t, h.try("log create --survive node --n 5 x"), 2, "sets the number of nodes")
	refused(t, h.try("log create --survive zone x"), 1, "3 zones", "start more nodes")
	w := h.write("orders", "--survive node")
	refused(t, h.try("log set --survive zone orders"), 1, "3 zones", "start more nodes")
	hasAll(t, h.do("log info --json orders").out, `"survive":"node"`)

	h.start("a3", "--host-id", "a1")
	refused(t, h.try("log create --survive node --on a1,a3,b1 x"), 2, "share the host a1")
	if out := h.do("log list").out; strings.Contains(out, "\nx ") {
		t.Errorf("a refused log exists:\n%s", out)
	}
	h.start("c1")
	hasAll(t, h.do("log set --survive zone orders").out, "log orders is on", "profile zone, 2 of 3")
	refused(t, h.try("log set --zones 1 orders"), 2, "would lose its profile zone", "--yes")
	hasAll(t, h.nodesOf("orders"), " b1 c1")
	hasAll(t, h.do("log info --json orders").out, `"survive":"zone"`)
	h.goesOn(w)
}

// The stopped node is silent for longer than the killed one, so it would be replaced first.
func TestPlannedStopIsNotReplaced(t *testing.T) {
	h := startHealing(t, "a1 a2 b1 c1 c2", "--replace-after", "3s")
	w := h.write("kept", "--on a1,b1,c1")
	h.write("moved", "--on a1,b1,c2")
	if res := h.nodes["c1"].end(syscall.SIGTERM); res.code != 0 {
		t.Fatalf("%+v", res)
	}
	// On a busy machine, the healer may have taken a slow node for dead and moved the log before.
	named := strings.Contains(h.nodesOf("kept"), "c1")
	h.nodes["c2"].end(syscall.SIGKILL)
	wait.For(t, "the killed node is replaced", func() bool { return !strings.Contains(h.nodesOf("moved"), "c2") })
	wait.For(t, "the killed node is shown as failed", func() bool {
		return strings.Contains(h.do("cluster status --json").out, `"state":"failed"`)
	})
	if named {
		h.wantState("c1", "stopped")
		hasAll(t, h.nodesOf("kept"), "c1")
	}
	h.goesOn(w)
}

func TestVerbsOnASecureCluster(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	acme, monitor := c.token("billing", "--tenant", "acme"), c.token("watch", "--ops", "monitor")
	c.do(acme, "log create --n 2 --on n1,n2 acme.orders")
	good(t, "a\nb\n", c.as(acme, "log append acme.orders")...)
	for _, verb := range []string{
		"drain n1", "undrain n1", "replace n1 n3", "retire n1", "rebalance --yes", "rebalance --cancel",
	} {
		refused(t, c.try(acme, "cluster "+verb), 1, `"billing" may not`)
		refused(t, c.try(monitor, "cluster "+verb), 1, `"watch" may not`)
	}
	if out := c.do(c.admin, "nodes"); strings.Contains(out, "draining") {
		t.Errorf("a refused verb has changed a node:\n%s", out)
	}

	// The log has no writer, so the leader moves it with its own certificate.
	res := c.try(c.admin, "cluster drain n2")
	hasAll(t, res.out+res.err, "node n2 is drained")
	res = run(t, "forged\n", "log", "append", "acme.orders", "--store", c.store, "--credentials", c.path("nodes/n3"))
	refused(t, res, 1, "denied", "a node's certificate may not open a log for writing")
	if res := c.try(acme, "log fence acme.orders"); !strings.Contains(res.out, "tail is LSN 2") {
		t.Errorf("a node's certificate has appended a record: %+v", res)
	}
	hasAll(t, c.do(acme, "log cat --lines acme.orders"), "a b")
}

func TestResizeToOneCopyNeedsConsent(t *testing.T) {
	h := startHealing(t, "a1 b1")
	h.write("orders", "--n 2")
	refused(t, h.try("log set --n 1 orders"), 2, "was not changed", "--yes")
	h.do("log set --n 1 --yes --no-wait orders")
}

func TestVerbOutlivesAHungLeader(t *testing.T) {
	h := startHealing(t, "a1", "--replace-after", "8s")
	h.do("cluster undrain a1") // a1 leads
	h.start("a2 a3")
	leader := h.nodes["a1"]
	leader.Pause()
	defer leader.Resume()
	hasAll(t, h.do("cluster undrain a2").out, "node a2 is active")
}
