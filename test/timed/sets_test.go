package timed_test

import (
	"errors"
	"flag"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

var setStride = flag.Int("set-stride", 5, "the distance between two moments at which a set's host is struck")

// commitBehindAHole leaves what an owner leaves that dies with one record lost and the next
// committed. The record's first byte is that of docs/format/SETS.md.
func commitBehindAHole(t *testing.T, client *btrlog.Client, dead *setOwner, member string) {
	t.Helper()
	ctx := cluster.Patient(t)
	w, err := client.As(setMark).OpenWriter(ctx, member, btrlog.WriterOptions{Generation: dead.Generation()})
	cluster.Must(t, err)
	_, err = w.AppendAt(ctx, dead.Last()+2, []byte("\x0199"))
	cluster.Must(t, errors.Join(err, w.Close(ctx)))
}

func TestSetLeavesOutRecordsBehindAMissingPosition(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		first := forceSet(t, c.Client(), "db").add(1, 2, 3, 4)
		await := standByForSet(t, c.Client(), "db")
		commitBehindAHole(t, c.Client(), first, "db.1")

		// The standby follows through this takeover, and makes the next one.
		second := forceSet(t, c.Client(), "db", 1, 2, 3, 4)
		if second.Last() <= first.Last()+2 || second.Generation() <= first.Generation() {
			t.Errorf("the second owner is at position %d in generation %d, after %d in %d",
				second.Last(), second.Generation(), first.Last(), first.Generation())
		}
		second.add(7, 10, 5).close()
		commitBehindAHole(t, c.Client(), second, "db.0")
		third := await(1, 2, 3, 4, 7, 10, 5).add(6)
		if third.state.resets != 1 {
			t.Errorf("the standby has reset its state %d times, want once", third.state.resets)
		}
		forceSet(t, c.Client(), "db", 1, 2, 3, 4, 7, 10, 5, 6)
	})
}

func TestSetEndsWithAnyOfItsLogs(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		ctx := cluster.Patient(t)
		for _, log := range []string{"db", "db.2", "db.checkpoints"} {
			owner := forceSet(t, c.Client(), "db")
			_, err := c.Client().OpenWriter(ctx, log, btrlog.WriterOptions{NoAppends: true})
			cluster.Must(t, err)
			select {
			case <-owner.Done():
			case <-ctx.Done():
				t.Fatalf("the idle set outlives the fence of %s", log)
			}
			if _, err := owner.Append(ctx, 0, []byte("1")); !errors.Is(err, btrlog.ErrFenced) {
				t.Errorf("after the fence of %s, an append returns %v", log, err)
			}
		}
	})
}

func TestSetOutlivesMistakenCalls(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		ctx := cluster.Patient(t)
		owner := forceSet(t, c.Client(), "db").add(1)
		_, err := owner.Append(ctx, 0, make([]byte, btrlog.MaxRecordBytes))
		wantError(t, err, btrlog.ErrTooLarge, "")
		_, err = owner.Append(ctx, threeMembers, nil)
		wantError(t, err, btrlog.ErrInvalid, "members 0 to 2")
		wantError(t, owner.Sync(ctx, owner.Last()+1), btrlog.ErrInvalid, "not given out")
		wantError(t, owner.Checkpoint(ctx, 0, nil), btrlog.ErrInvalid, "before this takeover")
		err = owner.Checkpoint(ctx, owner.Last(), make([]byte, btrlog.MaxRecordBytes))
		wantError(t, err, btrlog.ErrTooLarge, "as objects")
		owner.add(2)
		forceSet(t, c.Client(), "db", 1, 2)
	})
}

func TestSetRefusalsFenceNobody(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		client := c.Client()
		owner := forceSet(t, client, "db").add(1)
		refused := func(name string, members int, kind error, text string) {
			t.Helper()
			cfg := setConfig(t, name, members, new(numbers))
			cfg.Config.Force = true
			_, err := own.AcquireSet(cluster.Patient(t), client, cfg)
			wantError(t, err, kind, text)
			owner.add(2)
		}
		refused("db", 2, btrlog.ErrInvalid, "has 3 members")
		refused("db", 4, btrlog.ErrInvalid, "has 3 members")
		for _, log := range []string{"db", "db.0", "db.checkpoints"} {
			_, err := client.As(setMark).OpenWriter(cluster.Patient(t), log, btrlog.WriterOptions{})
			wantError(t, err, btrlog.ErrInvalid, "no generation")
		}
		_, err := own.AcquireSet(cluster.Patient(t), client, setConfig(t, "db", threeMembers, new(numbers)))
		wantError(t, err, btrlog.ErrWriterActive, "")

		_, err = owner.Append(cluster.Patient(t), 1, []byte("?"))
		cluster.Must(t, err)
		owner.add(3)
		refused("db", threeMembers, strconv.ErrSyntax, "of log db.1")

		for i, suffix := range []string{".1", ".checkpoints"} {
			name := fmt.Sprint("broken", i)
			forceSet(t, client, name).add(1).close()
			cluster.Must(t, client.Delete(cluster.Patient(t), name+suffix))
			refused(name, threeMembers, btrlog.ErrNotFound, "lacks a log")
			cluster.Must(t, client.Delete(cluster.Patient(t), name))
			refused(name, threeMembers, btrlog.ErrNotFound, "lacks a log")
			c.Create(client.As(setMark), name+suffix, btrlog.LogOptions{Positions: true})
			refused(name, threeMembers, btrlog.ErrReplaced, name+suffix)
		}

		trimmed := forceSet(t, client, "trimmed").add(1, 2)
		cluster.Must(t, client.As(setMark).TrimPosition(cluster.Patient(t), "trimmed.1", trimmed.Last()))
		refused("trimmed", threeMembers, btrlog.ErrTrimmed, "checkpoint ends at 0")
	})
}

// A host is paused at one of its requests, while another replaces it. In the second round,
// the control log also goes back to its first state.
func TestReplacedOwnerOfASetNeverFencesItsSuccessor(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		client := c.Client()
		for _, newControl := range []bool{false, true} {
			for moment, tripped := 1, true; tripped; moment += *setStride {
				name := fmt.Sprint("db-", newControl, "-", moment)
				forceSet(t, client, name).add(1).close()

				// The moments are counted from the last check, before which nothing is written.
				wire := &cluster.Tripwire{Store: c.Store}
				paused, resume := make(chan struct{}), make(chan struct{})
				cfg := setConfig(t, name, threeMembers, new(numbers))
				cfg.Config.Permit = func() error {
					wire.Arm(moment, func() {
						close(paused)
						<-resume
					})
					return nil
				}
				slow, ctx := c.Client(through(wire)), cluster.Patient(t)
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					_, _ = own.AcquireSet(ctx, slow, cfg) // it may win or lose
				}()
				select {
				case <-paused:
				case <-ended:
					tripped = wire.Disarm()
				}

				if newControl {
					cluster.Must(t, client.Delete(ctx, name))
				}
				successor := forceSet(t, client, name, 1).add(2)
				close(resume)
				<-ended
				successor.add(3, 4, 5).close() // that fails if any of its logs is fenced
				cluster.Must(t, slow.Close())
			}
		}
	})
}

func TestSetOpensAfterACrashInACheckpoint(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		client := c.Client()
		for moment, tripped := 1, true; tripped; moment += *setStride {
			name := fmt.Sprint("db", moment)
			wire := &cluster.Tripwire{Store: c.Store}
			doomed := c.Client(through(wire))
			first := forceSet(t, doomed, name).add(1, 2, 3)
			cluster.Must(t, first.checkpoint())
			first.add(4, 5, 6)
			wire.Arm(moment, wire.Cut)
			err := first.checkpoint()
			tripped = wire.Disarm()
			if !tripped {
				cluster.Must(t, err)
			}
			first.add(7)
			cluster.Must(t, doomed.Close())

			second := forceSet(t, client, name, 1, 2, 3, 4, 5, 6, 7)
			cluster.Must(t, second.checkpoint())
			for member := range threeMembers {
				if info := logInfo(t, client, fmt.Sprint(name, ".", member)); info.TrimmedPosition != second.Last() {
					t.Errorf("%s is trimmed through %d, want %d", info.Name, info.TrimmedPosition, second.Last())
				}
			}
			second.add(8).close()
			forceSet(t, client, name, 1, 2, 3, 4, 5, 6, 7, 8).close()
		}
	})
}

func TestCheckpointOfASetStopsAtHolds(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		client := c.Client()
		owner := forceSet(t, client, "db").add(1, 2, 4, 7)
		for _, log := range []string{"db.1", "db.checkpoints"} {
			cluster.Must(t, client.SetHold(cluster.Patient(t), log, btrlog.Hold{Name: "audit", From: 2}))
		}
		cluster.Must(t, owner.checkpoint())
		cluster.Must(t, owner.add(5).checkpoint())
		for log, want := range map[string]btrlog.LSN{"db.1": 2, "db.2": 4, "db.checkpoints": 2} {
			if got := logInfo(t, client, log).TrimBefore; got != want {
				t.Errorf("%s begins at LSN %d, want %d", log, got, want)
			}
		}
		owner.add(10)
		forceSet(t, client, "db", 1, 2, 4, 7, 5, 10)
	})
}

func TestSetOpensAfterItsControlLogWasRestored(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		ctx := cluster.Patient(t)
		forceSet(t, c.Client(), "db").add(1).close()
		const control = "logs/db.json"
		older, _, err := objstore.ReadAll(ctx, c.Store, control, objstore.MaxBodyBytes)
		cluster.Must(t, err)
		for range 5 {
			forceSet(t, c.Client(), "db", 1).close()
		}
		last := forceSet(t, c.Client(), "db", 1).add(2)
		cluster.Must(t, last.checkpoint())
		last.add(3).close()
		before := logInfo(t, c.Client(), "db").Epoch

		c.ArchiveAll()
		c.LoseDisks(cluster.Three...)
		_, err = c.Store.Put(ctx, control, older, nil, objstore.Always())
		cluster.Must(t, err)
		claims := own.PlainObjects(c.Client(), logInfo(t, c.Client(), "db.checkpoints").ID, "own-set")
		cluster.Must(t, claims.Put(ctx, "generation", []byte("1")))
		c.AcceptLoss(cluster.Three...)

		next := forceSet(t, c.Client(), "db", 1, 2, 3).add(4)
		if epoch := logInfo(t, c.Client(), "db").Epoch; epoch >= before || next.Generation() <= last.Generation() {
			t.Errorf("want a lower epoch than %d and a higher generation than %d, got %d and %d",
				before, last.Generation(), epoch, next.Generation())
		}
		forceSet(t, c.Client(), "db", 1, 2, 3, 4)
	})
}

// The standby has applied the records that one member then loses, and those behind them.
func TestSetKeepsAPrefixAfterALoss(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		client := c.Client()
		first := forceSet(t, client, "db").add(1, 2, 3, 4, 5, 6)
		await := standByForSet(t, c.Client(), "db")
		<-time.After(3 * time.Second)
		four := btrlog.LostRange{From: 3, To: 3}
		member := logInfo(t, client, "db.1")
		cluster.Must(t, client.As(setMark).DiscardLog(cluster.Patient(t), member, four, btrlog.Terms{}))

		second := await(1, 2, 3).add(7, 8)
		if second.Last() <= first.Last() {
			t.Errorf("position %d was given out twice", second.Last())
		}
		forceSet(t, client, "db", 1, 2, 3, 7, 8)
	})
}

func TestSetFollowsASwitchAndAPromotion(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		east, west := eastAndWest(t)
		first := forceSet(t, east.direct, "db").add(1, 2)
		cluster.Must(t, first.checkpoint())
		first.add(3).close()
		east.copyTo(west)

		await := standByForSet(t, listing(east, west), "db")
		lost := await(1, 2, 3).add(4, 5)
		east.die()
		west.promote()
		promoted := await(1, 2, 3).add(6)
		if promoted.Last() <= lost.Last() || promoted.Generation() <= first.Generation() {
			t.Errorf("the promoted set is at position %d in generation %d", promoted.Last(), promoted.Generation())
		}
		cluster.Must(t, promoted.checkpoint())
		promoted.add(7)
		forceSet(t, west.direct, "db", 1, 2, 3, 6, 7)
	})
}
