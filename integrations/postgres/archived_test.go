package postgres

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func isArchiveWrite(op, key string) bool { return op == "put" && strings.Contains(key, "arch/") }

func TestRetentionKeepsABackupWhoseWALIsArchived(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	old := v.backup()
	v.archived(v.insert(1))
	v.Store.Fail(isArchiveWrite)
	v.write(2)
	v.follow(v.db) // A new stream writes a catalog, and a trim ends at one.
	v.write(2)
	recent := v.backup()

	_, err := Prune(v.ctx, v.client, vaultLog, Retention{Keep: 1})
	v.check(err)
	v.hasBackups(2)
	s, err := OpenArchiveSnapshot(v.ctx, v.client, vaultLog)
	v.check(err)
	windows, err := s.RestoreWindows(v.ctx, old.Timeline)
	v.check(err)
	if windows[0].To < old.End || windows[1].To != 0 {
		t.Fatalf("from the bucket alone, want only the old backup to be restorable: %+v", windows)
	}

	v.Store.Fail(nil)
	v.write(3)
	v.check(AwaitArchived(v.ctx, v.client, vaultLog, recent))
	_, err = Prune(v.ctx, v.client, vaultLog, Retention{Keep: 1})
	v.check(err)
	if kept := v.hasBackups(1)[0]; kept.ID != recent.ID {
		t.Fatalf("backup %s stays, want %s", kept.ID, recent.ID)
	}
	v.restores("1")
}

func TestTrimWaitsForTheArchive(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.Store.Fail(isArchiveWrite)
	v.write(2)
	v.follow(v.db)
	v.write(2)
	limit := TrimLimit{Before: v.insert(1)}
	trim := func(ctx context.Context) error {
		_, err := Trim(ctx, v.client, vaultLog, limit)
		return err
	}
	v.fails(cluster.TimesOut(t, time.Second, cluster.Mentions("nothing was trimmed"), trim), btrlog.ErrUnavailable)
	if first := v.snapshot().info.TrimBefore; first != 1 {
		t.Fatalf("the log begins at %d, although the WAL that stays is not archived", first)
	}
	v.Store.Fail(nil)
	v.write(3)
	plan, err := PlanTrim(v.ctx, v.client, vaultLog, limit)
	v.check(err)
	v.check(trim(v.ctx))
	if v.snapshot().info.TrimBefore == 1 {
		t.Fatal("nothing was trimmed, although the WAL is archived")
	}
	if first := v.snapshot().info.TrimBefore; uint64(first-1) != plan.Records || plan.Keeps > limit.Before {
		t.Fatalf("the log begins at %d, and the plan was %+v", first, plan)
	}
}
