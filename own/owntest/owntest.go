// Package owntest checks that a program which owns a log survives mistakes and disasters. It starts
// real nodes in the process of the test, and needs Linux. The program need not use package own.
package owntest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Program is one process of the program under test. It stores numbers, which are called entries.
// Its methods are called concurrently with Run.
type Program interface {
	// Run creates the log if it is missing, stands by, and serves whenever it owns the log. It
	// returns when ctx ends, or if it cannot use the log. A short time for a takeover, such as a
	// second, keeps the checks quick.
	Run(ctx context.Context) error
	// Add returns nil only when the entry is durable. It fails on a standby.
	Add(ctx context.Context, entry int) error
	// Entries returns all entries, in any order. It fails on a standby.
	Entries(ctx context.Context) ([]int, error)
	// Checkpoint makes the program trim all that it can, and returns when it has.
	Checkpoint(ctx context.Context) error
}

// Run runs all checks as parallel subtests. It calls newProgram for each process that it starts,
// and each stands for a new host: a Program must keep no files from an earlier one.
func Run(t *testing.T, newProgram func(client *btrlog.Client, log string) Program) {
	checks := map[string]func(*world){
		"a log of another kind":     otherKind,
		"stray writes":              strayWrites,
		"a hold":                    hold,
		"an undecided tail":         undecidedTail,
		"two disks lost":            func(w *world) { twoDisksLost(w, false) },
		"two disks and a tail lost": func(w *world) { twoDisksLost(w, true) },
		"all nodes lost":            allNodesLost,
		"an older bucket":           olderBucket,
	}
	for name, check := range checks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(newWorld(t, newProgram))
		})
	}
}

func otherKind(w *world) {
	other := w.operator.As(btrlog.Mark{Kind: "owntest-other"})
	w.Create(other, logName, btrlog.LogOptions{})
	writer := w.Writer(other, logName)
	p := w.start()
	select {
	case <-p.ended:
	case <-time.After(wait.Patience):
		w.T.Fatal("the program accepts an empty log of another kind")
	}
	if !errors.Is(p.err, btrlog.ErrWrongKind) {
		w.T.Errorf("want btrlog.ErrWrongKind from Run, got %v", p.err)
	}
	cluster.Fill(w.T, writer, 1) // it fails if the writer is fenced
}

// strayWrites accepts a trim that the program's mark allows, but then nothing may be missing.
func strayWrites(w *world) {
	first := w.start()
	w.add(5)
	ctx := cluster.Patient(w.T)
	_, err := w.operator.OpenWriter(ctx, logName, btrlog.WriterOptions{})
	if !errors.Is(err, btrlog.ErrWrongKind) {
		w.T.Fatalf("want btrlog.ErrWrongKind for a stray writer, got %v; does the program mark its log?", err)
	}
	limit := int64(1)
	_, err = w.operator.UpdateLog(ctx, logName, btrlog.LogUpdate{RetainBytes: &limit})
	if !errors.Is(err, btrlog.ErrWrongKind) && !w.info().Mark.Trimmable {
		w.T.Errorf("want btrlog.ErrWrongKind for a retention limit, got %v", err)
	}
	err = w.operator.Trim(ctx, logName, w.tail()+1)
	if err != nil && !errors.Is(err, btrlog.ErrWrongKind) && !errors.Is(err, btrlog.ErrHeld) {
		w.T.Errorf("a stray trim: %v", err)
	}
	w.add(1)
	first.crash()
	w.start()
	w.wantAll()
}

func hold(w *world) {
	first := w.start()
	w.add(3)
	h := btrlog.Hold{Name: "reader", From: w.tail()}
	cluster.Must(w.T, w.operator.SetHold(cluster.Patient(w.T), logName, h))
	w.add(3)
	w.checkpoint() // a hold must not make it fail
	first.crash()
	w.start()
	w.wantAll()

	cluster.Must(w.T, w.operator.ReleaseHold(cluster.Patient(w.T), logName, h))
	w.add(1)
	w.checkpoint()
	if begins := w.info().TrimBefore; begins <= h.From {
		w.T.Errorf("the hold at LSN %d has ended, but after a checkpoint the log begins at %d", h.From, begins)
	}
}

// undecidedTail leaves a record on n1 alone, and keeps n3 down. Two standbys then race for the log.
func undecidedTail(w *world) {
	first := w.start()
	w.add(3)
	next := w.tail() + 1
	w.Stop("n2")
	w.Stop("n3")
	entry := w.newEntry()
	added := make(chan error, 1)
	go func() { added <- first.Add(cluster.Patient(w.T), entry) }()
	wait.For(w.T, "n1 to have the record", func() bool { return w.Holds("n1", next) })
	first.crash()
	if <-added == nil {
		w.T.Fatal("the program has confirmed an entry that only one node has")
	}
	w.Start("n2")
	w.start()
	w.start()
	w.add(3)
	w.wantAll()
	wait.For(w.T, "exactly one owner", func() bool { return len(w.owners()) == 1 })
}

// twoDisksLost keeps a standby running, which has seen the records that are lost.
func twoDisksLost(w *world, withTail bool) {
	first := w.start()
	w.add(3)
	w.checkpoint()
	w.add(2)
	tail := w.tail()
	wait.For(w.T, "n1 to have all records", func() bool { return w.Holds("n1", tail) })
	safe := len(w.confirmed)
	w.start()
	w.NodeStore.ArchiveDown.Store(true)
	if withTail {
		w.Stop("n1")
		w.add(3)
	}
	w.loseDisks("n2", "n3")
	first.crash()
	if withTail {
		w.Start("n1")
	}
	w.acceptLoss("n2", "n3")
	w.wantPrefix(safe)
	w.wantWritesToLast()
}

func allNodesLost(w *world) {
	w.start()
	w.add(3)
	w.checkpoint()
	w.add(2)
	w.archive()
	safe := len(w.confirmed)
	w.start()
	w.NodeStore.ArchiveDown.Store(true)
	w.add(2)
	w.crashAll()
	w.loseDisks(cluster.Three...)
	w.acceptLoss(cluster.Three...)
	w.start()
	w.wantPrefix(safe)
	w.wantWritesToLast()
}

func olderBucket(w *world) {
	w.start()
	w.add(3)
	w.archive()
	safe := len(w.confirmed)
	older := w.copyBucket()
	w.start()
	w.add(3)
	w.checkpoint()
	w.crashAll()
	w.loseDisks(cluster.Three...)
	w.restoreBucket(older)
	w.acceptLoss(cluster.Three...)
	w.start()
	w.wantPrefix(safe)
	w.wantWritesToLast()
}
