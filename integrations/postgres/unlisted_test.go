package postgres

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/objstore"
)

func TestBackupsThatTheIndexLacksAreFound(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	plain := v.backup()
	v.insert(1)
	v.follow(v.db) // A new stream writes a catalog, to which a trim could go.
	homed := v.mustBackUp(func(c *BackupConfig) { c.Compress = true })
	v.insert(2)
	store := v.snapshot().backupStore(0)
	v.check(store.update(v.ctx, func(x *backupIndex) error {
		x.Backups = nil
		x.Garbage[plain.ID] = time.Now().Add(-2 * leaseFor)
		return nil
	}))

	if list := v.exits(0, "/", "pg", "backup", "--list"); strings.Count(list, "not in the index") != 2 {
		t.Fatalf("the list is:\n%s", list)
	}
	v.doctorFinds("warning backup_index: the store has backup " + plain.ID)
	v.says(v.restores("1 2"), homed.ID)

	// Retention goes by its own rules, whatever the index calls garbage.
	v.backup()
	v.prune(Retention{}, 0)
	v.prune(Retention{Keep: 3}, 0)
	v.says(v.restores("1 2", "--backup", plain.ID), "the index does not list this backup")
	v.says(v.exits(0, "/", "pg", "backup", "--relist"), "relisted backup "+plain.ID+"\nrelisted backup "+homed.ID)
	v.hasBackups(3)

	_, err := v.Store.Put(v.ctx, store.Key(indexKey), []byte("rubbish"), nil, objstore.Always())
	v.check(err)
	v.restores("1 2")
	v.says(v.exits(1, "/", "pg", "backup", "--fast", v.db.DSN()), "--relist")
	v.exits(0, "/", "pg", "backup", "--relist")
	v.hasBackups(3)

	v.check(store.update(v.ctx, func(x *backupIndex) error {
		x.Backups = x.Backups[2:]
		return nil
	}))
	v.prune(Retention{Keep: 2}, 0)
	if len(v.keys(plain.ID)) > 0 || len(v.keys(homed.ID)) == 0 {
		t.Fatalf("after the oldest backup has expired, the store has %v", v.keys("/pg/"))
	}
}

func TestATrimKeepsTheWALOfABackupThatTheIndexLacks(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	backup := v.backup()
	v.insert(1)
	v.db.SQL("SELECT pg_switch_wal()")
	v.insert(2)
	v.db.SQL("SELECT pg_switch_wal()")
	v.insert(3)
	v.follow(v.db) // A new stream writes a catalog, to which a trim could go.
	end := v.insert(4)
	v.archived(end)
	v.check(v.snapshot().backupStore(0).update(v.ctx, func(x *backupIndex) error {
		x.Backups = nil
		return nil
	}))

	heldBack, err := Trim(v.ctx, v.client, vaultLog, TrimLimit{Before: end})
	v.check(err)
	if !heldBack {
		t.Error("the backup did not hold the trim back")
	}
	v.restores("1 2 3 4", "--backup", backup.ID)
}

func TestDryRunOfABackupSaysWhatWouldGo(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	first := v.backup()
	second := v.backup()
	v.archived(v.insert(1))
	state := func() string {
		index, _, err := v.snapshot().backupStore(0).Plain().Get(v.ctx, indexKey, objstore.MaxBodyBytes)
		v.check(err)
		checkpoint := v.db.SQL("SELECT redo_lsn FROM pg_control_checkpoint()")
		return string(index) + strings.Join(v.keys("/pg/"), " ") + checkpoint
	}
	before := state()

	output := v.exits(0, "/", "pg", "backup", "--fast", "--keep=2", "--dry-run", v.db.DSN())
	v.says(output, "would delete backup "+first.ID)
	v.says(output, "would trim the WAL before "+v.snapshot().Identity().SegmentStart(second.Start).String())
	stranger := pgtest.StartDB(t, pgtest.Options{Fresh: true})
	v.exits(3, "/", "pg", "backup", "--keep=2", "--dry-run", stranger.DSN())
	if strings.Contains(output, second.ID) || state() != before {
		t.Fatalf("the dry run says:\n%s\nand has changed\n%s to\n%s", output, before, state())
	}

	output = v.exits(0, "/", "pg", "backup", "--fast", "--keep=2", v.db.DSN())
	v.says(output, "deleted backup "+first.ID)
	v.hasBackups(2)
}
