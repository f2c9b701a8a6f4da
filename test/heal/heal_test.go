package heal_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// newHealingCluster starts nodes that take part in healing. A node's zone is the first letter of
// its name.
func newHealingCluster(t *testing.T, replaceAfter time.Duration, names ...string) *cluster.Cluster {
	c := cluster.New(t)
	c.Configure = func(cfg *node.Config) {
		cfg.Zone, cfg.Host, cfg.Shards = string(cfg.ID[:1]), string(cfg.ID), 1
		cfg.PeerInterval, cfg.PeerTimeout, cfg.Heal.ReplaceAfter = 300*time.Millisecond, 2*time.Second, replaceAfter
		mover.Enable(cfg)
	}
	for _, name := range names {
		c.Start(name)
	}
	return c
}

// leader waits for a node to lead, and returns its name. It goes by the lease, because a node that
// has lost the lease does not know that until its next renewal.
func leader(c *cluster.Cluster) (name string) {
	c.T.Helper()
	wait.For(c.T, "a node leads the healing", func() bool {
		lease, err := c.Catalog().LoadLease(c.T.Context())
		name = string(lease.Record.Holder)
		return err == nil && c.Nodes[name] != nil && string(c.Nodes[name].HealStatus().Leader) == name
	})
	return name
}

func healStatus(c *cluster.Cluster) heal.Status { return c.Nodes[leader(c)].HealStatus() }

// verb sends a request to the leader, and returns the first reply that is final.
func verb(c *cluster.Cluster, req heal.Request) (reply heal.Reply) {
	c.T.Helper()
	transport := http.RoundTripper(&http.Transport{DisableKeepAlives: true, DialContext: c.DialContext})
	if c.CA != nil {
		files, err := auth.OpenFiles(c.Admin().Dir, "")
		if err != nil {
			c.T.Fatal(err)
		}
		transport = auth.NewTransport(files, transport.(*http.Transport))
	}
	wait.For(c.T, "the leader takes the request", func() bool {
		body, _ := json.Marshal(req)
		resp, err := (&http.Client{Transport: transport}).Post(
			"http://"+c.Address(leader(c))+heal.VerbPath, "application/json", bytes.NewReader(body))
		if err != nil {
			c.T.Fatal(err)
		}
		defer resp.Body.Close()
		reply = heal.Reply{}
		if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil {
			c.T.Fatal(resp.Status, err)
		}
		return reply.Retry == "" && reply.Leader == ""
	})
	return reply
}

// drain empties a node.
func drain(c *cluster.Cluster, name string) {
	c.T.Helper()
	if r := verb(c, heal.Request{Verb: heal.Drain, Node: protocol.NodeID(name), Force: true}); r.Refused != "" {
		c.T.Fatal(r.Refused)
	}
	wait.For(c.T, name+" is drained", func() bool {
		return slices.ContainsFunc(healStatus(c).Emptying, func(e heal.Emptying) bool {
			return string(e.Node) == name && e.Done
		})
	})
}

func awaitNodes(t *testing.T, client *btrlog.Client, log, want string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("log %s is on %s", log, want), func() bool {
		return cluster.NodesOf(t, client,
			log) == want
	})
}

// writeOn appends until the returned function is called. That function returns the last LSN.
// Any error fails the test.
func writeOn(t *testing.T, w *btrlog.Writer) (stop func() btrlog.LSN) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for next := w.Info().Next; ctx.Err() == nil; next++ {
			lsn, err := w.Append(context.Background(), cluster.Payload(next))
			if err == nil {
				err = w.Sync(context.Background(), lsn)
			}
			if err != nil || lsn != next {
				t.Errorf("append of LSN %d to %s gave %d, %v", next, w.Info().Log, lsn, err)
				return
			}
			<-tick.C
		}
	})
	stop = func() btrlog.LSN {
		cancel()
		wg.Wait()
		return w.Committed()
	}
	t.Cleanup(func() { stop() })
	return stop
}

func nodeInfo(t *testing.T, client *btrlog.Client, name string) btrlog.NodeInfo {
	nodes, err := client.Nodes(cluster.Patient(t))
	if err != nil {
		t.Fatal(err)
	}
	return nodes[slices.IndexFunc(nodes, func(n btrlog.NodeInfo) bool { return n.Name == name })]
}

func TestDeadLeaderIsReplacedInEveryLog(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, 3*time.Second, "n1")
		dead := leader(c)
		for _, name := range []string{"n2", "n3", "n4"} {
			c.Start(name)
		}
		client, writers := c.Client(), map[string]*btrlog.Writer{}
		for _, log := range []string{"busy", "idle", "closed", "crashed"} {
			c.Create(client, log, btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
			owner := c.Client()
			writers[log] = c.Writer(owner, log)
			cluster.Fill(t, writers[log], 20)
			if log == "crashed" {
				owner.Close()
			}
		}
		if err := writers["closed"].Close(cluster.Patient(t)); err != nil {
			t.Fatal(err)
		}
		stop := writeOn(t, writers["busy"])
		c.Stop(dead)
		for log := range writers {
			awaitNodes(t, client, log, "n2 n3 n4")
		}
		cluster.Check(t, c.Reader(client, "busy"), 1, stop())
		cluster.Check(t, c.Reader(client, "idle"), 1, cluster.Fill(t, writers["idle"], 5))
		cluster.Check(t, c.Reader(client, "closed"), 1, 20)
		cluster.Check(t, c.Reader(client, "crashed"), 1, 20)
		if !nodeInfo(t, client, dead).Failed {
			t.Error("the dead node is not marked as failed")
		}
		c.Create(client, "new", btrlog.LogOptions{})
		cluster.Fill(t, c.Writer(client, "new"), 1)
		if strings.Contains(cluster.NodesOf(t, client, "new"), dead) {
			t.Error("a new log was placed on the failed node")
		}
		c.Start(dead)
		wait.For(t, "the node is used again", func() bool { return !nodeInfo(t, client, dead).Failed })
	})
}

func TestWriterGoesOnAfterMaintenance(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3", "n4", "n5", "n6")
		client, other := c.Client(), c.Client()
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		w := c.Writer(client, "log")
		move := func(nodes ...string) {
			wait.For(t, "the writer is silent", func() bool {
				err := other.MoveLog(cluster.Patient(t), "log", btrlog.MoveOptions{Nodes: nodes,
					IfSilentFor: time.Millisecond})
				if err != nil && !errors.Is(err, btrlog.ErrWriterActive) {
					t.Fatal(err)
				}
				return err == nil
			})
		}
		cluster.Fill(t, w, 10)
		move("n1", "n2", "n4")
		cluster.Fill(t, w, 10) // the nodes refuse the old epoch

		move("n2", "n3", "n4")
		move("n3", "n5", "n6")
		for _, name := range []string{"n1", "n2", "n4"} {
			c.Stop(name)
		}
		cluster.Check(t, c.Reader(other, "log"), 1, cluster.Fill(t, w, 10)) // no node is left to refuse it

		move("n3", "n5", "n6")
		if err := w.Close(cluster.Patient(t)); err != nil {
			t.Fatalf("closing after maintenance: %v", err)
		}

		// Maintenance after another user must not hide that user.
		w = c.Writer(client, "log")
		cluster.Fill(t, w, 1)
		cluster.Fill(t, c.Writer(other, "log"), 1)
		move("n3", "n5", "n6")
		lsn, err := w.Append(cluster.Patient(t), []byte("from the old writer"))
		if err == nil {
			err = w.Sync(cluster.Patient(t), lsn)
		}
		if !errors.Is(err, btrlog.ErrFenced) {
			t.Fatalf("the old writer got %v, want ErrFenced", err)
		}
		cluster.Check(t, c.Reader(other, "log"), 1, 32)
	})
}

// gatedStore can hold writes back.
type gatedStore struct {
	objstore.Store
	holds atomic.Pointer[func(key string)]
}

func (s *gatedStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if hold := s.holds.Load(); hold != nil {
		(*hold)(key)
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

// holdInstall makes the next move to a new ensemble wait just before its install.
func (s *gatedStore) holdInstall(t *testing.T) (reached chan struct{}, release func()) {
	reached, released := make(chan struct{}), make(chan struct{})
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	arrive := sync.OnceFunc(func() { close(reached) })
	var stored atomic.Bool
	hold := func(key string) {
		if strings.HasPrefix(key, "ensembles/") {
			stored.Store(true)
		} else if stored.Load() {
			arrive()
			<-released
		}
	}
	s.holds.Store(&hold)
	return reached, release
}

// The writer first reads the metadata between the two writes of a maintenance open.
func TestWriterFindsALateInstall(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		client, healers := c.Client(), &gatedStore{Store: c.Store}
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2"}})
		w := c.Writer(client, "log")
		cluster.Fill(t, w, 3)
		c.Stop("n2")
		reached, release := healers.holdInstall(t)
		healer, moved := c.Client(func(cfg *btrlog.Config) { cfg.Store = healers }), make(chan error, 1)
		go func() {
			err := error(btrlog.ErrWriterActive)
			for errors.Is(err, btrlog.ErrWriterActive) {
				err = healer.MoveLog(cluster.Patient(t), "log", btrlog.MoveOptions{Nodes: []string{"n1", "n3"},
					IfSilentFor: 1})
			}
			moved <- err
		}()
		select {
		case <-reached:
		case err := <-moved:
			t.Fatalf("the move ended before its install: %v", err)
		}
		gets := c.Store.Gets.Load()
		lsn, err := w.Append(cluster.Patient(t), cluster.Payload(4))
		wait.For(t, "the writer has tried to reopen the log", func() bool { return c.Store.Gets.Load() > gets+5 })
		release()
		if err := errors.Join(err, <-moved, w.Sync(t.Context(), lsn)); err != nil {
			t.Fatal(err)
		}
	})
}

func TestSecondNodeFailsDuringARescue(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t)
		for _, name := range []string{"a1", "a2", "b1", "b2"} {
			c.Zones[name] = name[:1]
			c.Start(name)
		}
		store := &gatedStore{Store: c.Store}
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Timeout = store, time.Hour })
		c.Create(client, "log", btrlog.LogOptions{Survive: btrlog.SurviveZoneAndNodeCheap})
		w := c.Writer(client, "log")
		chosen, failed := make(chan struct{}), make(chan struct{})
		once := sync.OnceFunc(func() { close(chosen); <-failed })
		hold := func(string) { once() } // the next write acquires the rescue's epoch
		store.holds.Store(&hold)
		c.Stop("a1")
		lsn, err := w.Append(cluster.Patient(t), cluster.Payload(1))
		if err != nil {
			t.Fatal(err)
		}
		<-chosen
		c.Stop("a2")
		close(failed)
		if err := w.Sync(cluster.Patient(t), lsn); err != nil {
			t.Fatal(err)
		}
	})
}

func TestHeartbeatsCoverAMove(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3", "n4")
		store := &gatedStore{Store: c.Store}
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		w, standby := c.Writer(client, "log"), c.Reader(c.Client(), "log")
		reached, release := store.holdInstall(t)
		moved := make(chan error, 1)
		go func() {
			moved <- w.Reopen(cluster.Patient(t), btrlog.ReopenOptions{Replace: map[string]string{"n3": "n4"}})
		}()
		select {
		case <-reached:
		case err := <-moved:
			t.Fatalf("the move ended before its install: %v", err)
		}
		silence := func() time.Duration {
			d, _ := standby.WriterSilence(cluster.Patient(t))
			return d
		}
		wait.For(t, "the nodes have not heard the writer for a while", func() bool { return silence() > time.Second })
		wait.For(t, "they hear its heartbeat", func() bool {
			w.Heartbeat()
			d := silence()
			return d > 0 && d < time.Second
		})
		release()
		if <-moved != nil {
			t.Fatal("the move failed")
		}
	})
}

func TestDrainReplacesAllNodes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "n1", "n2", "n3")
		// This client knows only a node that will be gone.
		client := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Nodes = nil, []string{c.Address("n1")} })
		c.Create(client, "busy", btrlog.LogOptions{})
		c.Create(client, "idle", btrlog.LogOptions{})
		follower := c.Reader(c.Client(func(cfg *btrlog.Config) {
			cfg.Store, cfg.Nodes = nil, []string{c.Address("n1")}
		}), "idle")
		idle := c.Writer(client, "idle")
		cluster.Fill(t, idle, 3)
		stop := writeOn(t, c.Writer(client, "busy"))
		if r := verb(c, heal.Request{Verb: heal.Drain, Node: "n1"}); !strings.Contains(r.Refused,
			"busy (3/2), idle (3/2)") {
			t.Fatalf("a drain without a spare node: %+v", r)
		}
		for _, pair := range [][2]string{{"n1", "n4"}, {"n2", "n5"}, {"n3", "n6"}} {
			c.Start(pair[1])
			drain(c, pair[0])
			c.Stop(pair[0])
		}
		cluster.Check(t, c.Reader(client, "busy"), 1, stop())
		cluster.Check(t, follower, 1, cluster.Fill(t, idle, 3))
		for _, log := range []string{"busy", "idle"} {
			if got := cluster.NodesOf(t, client, log); got != "n4 n5 n6" {
				t.Errorf("log %s is on %s", log, got)
			}
		}
		if r := verb(c, heal.Request{Verb: heal.Retire, Node: "n4"}); r.Refused == "" {
			t.Error("a node that holds logs was retired")
		}
		wait.For(t, "a drained node can be retired", func() bool {
			return verb(c, heal.Request{Verb: heal.Retire, Node: "n3"}).Refused == ""
		})
	})
}

func TestResizeWhileWriting(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "a1", "a2", "b1", "b2", "c1")
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Survive: btrlog.SurviveZone})
		w := c.Writer(client, "log")
		stop := writeOn(t, w)
		resize := func(to btrlog.Resize) (o btrlog.LogOptions) {
			wait.For(t, "the resize is complete", func() bool {
				info, err := client.UpdateLog(cluster.Patient(t), "log", btrlog.LogUpdate{Resize: &to})
				if err != nil {
					t.Fatal(err)
				}
				o = info.Options
				return info.Resizing == nil
			})
			return o
		}
		err := w.Reopen(cluster.Patient(t), btrlog.ReopenOptions{Nodes: []string{"a1", "a2", "b1"}})
		if !errors.Is(err, btrlog.ErrInvalid) || !strings.Contains(err.Error(), "needs 3 zones") {
			t.Fatalf("a move that breaks the profile: %v", err)
		}
		_, err = client.UpdateLog(cluster.Patient(t), "log",
			btrlog.LogUpdate{Resize: &btrlog.Resize{Survive: "zone+node"}})
		if err == nil || !strings.Contains(err.Error(), "1 host in zone c") {
			t.Fatalf("a profile that the cluster cannot keep: %v", err)
		}
		c.Start("c2")
		resize(btrlog.Resize{Survive: btrlog.SurviveZoneAndNode})
		awaitNodes(t, client, "log", "a1 a2 b1 b2 c1 c2")
		o := resize(btrlog.Resize{Replicas: 5, WriteQuorum: 4})
		if o.Replicas != 5 || o.WriteQuorum != 4 || o.Survive != "" {
			t.Errorf("after a resize to 5/4: %+v", o)
		}
		cluster.Check(t, c.Reader(client, "log"), 1, stop())
	})
}

func TestProfilesSurviveWhatTheyPromise(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "a1", "a2", "b1", "b2", "c1", "c2", "c3")
		client, stops := c.Client(), map[string]func() btrlog.LSN{}
		for log, o := range map[string]btrlog.LogOptions{
			"zone":  {Survive: btrlog.SurviveZone},
			"six":   {Survive: btrlog.SurviveZoneAndNode, Nodes: []string{"a1", "a2", "b1", "b2", "c1", "c2"}},
			"cheap": {Survive: btrlog.SurviveZoneAndNodeCheap, Nodes: []string{"a1", "a2", "b1", "b2"}},
		} {
			c.Create(client, log, o)
			stops[log] = writeOn(t, c.Writer(client, log))
		}
		c.Stop("a1")
		c.Stop("a2")
		// The cheap log first goes on with what is left. The healer then gives it a second zone.
		wait.For(t, "the cheap log has four nodes again", func() bool {
			return strings.HasPrefix(cluster.NodesOf(t, client, "cheap"), "b1 b2 c") && len(cluster.NodesOf(t, client,
				"cheap")) == 11
		})
		last := map[string]btrlog.LSN{}
		for log, stop := range stops {
			last[log] = stop()
		}
		cluster.Check(t, c.Reader(client, "zone"), 1, last["zone"])
		c.Stop("b1")
		for _, log := range []string{"six", "cheap"} {
			w := c.Writer(c.Client(), log)
			if got := w.Info().Recovered; got != last[log] {
				t.Errorf("log %s was recovered through LSN %d, want %d", log, got, last[log])
			}
			cluster.Check(t, c.Reader(client, log), 1, cluster.Fill(t, w, 3))
		}
	})
}

func TestLogLeavesANodeThatChangedItsZone(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "a1", "b1", "c1", "c2")
		client, usual := c.Client(), c.Configure
		c.Create(client, "log", btrlog.LogOptions{Survive: btrlog.SurviveZone, Nodes: []string{"a1", "b1", "c1"}})
		c.Stop("c1")
		c.Configure = func(cfg *node.Config) { usual(cfg); cfg.Zone = "b" }
		c.Start("c1")
		wait.For(t, "it is in zone c again", func() bool {
			return strings.HasSuffix(cluster.NodesOf(t, client, "log"),
				"c2")
		})
	})
}

func TestLogsAdoptANewDisk(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "n1", "n2", "n3")
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{})
		w := c.Writer(client, "log")
		cluster.Fill(t, w, 10)
		c.Stop("n3")
		c.Wipe("n3")
		c.Start("n3")
		wait.For(t, "the healer waits for the old disk", func() bool {
			b := healStatus(c).Blockers
			return len(b) == 1 && strings.Contains(b[0].Why, "'btrlog cluster replace n3 n3'")
		})
		wait.For(t, "the replacement is accepted", func() bool {
			return verb(c, heal.Request{Verb: heal.Replace, Node: "n3", Successor: "n3"}).Refused == ""
		})
		awaitNodes(t, client, "log", "n1 n2 n3")
		cluster.Check(t, c.Reader(client, "log"), 1, cluster.Fill(t, w, 1))
	})
}

func TestHealerWaitsWhileManyNodesAreSilent(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, 4*time.Second, "n1", "n2", "n3", "n4", "n5", "n6", "n7")
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n7"}})
		verb(c, heal.Request{Verb: heal.Undrain, Node: "n7"}) // the leader now knows all nodes
		var wg sync.WaitGroup
		for _, name := range []string{"n5", "n6", "n7"} {
			n := c.Nodes[name]
			delete(c.Nodes, name)
			wg.Go(func() { n.Close() })
		}
		wg.Wait()
		wait.For(t, "the healer says why it waits", func() bool {
			return strings.Contains(healStatus(c).Waiting, "more than --max-failed 2")
		})
		if got := cluster.NodesOf(t, client, "log"); got != "n1 n2 n7" {
			t.Errorf("the log has moved to %s", got)
		}
		c.Start("n5")
		wait.For(t, "the log leaves n7", func() bool {
			return !strings.Contains(cluster.NodesOf(t, client, "log"), "n7")
		})
	})
}

// Damaged metadata must not stop the healer, and a drain must not overlook it.
func TestHealingBesideDamagedRecords(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, 4*time.Second)
		c.Start("n1")
		for _, key := range []string{"healer.json", "nodes/n9.json", "logs/broken.json"} {
			if _, err := c.NodeStore.Put(cluster.Patient(t), key, []byte("{"), nil, objstore.Condition{}); err != nil {
				t.Fatal(err)
			}
		}
		c.Stop("n1")
		for _, name := range []string{"n1", "n2", "n3", "n4"} {
			c.Start(name)
		}
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		verb(c, heal.Request{Verb: heal.Drain, Node: "n3", Force: true})
		awaitNodes(t, client, "log", "n1 n2 n4")
		wait.For(t, "the drain names the damaged log", func() bool {
			return slices.ContainsFunc(healStatus(c).Emptying, func(e heal.Emptying) bool {
				return !e.Done && e.Logs == 1 && len(e.Blockers) == 1 && e.Blockers[0].Log == "broken"
			})
		})
	})
}

func TestRebalanceUsesNewNodes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "n1", "n2", "n3")
		client := c.Client()
		for i := range 12 {
			c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		}
		c.Start("n4")
		var plan *heal.Balance
		wait.For(t, "a rebalance with all nodes begins", func() bool {
			plan = verb(c, heal.Request{Verb: heal.Rebalance}).Balance
			return plan != nil && len(plan.Nodes) == 4
		})
		if plan.Before < 1.3 || plan.After > 1.01 {
			t.Fatalf("the plan goes from %.2f to %.2f", plan.Before, plan.After)
		}
		wait.For(t, "the load is even", func() bool {
			if healStatus(c).Rebalancing.Logs > 0 {
				return false
			}
			plan = verb(c, heal.Request{Verb: heal.Rebalance}).Balance // on a busy machine, moves may be dropped
			return plan != nil && len(plan.Nodes) == 4 && plan.Before <= 1.01
		})
	})
}

// A node's first reply to a client can hold the order for the last move, followed by a new one.
func TestVoidOrderDoesNotHideTheNextOne(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour, "n1", "n2", "n3", "n4")
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		info := c.Writer(client, "log").Info()
		order := wire.Order{Log: protocol.LogID(info.ID), Name: "log", Epoch: protocol.Epoch(info.Epoch),
			Nodes: []string{"n2", "n3", "n4"}, Qw: 2}
		void := order
		void.Epoch--
		if cluster.Inner(client).Obey(void) {
			t.Fatal("the writer has claimed a void order")
		}
		if !cluster.Inner(client).Obey(order) {
			t.Fatal("the writer has not claimed the current order")
		}
		awaitNodes(t, client, "log", "n2 n3 n4")
	})
}

// A node that has lost its files stays out of the first open that brings it a log (D6). If the open
// needs that node, it must take another epoch instead of waiting for its deadline.
func TestOpenThatNeedsAForgetfulNode(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3")
		client := c.Client()
		for _, log := range []string{"moved", "taken"} {
			c.Create(client, log, btrlog.LogOptions{Replicas: 2, WriteQuorum: 2, Nodes: []string{"n1", "n2"}})
		}
		w := c.Writer(client, "moved")
		cluster.Fill(t, w, 3)
		last := cluster.Fill(t, c.Writer(client, "taken"), 3)
		c.RestartWithoutFiles("n3")

		replace := btrlog.ReopenOptions{Replace: map[string]string{"n2": "n3"}}
		if err := w.Reopen(cluster.Patient(t), replace); err != nil {
			t.Fatal(err)
		}
		cluster.Check(t, c.Reader(client, "moved"), 1, cluster.Fill(t, w, 3))
		next, err := c.Client().OpenWriter(cluster.Patient(t), "taken",
			btrlog.WriterOptions{Replace: map[string]string{"n2": "n3"}})
		if err != nil || next.Info().Recovered != last {
			t.Fatalf("the takeover after LSN %d: %v", last, err)
		}
		cluster.Check(t, c.Reader(client, "taken"), 1, cluster.Fill(t, next, 3))
	})
}
