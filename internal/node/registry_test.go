package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	assessed "github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// unlistingStore has its objects, but lists none of them once it is told so.
type unlistingStore struct {
	objstore.Store
	listsNothing atomic.Bool
}

func (s *unlistingStore) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if s.listsNothing.Load() {
		return objstore.Page{}, nil
	}
	return s.Store.List(ctx, prefix, after, limit)
}

// deleteBelow deletes the objects that have a prefix.
func deleteBelow(t *testing.T, store objstore.Store, prefix string) {
	t.Helper()
	page, err := store.List(t.Context(), prefix, "", 0)
	for _, o := range page.Objects {
		err = errors.Join(err, store.Delete(t.Context(), o.Key))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// startPair starts the nodes a and b, which notice nothing about the store by themselves.
func startPair(t *testing.T, store objstore.Store, peerTimeout time.Duration) (a, b *Node) {
	t.Helper()
	start := func(id string) *Node {
		cfg := testConfig(t, id, store)
		cfg.IdentityCheckEvery, cfg.PeerTimeout = time.Hour, peerTimeout
		return startNode(t, cfg)
	}
	b, a = start("b"), start("a")
	eventually(t, "a knows b", func() bool { return len(watchedBy(a)) == 1 })
	return a, b
}

func watchedBy(n *Node) (peers []protocol.Incarnation) {
	for _, p := range (host{n}).Snapshot(report.Watch).Peers {
		peers = append(peers, p.Incarnation)
	}
	return peers
}

func TestANodeKeepsItsPeersWhenTheStoreLosesThem(t *testing.T) {
	for name, test := range map[string]struct {
		harm  func(*testing.T, *unlistingStore)
		fault assessed.StoreFault
	}{
		"emptied": {func(t *testing.T, s *unlistingStore) { deleteBelow(t, s, "") }, assessed.StoreLost},
		"of another cluster": {func(t *testing.T, s *unlistingStore) {
			deleteBelow(t, s, "")
			startPair(t, s, waitFor)
		}, assessed.StoreLost},
		"lists nothing": {func(_ *testing.T, s *unlistingStore) { s.listsNothing.Store(true) }, assessed.StoreDamaged},
	} {
		t.Run(name, func(t *testing.T) {
			store := &unlistingStore{Store: newStore()}
			a, b := startPair(t, store, waitFor)
			test.harm(t, store)

			err := a.readRegistry(t.Context())
			if got := watchedBy(a); !slices.Equal(got, []protocol.Incarnation{b.Incarnation()}) || len(a.Peers()) != 2 {
				t.Errorf("after a read with the error %v, a watches %v, and its healer knows %v", err, got, a.Peers())
			}
			var v dashboard.View
			eventually(t, "an assessment", func() bool {
				_, text := httpGet(t, a, dashboard.ViewPath)
				return json.Unmarshal([]byte(text), &v) == nil && v.Health != nil
			})
			var shown []string
			for _, n := range v.Nodes {
				shown = append(shown, n.Address)
			}
			if want := []string{a.Address(), b.Address()}; v.Health.Store.Fault != test.fault ||
				!slices.Equal(shown, want) {
				t.Errorf("the dashboard says %v, and shows %v instead of %v", v.Headline, shown, want)
			}
		})
	}
}

// A bucket is emptied object by object. But a node without a record cannot be retired, so it must
// not be remembered for ever.
func TestANodeWithoutARecordIsWatchedWhileItAnswers(t *testing.T) {
	store := newStore()
	a, b := startPair(t, store, 5*time.Second)
	deleteBelow(t, store, fmt.Sprint(a.cfg.Root, "/nodes/b"))
	if err := a.readRegistry(t.Context()); err != nil || len(watchedBy(a)) != 1 {
		t.Fatalf("after a read with the error %v, a watches %v", err, watchedBy(a))
	}
	stopNode(t, b)
	eventually(t, "a forgets b", func() bool { return a.readRegistry(t.Context()) == nil && len(watchedBy(a)) == 0 })
}
