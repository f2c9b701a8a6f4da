package postgres

import (
	"context"
	"flag"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

var (
	firstKill = flag.Int("first-kill", 5, "the first moment at which a retention or a trim is killed")
	killEvery = flag.Int("kill-every", 17, "the distance to each further such moment; with 1, all are tried")
)

// killAt runs work, and reports whether it has come to the moment at which it is killed.
func (v *vault) killAt(moment int, work func(context.Context, *btrlog.Client) error) bool {
	wire := &cluster.Tripwire{Store: v.Store}
	client := v.Client(func(c *btrlog.Config) {
		c.Store = wire
		c.Root = vaultRoot
	})
	ctx, cancel := context.WithCancel(v.ctx)
	defer cancel()
	wire.Arm(moment, func() {
		wire.Cut()
		cancel()
	})
	err := work(ctx, client)
	killed := wire.Disarm()
	if !killed {
		v.check(err)
	}
	v.check(client.Close())
	return killed
}

// wantListedBackupsWhole checks that each backup on the list has its objects and its WAL.
func (v *vault) wantListedBackupsWhole(moment int) {
	s := v.snapshot()
	site := own.Site{Client: v.client, Info: s.info, Reader: s.reader}
	if err := own.Verify(v.ctx, site, []own.Format{Format()}, false); err != nil {
		v.t.Fatalf("after a kill at moment %d: %v", moment, err)
	}
	index, err := s.backupStore(DefaultPatience).readIndex(v.ctx)
	v.check(err)
	if _, err := s.chunkAt(v.ctx, s.neededBy(&index)); err != nil || len(index.Backups) == 0 {
		v.t.Fatalf("after a kill at moment %d, the WAL of %d backups reads with %v", moment, len(index.Backups), err)
	}
}

func TestAKilledPruneOrTrimLeavesEveryListedBackupWhole(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.insert(1)
	v.follow(v.db) // a trim needs a later catalog
	recent := v.backup()
	v.write(3)
	v.check(AwaitArchived(v.ctx, v.client, vaultLog, recent))
	all := map[string][]byte{}
	for _, key := range v.keys("/pg/") {
		body, _, err := objstore.ReadAll(v.ctx, v.Store, key, objstore.MaxBodyBytes)
		v.check(err)
		all[key] = body
	}

	// The hold keeps the WAL, so that each round can begin with both backups.
	hold := btrlog.Hold{Name: "test"}
	v.check(v.client.SetHold(v.ctx, vaultLog, hold))
	prune := func(ctx context.Context, client *btrlog.Client) error {
		_, err := Prune(ctx, client, vaultLog, Retention{Keep: 1})
		return err
	}
	v.check(prune(v.ctx, v.client))
	pruned := v.keys("/pg/")
	if len(pruned) == len(all) {
		t.Fatal("the retention has deleted nothing")
	}
	kills := 0
	for moment, killed := *firstKill, true; killed; moment += *killEvery {
		v.putBack(all)
		if killed = v.killAt(moment, prune); killed {
			kills++
		}
		v.wantListedBackupsWhole(moment)
		v.check(prune(v.ctx, v.client))
		if left := v.keys("/pg/"); !slices.Equal(left, pruned) {
			t.Fatalf("after a kill at moment %d, the next retention leaves %v, want %v", moment, left, pruned)
		}
	}

	v.check(v.client.ReleaseHold(v.ctx, vaultLog, hold))
	limit := TrimLimit{Before: v.insert(2)}
	trim := func(ctx context.Context, client *btrlog.Client) error {
		_, err := Trim(ctx, client, vaultLog, limit)
		return err
	}
	for moment := *firstKill; v.killAt(moment, trim); moment += *killEvery {
		kills++
		v.wantListedBackupsWhole(moment)
	}
	t.Logf("%d kills", kills)
	if v.snapshot().info.TrimBefore == 1 {
		t.Fatal("nothing was trimmed")
	}
	v.restores("1 2")
}

// putBack stores the objects that are missing, and the small ones, which include the index.
func (v *vault) putBack(objects map[string][]byte) {
	present := v.keys("/pg/")
	for key, body := range objects {
		if len(body) < 1<<16 || !slices.Contains(present, key) {
			_, err := v.Store.Put(v.ctx, key, body, nil, objstore.Always())
			v.check(err)
		}
	}
}
