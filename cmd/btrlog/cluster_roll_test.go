package main_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// supervised is three nodes in three zones, with writers that append all the time.
type supervised struct {
	t          *testing.T
	dir, store string
	nodes      map[string]*background
	addresses  map[string]string
	writers    []*btrlog.Writer
}

func startSupervised(t *testing.T) *supervised {
	s := &supervised{t, t.TempDir(), storeURL(t), map[string]*background{}, map[string]string{}, nil}
	for _, name := range []string{"n1", "n2", "n3"} {
		s.addresses[name] = closedPort(t)
		s.start(name)
	}
	client, err := btrlog.Connect(t.Context(), btrlog.Config{StoreURL: s.store, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	for _, name := range []string{"one", "two"} {
		// Nothing is archived by age, so only the roll can end the risk to the missed records.
		good(t, "", "log", "--store", s.store, "create", "--flush-age", "-1s", name)
		w, err := client.OpenWriter(t.Context(), name, btrlog.WriterOptions{})
		if err != nil {
			t.Fatal(err)
		}
		s.writers = append(s.writers, w)
	}
	return s
}

func (s *supervised) start(name string) {
	s.nodes[name], s.addresses[name] = nodeProcess(s.t, name, filepath.Join(s.dir, name), s.store,
		"--listen", s.addresses[name], "--zone", "z"+name, "--segment-file", "20MiB")
}

// commit commits n records to each log.
func (s *supervised) commit(n int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, w := range s.writers {
		var lsn btrlog.LSN
		var err error
		for i := 0; i < n && err == nil; i++ {
			lsn, err = w.Append(ctx, []byte("record"))
		}
		if err == nil {
			err = w.Sync(ctx, lsn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// outage stops a node, commits more records than a writer keeps for it, and starts it again.
func (s *supervised) outage(name string, meanwhile func()) {
	s.t.Helper()
	s.nodes[name].end(syscall.SIGTERM)
	if err := s.commit(3000); err != nil {
		s.t.Fatalf("appends while %s is down: %v", name, err)
	}
	meanwhile()
	s.start(name)
}

func (s *supervised) cluster(args ...string) []string {
	return append([]string{"cluster", "--store", s.store}, args...)
}

func TestOKToStop(t *testing.T) {
	t.Parallel()
	s := startSupervised(t)
	ask := func(args ...string) result {
		return run(t, "", s.cluster(append([]string{"ok-to-stop"}, args...)...)...)
	}
	hasAll(t, good(t, "", s.cluster("ok-to-stop", "--wait", "1m", "n1")...), "ok to stop n1: 2 logs checked")
	bad(t, ask("n1", "n2"), 1, "not ok to stop n1, n2: log one: would stop", "1 more log")
	bad(t, ask("n9"), 1, `node "n9" is not registered`)
	bad(t, ask(), 2, "name at least one node")
	good(t, "", s.cluster("ok-to-stop", "--ignore", "one,two", "n1", "n2")...)

	s.outage("n1", func() {
		res := ask("--json", "n2")
		bad(t, res, 1, "appends need 2 of its 3 nodes; n1 ")
		var v struct {
			Blocking []struct{ Log, Effect string }
		}
		if err := json.Unmarshal([]byte(res.out), &v); err != nil ||
			fmt.Sprint(v) != "{[{one would stop} {two would stop}]}" {
			t.Errorf("%v: %s", err, res.out)
		}
		hasAll(t, good(t, "", "log", "--store", s.store, "info", "one"),
			"no node without stopping appends", "below its profile")
		hasAll(t, good(t, "", s.cluster("status")...), "2 of 2 logs are below their profile")
	})
	hasAll(t, good(t, "", s.cluster("ok-to-stop", "--wait", "1m", "n2")...), "ok to stop n2")
}

func TestOKToStopNeedsMonitor(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	watcher, acme := c.token("watcher", "--ops", "monitor"), c.token("billing", "--tenant", "acme")
	c.do(acme, "log create acme.orders")
	good(t, "a\n", c.as(acme, "log append acme.orders")...)
	for _, user := range []string{c.admin, watcher} {
		hasAll(t, c.do(user, "cluster ok-to-stop --wait 1m n1"), "ok to stop n1: 1 log checked")
	}
	hasAll(t, c.do(c.admin, "log info acme.orders"), "without stopping appends")
	if out := c.do(acme, "log info acme.orders"); strings.Contains(out, "without stopping appends") {
		t.Errorf("a tenant sees the protection:\n%s", out)
	}
	if res := c.try(acme, "cluster ok-to-stop n1"); res.code == 0 || !strings.Contains(res.err, "refused") {
		t.Errorf("a tenant's check: %+v", res)
	}
}

// A roll restarts every node under load, and no append fails. A failed roll can be resumed.
func TestRoll(t *testing.T) {
	t.Parallel()
	s := startSupervised(t)
	requests := t.TempDir()
	roll := func(args ...string) (res result, restarted string) {
		p := mustStart(t, command(context.Background(), s.cluster(append([]string{"roll"}, args...)...)...))
		for ended := false; !ended; {
			select {
			case <-p.Done():
				ended = true
			case <-time.After(10 * time.Millisecond): // the pace of the load
			}
			if err := s.commit(1); err != nil {
				t.Fatalf("an append during the roll: %v", err)
			}
			// Like a supervisor, restart the node some time after the command has returned.
			for name := range s.nodes {
				if os.Remove(filepath.Join(requests, name)) == nil {
					s.outage(name, func() {})
					restarted += name + " "
				}
			}
		}
		return p.wait(), restarted
	}
	touch := "touch " + requests + "/{node}"
	// A resumed roll knows a node's start only to within the time that the node takes to answer.
	res, restarted := roll("--exec", "test {zone} != zn2 && sleep 6 && "+touch)
	bad(t, res, 1, "the roll stopped at node n2: the command failed with exit status 1", "resume with --since ")
	if hasAll(t, res.out, "[1/3] n1: restarting", "[1/3] n1: done"); restarted != "n1 " {
		t.Fatalf("restarted %q", restarted)
	}
	_, since, _ := strings.Cut(res.err, "--since ")
	res, restarted = roll("--json", "--exec", touch, "--since", strings.Fields(since)[0])
	if res.code != 0 || restarted != "n2 n3 " {
		t.Fatalf("restarted %q: %+v", restarted, res)
	}
	hasAll(t, res.out, `{"node":"n1","number":1,"of":3,"step":"skipped"`,
		`{"node":"n3","number":3,"of":3,"step":"done"`)
	for i, name := range []string{"one", "two"} {
		got := strings.Count(good(t, "", "log", "--store", s.store, "cat", name), "record")
		if want := int(s.writers[i].Committed()); got != want {
			t.Errorf("log %s has %d of %d records", name, got, want)
		}
	}

	// With a node down, the roll runs no command.
	s.nodes["n3"].end(syscall.SIGKILL)
	res, restarted = roll("--exec", touch, "--wait", "1ms")
	if bad(t, res, 1, "the roll stopped at node n1: still waiting after 1ms: log one: would stop"); restarted != "" {
		t.Errorf("restarted %q", restarted)
	}
	bad(t, run(t, "", s.cluster("roll", "--exec", "reboot")...), 2, "--exec does not name the node")
}

// The node's credentials are gone from its disk, and later its data directory.
func TestRollMindsTheNodesReturn(t *testing.T) {
	t.Parallel()
	c := &secureCluster{testCA: initCA(t), store: storeURL(t)}
	c.good("cert", "issue", "--node", "n1")
	flags := []string{"--credentials", c.path("nodes/n1"), "--listen", closedPort(t)}
	old, address := nodeProcess(t, "n1", t.TempDir(), c.store, flags...)
	c.admin, c.addresses = c.path("admin"), []string{address}
	requests := t.TempDir()
	roll := append(c.as(c.admin, "cluster roll"), "--exec", "touch "+requests+"/{node}")
	asked := func() bool {
		_, err := os.Stat(filepath.Join(requests, "n1"))
		return err == nil
	}

	key := c.path("nodes/n1/tls.key")
	noError(t, os.Rename(key, key+".away"))
	bad(t, c.try(c.admin, "cluster ok-to-stop n1"), 1, "node n1 could not start again", "credentials")
	c.do(c.admin, "cluster ok-to-stop --ignore-start n1")
	if bad(t, run(t, "", append(roll, "--wait", "1ms")...), 1, "node n1 could not start again"); asked() {
		t.Fatal("the roll has restarted the node")
	}
	noError(t, os.Rename(key+".away", key))

	p := mustStart(t, command(context.Background(), roll...))
	wait.For(t, "the roll restarts the node", asked)
	old.end(syscall.SIGTERM)
	nodeProcess(t, "n1", t.TempDir(), c.store, flags...)
	res := p.wait()
	if bad(t, res, 1, "came back empty", "cluster replace n1 n1"); strings.Contains(res.out, "done") {
		t.Errorf("the roll says:\n%s", res.out)
	}
}
