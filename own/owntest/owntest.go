// Package owntest checks that a program which owns a log survives mistakes and disasters. It starts
// real nodes in the process of the test, and needs Linux. The program need not use package own.
package owntest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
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

// ManyLogs is a Program with several logs. Their names all begin with the one that it was given.
type ManyLogs interface {
	// FirstLog names the log that Run opens before any other.
	FirstLog() string
	// EntryLog names the log that gets the entries.
	EntryLog(ctx context.Context) (string, error)
}

// Formatted is a Program whose logs need more than a plain copy.
type Formatted interface {
	Format() own.Format
}

// Run runs all checks as parallel subtests. It calls newProgram for each process that it starts,
// and each stands for a new host: a Program must keep no files from an earlier one.
func Run(t *testing.T, newProgram func(client *btrlog.Client, log string) Program) {
	runChecks(t, checks, func(*testing.T) func(Host) Program {
		return func(h Host) Program { return newProgram(h.Client, h.Log) }
	})
}

type check struct {
	name string
	run  func(*world)
}

var checks = []check{
	{"a log of another kind", otherKind},
	{"stray writes", strayWrites},
	{"a hold", hold},
	{"an undecided tail", undecidedTail},
	{"two disks lost", diskLoss{}.run},
	{"two disks and the host lost", diskLoss{host: true}.run},
	{"two disks and a tail lost", diskLoss{tail: true}.run},
	{"two disks, a tail and the host lost", diskLoss{tail: true, host: true}.run},
	{"all nodes lost", allNodesLost},
	{"an older bucket", olderBucket},
	{"a copy to a new key ring", newKeyRing},
}

func runChecks(t *testing.T, chosen []check, setUp func(*testing.T) func(Host) Program) {
	for _, c := range chosen {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.run(newWorld(t, setUp))
		})
	}
}

func otherKind(w *world) {
	other := w.operator.As(btrlog.Mark{Kind: "owntest-other"})
	name := w.name
	if many, ok := feature[ManyLogs](w.newProgram(w.host(w.operator))); ok {
		name = many.FirstLog()
	}
	w.Create(other, name, btrlog.LogOptions{})
	writer := w.Writer(other, name)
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
	_, err := w.operator.OpenWriter(ctx, w.entryLog(), btrlog.WriterOptions{})
	if !errors.Is(err, btrlog.ErrWrongKind) {
		w.T.Fatalf("want btrlog.ErrWrongKind for a stray writer, got %v; does the program mark its log?", err)
	}
	limit := int64(1)
	_, err = w.operator.UpdateLog(ctx, w.entryLog(), btrlog.LogUpdate{RetainBytes: &limit})
	if !errors.Is(err, btrlog.ErrWrongKind) && !w.info().Mark.Trimmable {
		w.T.Errorf("want btrlog.ErrWrongKind for a retention limit, got %v", err)
	}
	err = w.operator.Trim(ctx, w.entryLog(), w.tail()+1)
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
	cluster.Must(w.T, w.operator.SetHold(cluster.Patient(w.T), w.entryLog(), h))
	w.add(3)
	w.checkpoint() // a hold must not make it fail
	first.crash()
	w.start()
	w.wantAll()

	cluster.Must(w.T, w.operator.ReleaseHold(cluster.Patient(w.T), w.entryLog(), h))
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
	log := w.entryLog()
	next := w.tail() + 1
	w.Stop("n2")
	w.Stop("n3")
	entry := w.newEntry()
	added := make(chan error, 1)
	go func() { added <- first.Add(cluster.Patient(w.T), entry) }()
	wait.For(w.T, "n1 to have the record", func() bool { return w.HoldsOf("n1", log, next) })
	first.crash()
	if <-added == nil {
		w.T.Fatal(violation.Errorf("the program has confirmed an entry that only one node has"))
	}
	w.Start("n2")
	w.start()
	w.start()
	w.add(3)
	w.wantAll()
	wait.For(w.T, "exactly one owner", func() bool { return len(w.owners()) == 1 })
}

// diskLoss is the loss of two of three disks, and of what its fields name. Either the owner or its
// standby survives, and has seen the records that are lost.
type diskLoss struct{ tail, host bool }

func (lost diskLoss) run(w *world) {
	first := w.start()
	w.add(3)
	w.checkpoint()
	w.add(2)
	log := w.entryLog()
	tail := w.tail()
	wait.For(w.T, "n1 to have all records", func() bool { return w.HoldsOf("n1", log, tail) })
	safe := len(w.confirmed)
	if lost.host {
		w.start()
	}
	w.NodeStore.ArchiveDown.Store(true)
	if lost.tail {
		w.Stop("n1")
		w.add(3)
	}
	w.LoseDisks("n2", "n3")
	if lost.host {
		first.crash()
	}
	if lost.tail {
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
	w.LoseDisks(cluster.Three...)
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
	older := w.CopyBucket()
	w.start()
	w.add(3)
	w.checkpoint()
	w.crashAll()
	w.LoseDisks(cluster.Three...)
	w.RestoreBucket(older)
	w.acceptLoss(cluster.Three...)
	w.start()
	w.wantPrefix(safe)
	w.wantWritesToLast()
}

// newKeyRing does what the recipe for a leaked key does, with each log.
func newKeyRing(w *world) {
	w.newKeys()
	p := w.start()
	w.add(3)
	w.checkpoint()
	w.add(2)
	w.crashAll()
	options := own.CopyOptions{Fence: true}
	if f, ok := feature[Formatted](p.Program); ok {
		options.Formats = []own.Format{f.Format()}
	}
	from, oldName, oldKeys := w.newClient(), w.name, w.keyFile
	w.newKeys()
	w.name = "copied"
	to := w.newClient()
	ctx := cluster.Patient(w.T)
	for log, err := range from.Logs(ctx, oldName) {
		cluster.Must(w.T, err)
		name := w.name + strings.TrimPrefix(log.Name, oldName)
		if cluster.ByRunbooks() {
			w.ReplaceKeysByRunbook(log.Name, oldKeys, name, w.keyFile)
			continue
		}
		source, err := own.Copy(ctx, from, log.Name, to, name, options)
		cluster.Must(w.T, err)
		_, err = own.DeleteLog(ctx, from, source.Info, btrlog.Terms{Unchanged: true}, options.Formats...)
		cluster.Must(w.T, err)
	}
	w.start()
	w.wantAll()
	w.wantWritesToLast()
}
