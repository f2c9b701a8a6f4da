package main

import (
	"fmt"
	"os/exec"
	"syscall"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// measureRestores restores databases that have grown by commits, with each system in turn.
func measureRestores(s *site, rows *stats.Rows) error {
	backup, err := plain.create(s, "")
	if err != nil {
		return err
	}
	want, err := backup.grow()
	if err != nil {
		return err
	}
	if _, err = backup.Do("sql PRAGMA wal_checkpoint(TRUNCATE)"); err != nil {
		return err
	}
	if err = backup.kill(); err != nil {
		return err
	}
	// Plain SQLite has nothing to restore from. A copy shows what the disk allows.
	copying := system{
		name: "plain SQLite, a copy of a backup on the same disk",
		restore: func(_ *site, _, file string) *exec.Cmd {
			return exec.Command("cp", "--reflink=never", backup.file(), file)
		},
	}
	// Litestream merges its files as time passes. Its best case is one file with every page.
	snapshot := system{
		name: "Litestream, from one fresh snapshot",
		restore: func(s *site, _, file string) *exec.Cmd {
			return litestreamNormal.restore(s, "snapshot", file)
		},
	}
	systems := []system{extension, litestreamNormal, snapshot, copying}
	for _, y := range systems[:2] {
		if err := growAndLose(s, y, "large"); err != nil {
			return fmt.Errorf("%s: %w", y.name, err)
		}
	}
	if err = uploadOnce(s, backup, "snapshot"); err != nil {
		return err
	}

	seconds := make([][]float64, len(systems))
	for range *rounds {
		for i, y := range systems {
			syscall.Sync()
			r, err := y.restoreAndCheck(s, "large")
			if err != nil {
				return err
			}
			if r.rows != want {
				return fmt.Errorf("%s has restored %d rows of %d", y.name, r.rows, want)
			}
			seconds[i] = append(seconds[i], r.took.Seconds())
		}
	}
	for i, y := range systems {
		rows.AtMost(fmt.Sprintf("seconds to restore %d MB: %s", *megabytes, y.name), spread(seconds[i]), 0, 0)
	}
	for i, y := range systems[1:] {
		rows.AtMost("time to restore: BtrLog over "+y.name, stats.Compare(seconds[0], seconds[i+1]), 0, 0)
	}
	return nil
}

// growAndLose leaves a large database behind, of which the system has every commit.
func growAndLose(s *site, y system, database string) error {
	h, err := y.create(s, database)
	if err != nil {
		return err
	}
	if _, err = h.grow(); err != nil {
		return err
	}
	if h.sidecar != nil {
		if err = finishLitestream(s, h, database); err != nil {
			return err
		}
	}
	return h.lose()
}
