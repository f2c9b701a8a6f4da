package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

func TestDirectoryRefusals(t *testing.T) {
	store := newStore()
	cfg := testConfig(t, "a", store)
	refused := func(cfg Config, want string) {
		t.Helper()
		n, err := Start(context.Background(), cfg)
		if err == nil {
			n.Close()
			t.Fatalf("started, want an error with %q", want)
		}
		if !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Fatalf("error is %q, want one line with %q", err, want)
		}
	}
	n := startNode(t, cfg)
	inc := n.Incarnation()
	refused(cfg, "in use by another process")
	twin := testConfig(t, "a", store) // another machine with the same name
	refused(twin, "a live process")
	stopNode(t, n)

	other := cfg
	other.ID = "b"
	refused(other, `belongs to node "a"`)
	other = cfg
	other.Store = newStore()
	refused(other, "belongs to cluster")

	// A store is gone.
	aside := filepath.Join(t.TempDir(), "aside")
	if err := os.Rename(filepath.Join(cfg.Dir, "shard-0"), aside); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, cfg) // it answers for nothing that it may have held
	if n.threads[0].core.Loss() == 0 {
		t.Fatal("a shard without its store takes itself for whole")
	}
	stopNode(t, n)
	os.RemoveAll(filepath.Join(cfg.Dir, "shard-0"))
	if err := os.Rename(aside, filepath.Join(cfg.Dir, "shard-0")); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, cfg) // the store is back, and older than what was promised since
	if n.threads[0].core.Loss() == 0 {
		t.Fatal("a store that was away for a while takes itself for whole")
	}
	stopNode(t, n)
	if err := os.Rename(filepath.Join(cfg.Dir, datadir.IdentityName), aside); err != nil {
		t.Fatal(err)
	}
	refused(cfg, "incomplete")
	if err := os.WriteFile(filepath.Join(cfg.Dir, datadir.IdentityName), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	refused(cfg, "damaged")
	if err := os.Rename(aside, filepath.Join(cfg.Dir, datadir.IdentityName)); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, cfg)
	if n.Incarnation() != inc {
		t.Fatal("another incarnation")
	}
	stopNode(t, n)
	// A wiped directory is another incarnation (P4).
	if err := os.RemoveAll(cfg.Dir); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, cfg)
	if n.Incarnation() == inc {
		t.Fatal("a wiped directory kept its incarnation")
	}
}

func TestStoreRefusals(t *testing.T) {
	cfg := testConfig(t, "a", brokenStore{newStore()})
	if n, err := Start(context.Background(), cfg); err == nil {
		n.Close()
		t.Fatal("a node started on a store that ignores conditions")
	} else if !strings.Contains(err.Error(), "broken") {
		t.Fatal(err)
	}
	down := &countingStore{Store: newStore()}
	down.down.Store(1 << 40)
	cfg = testConfig(t, "b", down)
	cfg.StartTimeout = 300 * time.Millisecond
	if n, err := Start(context.Background(), cfg); err == nil {
		n.Close()
		t.Fatal("a node started without its store")
	} else if !strings.Contains(err.Error(), "did not answer within") || strings.Contains(err.Error(), "\n") {
		t.Fatal(err)
	}
	// A store that comes back in time is enough.
	down.down.Store(30)
	cfg.StartTimeout = waitFor
	stopNode(t, startNode(t, cfg))
}

func TestConfigRefusals(t *testing.T) {
	base := testConfig(t, "a", newStore())
	for want, change := range map[string]func(*Config){
		"no data directory":  func(c *Config) { c.Dir = "" },
		"no object store":    func(c *Config) { c.Store = nil },
		"node: id":           func(c *Config) { c.ID = "a/b" },
		"node: zone":         func(c *Config) { c.Zone = "-" },
		"300 shards":         func(c *Config) { c.Shards = 300 },
		"at least 1 MiB":     func(c *Config) { c.SegmentBytes = 1000 },
		"memory budget":      func(c *Config) { c.MemoryBudgetBytes = 1 << 19 },
		"at least 3 files":   func(c *Config) { c.DiskBudgetBytes = 1 << 20 },
		"listen address":     func(c *Config) { c.Listen = "nowhere" },
		"advertise":          func(c *Config) { c.Listen, c.Insecure = "0.0.0.0:0", true },
		"refusing to listen": func(c *Config) { c.Listen = "0.0.0.0:0" },
		"needs credentials":  func(c *Config) { c.Transitional = true },
	} {
		cfg := base
		change(&cfg)
		n, err := Start(context.Background(), cfg)
		if err == nil {
			n.Close()
			t.Errorf("started, want an error with %q", want)
		} else if !strings.Contains(err.Error(), want) {
			t.Errorf("error is %q, want %q in it", err, want)
		}
	}
	// The attempts have left the directory with an identity, which changes no refusal.
	open := base
	open.Listen = "0.0.0.0:0"
	if _, err := Start(context.Background(), open); !errors.Is(err, ErrNoCredentials) {
		t.Errorf("without credentials: %v", err)
	}
	// Nothing of that is in the way of a right configuration.
	stopNode(t, startNode(t, base))
	for _, listen := range []string{"0.0.0.0:0", ":0"} {
		base.Listen, base.Advertise, base.Shards, base.Insecure = listen, "127.0.0.1", 2, true
		n := startNode(t, base)
		if want := fmt.Sprintf("127.0.0.1:%d", n.Port()); n.Address() != want {
			t.Fatalf("advertised %s, want %s", n.Address(), want)
		}
		dial(t, n).begin(newWriter(1))
		if code, _ := httpGet(t, n, "/readyz"); code != 200 {
			t.Fatalf("readyz: %d", code)
		}
		stopNode(t, n)
	}
}

func TestRestartWithOtherShardCounts(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	cfg.Root = "" // a store of its own
	const logs = 12
	var inc protocol.Incarnation
	writers := map[protocol.LogID]*writer{}
	where := map[protocol.LogID]int{}
	for round, shards := range []int{1, 4, 2, 3} {
		cfg.Shards = shards
		n := startNode(t, cfg)
		inc = n.Incarnation()
		c := dial(t, n)
		for log, w := range writers { // everything of the rounds before is where it was, and goes on
			l, at := logAt(n, log)
			if at != where[log] || l.Activated != 1 || l.Highest != w.next-1 {
				t.Fatalf("round %d: log %d is in shard %d with %+v, was in %d with highest %d",
					round, log, at, l, where[log], w.next-1)
			}
			c.ack(to(inc, w.append(1, 40)), protocol.StatusOK)
		}
		for k := range protocol.LogID(logs) {
			log := protocol.LogID(round+1)*1000 + k
			w := newWriter(log)
			c.begin(w)
			c.ack(to(inc, w.append(1, 40)), protocol.StatusOK)
			_, at := logAt(n, log)
			if at < 0 || at >= shards {
				t.Fatalf("round %d: a new log went to shard %d of %d", round, at, shards)
			}
			writers[log], where[log] = w, at
		}
		stopNode(t, n)
	}
}

// brokenStore accepts every write, whatever the condition.
type brokenStore struct{ objstore.Store }

func (s brokenStore) Put(
	ctx context.Context, key string, body []byte, m map[string]string, _ objstore.Condition,
) (objstore.Info, error) {
	return s.Store.Put(ctx, key, body, m, objstore.Always())
}
