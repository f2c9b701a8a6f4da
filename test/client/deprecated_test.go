//nolint:staticcheck // These tests use the deprecated names on purpose.
package client_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestDeprecatedOptions(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) {
		cfg.Opener = ""
		cfg.Name = "stand\tby"
	})
	info := c.Create(client, "orders", btrlog.LogOptions{N: 2, Qw: 1})
	for i, edit := range []struct {
		change func(*btrlog.LogOptions)
		n, qw  int
	}{
		{func(*btrlog.LogOptions) {}, 2, 1},
		{func(o *btrlog.LogOptions) {
			o.N = 3
			o.Qw = 3
		}, 3, 3},
		{func(o *btrlog.LogOptions) {
			o.Replicas = 3
			o.WriteQuorum = 3
		}, 3, 3},
		{func(o *btrlog.LogOptions) {
			o.N = 3
			o.WriteQuorum = 2
		}, 3, 2},
		{func(o *btrlog.LogOptions) {
			o.N = 0
			o.Qw = 0
		}, 3, 2},
		{func(o *btrlog.LogOptions) {
			o.Replicas = 0
			o.WriteQuorum = 0
		}, 3, 2},
	} {
		o := info.Options
		edit.change(&o)
		got := c.Create(client, fmt.Sprint("copy", i), o).Options
		if got.N != edit.n || got.Replicas != edit.n || got.Qw != edit.qw || got.WriteQuorum != edit.qw {
			t.Errorf("edit %d: %+v, want %d/%d", i, got, edit.n, edit.qw)
		}
	}

	ctx := t.Context()
	w, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{Nodes: []string{"n1", "n2", "n3"}, Qw: 3})
	if err != nil || w.Info().Qw != 3 {
		t.Fatalf("open with Qw 3: %v", err)
	}
	cluster.Fill(t, w, 3)
	reopen := func(o btrlog.WriterOptions) error { return w.Reopen(ctx, o) }
	if err := reopen(btrlog.WriterOptions{AcceptLoss: &btrlog.AcceptLoss{}}); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("a reopen that accepts loss: %v", err)
	}
	if err := reopen(btrlog.WriterOptions{Nodes: []string{"n1", "n2"}, Qw: 1}); err != nil || w.Info().Qw != 1 {
		t.Fatalf("reopen with Qw 1: %+v, %v", w.Info(), err)
	}
	cluster.Fill(t, w, 3)
	if info, err = client.Info(ctx, "orders"); err != nil || info.Opener != "stand by" {
		t.Fatalf("the opener is %q, %v", info.Opener, err)
	}
	if history := append([]btrlog.Reign(nil), info.History...); len(history) == 0 {
		t.Error("there is no history")
	}
}

func TestSetRetention(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client, ctx := c.Client(), t.Context()
	c.Create(client, "orders", btrlog.LogOptions{N: 3, Qw: 3})
	const never = -1
	for given, want := range map[time.Duration]time.Duration{time.Minute: time.Minute, 0: never, -time.Hour: never} {
		err := client.SetRetention(ctx, "orders", time.Hour, 1<<30, given)
		info, infoErr := client.Info(ctx, "orders")
		if o := info.Options; err != nil || infoErr != nil || o.FlushAge != want || o.RetainAge != time.Hour ||
			o.RetainBytes != 1<<30 || o.Qw != 3 {
			t.Errorf("flush age %v: %+v, %v, %v", given, o, err, infoErr)
		}
	}
	var e *btrlog.Error
	if err := client.SetRetention(ctx, "none", 0, 0, 0); !errors.As(err, &e) || e.Op != "set retention" ||
		!errors.Is(err, btrlog.ErrNotFound) {
		t.Errorf("no such log: %v", err)
	}
}

// upgraded is a stopped cluster of two nodes, as release 0.1.0 leaves it: they listened on all
// addresses, and kept no events.
type upgraded struct{ *cluster.Cluster }

func newUpgraded(t *testing.T) upgraded {
	t.Parallel()
	c := upgraded{cluster.NewPlain(t, nil, "n1", "n2")}
	for _, name := range []string{"n1", "n2"} {
		c.Stop(name)
		c.remove(name, "events.jsonl")
	}
	return c
}

func (c upgraded) remove(name string, files ...string) {
	for _, file := range files {
		if err := os.Remove(filepath.Join(c.Dirs[name], file)); err != nil {
			c.T.Fatal(err)
		}
	}
}

// exposed starts a node off loopback, and stops it again. It must be refused if why is not empty.
func (c upgraded) exposed(name, why string, change ...func(*node.Config)) {
	c.T.Helper()
	cfg := c.NodeConfig(name)
	cfg.Listen = fmt.Sprint("0.0.0.0:", c.Ports[name])
	cfg.Advertise = "127.0.0.1"
	for _, f := range change {
		f(&cfg)
	}
	n, err := node.Start(c.T.Context(), cfg)
	if err == nil {
		if mode := n.Status().Auth; (mode == node.AuthInsecure) != (cfg.Credentials == "") {
			c.T.Errorf("node %s has the mode %s", name, mode)
		}
		err = n.Close()
	}
	if why == "" && err != nil ||
		why != "" && (!errors.Is(err, node.ErrNoCredentials) || !strings.Contains(err.Error(), why)) {
		c.T.Fatalf("node %s: %v; want %q", name, err, why)
	}
}

func (c upgraded) credentials(cfg *node.Config) {
	cfg.Credentials = authtest.New().Node(c.T.TempDir(), string(cfg.ID))
}

func declaredInsecure(cfg *node.Config) { cfg.Insecure = true }

func TestUpgradedNodeStartsWithoutCredentials(t *testing.T) {
	c := newUpgraded(t)
	elsewhere := func(cfg *node.Config) { cfg.Advertise = "127.0.0.2" }
	c.exposed("n1", "is recorded at", elsewhere)
	c.exposed("n1", "")
	c.exposed("n1", "") // and at every later start
	c.exposed("n1", "", elsewhere, declaredInsecure)
	c.exposed("n1", "release 0.1.0 ran it at", elsewhere)

	c.exposed("n2", "", declaredInsecure)
	c.exposed("n2", "refusing to listen")
	c.Wipe("n2")
	c.exposed("n2", "refusing to listen")
}

func TestSecuredNodeThatLostItsCredentialsRefuses(t *testing.T) {
	c := newUpgraded(t)
	c.exposed("n1", "")
	c.exposed("n1", "", c.credentials)
	c.exposed("n1", "refusing to listen")
	c.exposed("n2", "its cluster has had credentials") // although n1 is down

	c.exposed("n1", "", declaredInsecure)
	c.exposed("n1", "refusing to listen")
	c.remove("n1", "events.jsonl", "audit.log")
	c.exposed("n1", "its cluster has had credentials")
}

// A secured node of an earlier build leaves no policy in the store.
func TestUpgradedNodeAsksItsPeers(t *testing.T) {
	c := newUpgraded(t)
	c.Configure = c.credentials
	c.Start("n1")
	c.Configure = nil
	if err := c.NodeStore.Delete(t.Context(), "access.json"); err != nil {
		t.Fatal(err)
	}
	c.exposed("n2", "node n1 of its cluster has credentials")
}

// Release 0.1.0 creates a log with two zones even if only one node has a zone.
func TestLogOnNodesWithoutZonesOpens(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.Zones["n1"] = "a"
	c.Zones["n2"] = "b"
	c.Zones["n3"] = "b"
	for name := range c.Zones {
		c.Start(name)
	}
	c.Create(c.Client(), "two", btrlog.LogOptions{Zones: 2})
	for _, name := range []string{"n2", "n3"} {
		c.Stop(name)
		c.Zones[name] = ""
		c.Start(name)
	}
	client := c.Client()
	c.Create(client, "one", btrlog.LogOptions{Zones: 1})
	cluster.Fill(t, c.Writer(client, "one"), 1)
	cluster.Fill(t, c.Writer(client, "two"), 1)
}
