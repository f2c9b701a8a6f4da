package faults_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// fillWindow appends until the log has no room, and returns the number of records.
func fillWindow(w *btrlog.Writer, record []byte) (records int) {
	for ; records < 256; records++ {
		if _, err := w.TryAppend(record); err != nil {
			break
		}
	}
	return records
}

func TestLogThatCannotCommitLeavesTheBudgetToItsNeighbour(t *testing.T) {
	d, fs := newTroubledDisks(t)
	sound, stuck := d.writers[0], d.writers[1]
	record := make([]byte, 32<<10)
	d.Stop("n3") // every commit needs n1
	fs.hang(t, d.b)
	if records := fillWindow(stuck, record); records != 256 {
		t.Fatalf("a lone log took %d records, want the whole budget of 8 MiB", records)
	}
	d.awaitProblem(report.DiskHung, d.b)

	wait.For(t, "the sound disk's log gets more than half of the budget", func() bool {
		cluster.Fill(t, sound, 1) // shows the client that only one shard of n1 has stopped

		// The sound disk pauses, so only the log's room decides how much it takes.
		thaw := fs.hang(t, d.a)
		records := fillWindow(sound, record)
		thaw()
		cluster.Must(t, sound.Sync(cluster.Patient(t), sound.Info().Next-1))
		if records > 128 {
			return true
		}

		// On a busy machine, that commit has lowered the budget. Quick ones restore it.
		for range 256 {
			lsn, err := sound.Append(cluster.Patient(t), record)
			cluster.Must(t, err)
			cluster.Must(t, sound.Sync(cluster.Patient(t), lsn))
		}
		return false
	})
}
