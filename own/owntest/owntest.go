// Package owntest checks that a program which owns a log survives mistakes and disasters. It runs
// on the cluster of package btrlogtest, and so needs Linux. The program need not use package own.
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

// ManyLogs is a Program with several logs. Their names all begin with the one that it was given. A
// program with a set, or with other declared parts, need not implement it.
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
	run  func(*fixture)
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
			c.run(newFixture(t, setUp))
		})
	}
}

func otherKind(f *fixture) {
	other := f.operator.As(btrlog.Mark{Kind: "owntest-other"})
	name := f.name
	if many, ok := feature[ManyLogs](f.newProgram(f.host(f.operator))); ok {
		name = many.FirstLog()
	}
	f.Create(other, name, btrlog.LogOptions{})
	writer := f.Writer(other, name)
	p := f.start()
	select {
	case <-p.ended:
	case <-time.After(wait.Patience):
		f.T.Fatal("the program accepts an empty log of another kind")
	}
	if !errors.Is(p.err, btrlog.ErrWrongKind) {
		f.T.Errorf("want btrlog.ErrWrongKind from Run, got %v", p.err)
	}
	cluster.Fill(f.T, writer, 1) // it fails if the writer is fenced
}

// strayWrites accepts a trim that the program's mark allows, but then nothing may be missing.
func strayWrites(f *fixture) {
	first := f.start()
	f.add(5)
	ctx := cluster.Patient(f.T)
	_, err := f.operator.OpenWriter(ctx, f.entryLog(), btrlog.WriterOptions{})
	if !errors.Is(err, btrlog.ErrWrongKind) {
		f.T.Fatalf("want btrlog.ErrWrongKind for a stray writer, got %v; does the program mark its log?", err)
	}
	limit := int64(1)
	_, err = f.operator.UpdateLog(ctx, f.entryLog(), btrlog.LogUpdate{RetainBytes: &limit})
	if !errors.Is(err, btrlog.ErrWrongKind) && !f.info().Mark.Trimmable {
		f.T.Errorf("want btrlog.ErrWrongKind for a retention limit, got %v", err)
	}
	err = f.operator.Trim(ctx, f.entryLog(), f.tail()+1)
	if err != nil && !errors.Is(err, btrlog.ErrWrongKind) && !errors.Is(err, btrlog.ErrHeld) {
		f.T.Errorf("a stray trim: %v", err)
	}
	f.add(1)
	first.crash()
	f.start()
	f.wantAll()
}

func hold(f *fixture) {
	first := f.start()
	f.add(3)
	h := btrlog.Hold{Name: "reader", From: f.tail()}
	cluster.Must(f.T, f.operator.SetHold(cluster.Patient(f.T), f.entryLog(), h))
	f.add(3)
	f.checkpoint() // a hold must not make it fail
	first.crash()
	f.start()
	f.wantAll()

	cluster.Must(f.T, f.operator.ReleaseHold(cluster.Patient(f.T), f.entryLog(), h))
	f.add(1)
	f.checkpoint()
	if begins := f.info().TrimBefore; begins <= h.From {
		f.T.Errorf("the hold at LSN %d has ended, but after a checkpoint the log begins at %d", h.From, begins)
	}
}

// undecidedTail leaves a record on n1 alone, and keeps n3 down. Two standbys then race for the log.
func undecidedTail(f *fixture) {
	first := f.start()
	f.add(3)
	tails := f.tails()
	f.StopNode("n2")
	f.StopNode("n3")
	entry := f.newEntry()
	added := make(chan error, 1)
	go func() { added <- first.Add(cluster.Patient(f.T), entry) }()
	wait.For(f.T, "n1 to have the record", func() bool {
		for log, tail := range tails {
			if f.HoldsOf("n1", log, tail+1) {
				return true
			}
		}
		return false
	})
	first.crash()
	if <-added == nil {
		f.T.Fatal(violation.Errorf("the program has confirmed an entry that only one node has"))
	}
	f.StartNode("n2")
	f.start()
	f.start()
	f.add(3)
	f.wantAll()
	wait.For(f.T, "exactly one owner", func() bool { return len(f.owners()) == 1 })
}

// diskLoss is the loss of two of three disks, and of what its fields name. Either the owner or its
// standby survives, and has seen the records that are lost.
type diskLoss struct{ tail, host bool }

func (lost diskLoss) run(f *fixture) {
	first := f.start()
	f.add(3)
	f.checkpoint()
	f.add(2)
	for log, tail := range f.tails() {
		wait.For(f.T, "n1 to have all records", func() bool { return f.HoldsOf("n1", log, tail) })
	}
	safe := len(f.confirmed)
	if lost.host {
		f.start()
	}
	f.NodeStore.ArchiveDown.Store(true)
	if lost.tail {
		f.StopNode("n1")
		f.add(3)
	}
	f.LoseDisks("n2", "n3")
	if lost.host {
		first.crash()
	}
	if lost.tail {
		f.StartNode("n1")
	}
	f.acceptLoss("n2", "n3")
	f.wantPrefix(safe)
	f.wantWritesToLast()
}

func allNodesLost(f *fixture) {
	f.start()
	f.add(3)
	f.checkpoint()
	f.add(2)
	f.archive()
	safe := len(f.confirmed)
	f.start()
	f.NodeStore.ArchiveDown.Store(true)
	f.add(2)
	f.crashAll()
	f.LoseDisks(cluster.Three...)
	f.acceptLoss(cluster.Three...)
	f.start()
	f.wantPrefix(safe)
	f.wantWritesToLast()
}

func olderBucket(f *fixture) {
	f.start()
	f.add(3)
	f.archive()
	safe := len(f.confirmed)
	older := f.CopyBucket()
	f.start()
	f.add(3)
	f.checkpoint()
	f.crashAll()
	f.LoseDisks(cluster.Three...)
	f.RestoreBucket(older)
	f.acceptLoss(cluster.Three...)
	f.start()
	f.wantPrefix(safe)
	f.wantWritesToLast()
}

// newKeyRing does what the recipe for a leaked key does, with each whole.
func newKeyRing(f *fixture) {
	f.newKeys()
	p := f.start()
	f.add(3)
	f.checkpoint()
	f.add(2)
	f.crashAll()
	options := own.CopyOptions{Fence: true}
	if formatted, ok := feature[Formatted](p.Program); ok {
		options.Formats = []own.Format{formatted.Format()}
	}
	from, oldName, oldKeys := f.newClient(), f.name, f.keyFile
	f.newKeys()
	f.name = "copied"
	to := f.newClient()
	ctx := cluster.Patient(f.T)
	var wholes []btrlog.LogInfo
	for log, err := range from.Logs(ctx, oldName) {
		cluster.Must(f.T, err)
		b, err := from.Belongings(ctx, log)
		cluster.Must(f.T, err)
		if b.Logs[0].ID == log.ID { // its parts go with it
			wholes = append(wholes, log)
		}
	}
	for _, log := range wholes {
		name := f.name + strings.TrimPrefix(log.Name, oldName)
		if cluster.ByRunbooks() {
			f.ReplaceKeysByRunbook(log.Name, oldKeys, name, f.keyFile)
			continue
		}
		source, err := own.Copy(ctx, from, log.Name, to, name, options)
		cluster.Must(f.T, err)
		_, err = own.DeleteWhole(ctx, from, append([]btrlog.LogInfo{source.Info}, source.Parts...),
			btrlog.Terms{Unchanged: true}, options.Formats...)
		cluster.Must(f.T, err)
	}
	f.start()
	f.wantAll()
	f.wantWritesToLast()
}
