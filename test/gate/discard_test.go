package gate

import (
	"errors"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func (v *victim) isDiscarded(t *testing.T, client *btrlog.Client) bool {
	t.Helper()
	now, err := client.Info(t.Context(), v.info.Name)
	cluster.Must(t, err)
	return len(now.Lost) > 0
}

func TestADiscardThatAnAppendHasOvertakenLeavesTheWriterRunning(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	var appended error
	write := func(v *victim) { appended = v.commit(t) }
	s.atEachMoment(&call{run: discardSecondHalf}, write, func(v *victim, moment int, err error) {
		if appended != nil {
			if err != nil || !v.isDiscarded(t, s.bystander) {
				t.Fatalf("at moment %d, the writer ends with %v, and the discard with %v", moment, appended, err)
			}
			return
		}
		if !errors.Is(err, btrlog.ErrInvalid) {
			t.Fatalf("after a commit at moment %d, the discard ends with %v", moment, err)
		}
		v.wantWhole(t, s.Cluster, s.bystander)
		cluster.Must(t, v.commit(t))
	})
}

func TestAKilledDiscardEndsTheWriterOnlyIfItHasHappened(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	for moment, killed := 1, true; killed; moment++ {
		v := s.newVictim()
		wire := &cluster.Tripwire{Store: s.Store}
		actor := s.Client(through(wire))
		wire.Arm(moment, wire.Cut)
		_ = actor.Discard(cluster.Patient(t), v.info.Name, v.info.ID, farEnd) // the log shows what it has done
		killed = wire.Disarm()

		discarded := v.isDiscarded(t, s.bystander)
		err := v.commit(t)
		if discarded != errors.Is(err, btrlog.ErrFenced) || !discarded && err != nil {
			t.Fatalf("at moment %d, discarded is %t, and the writer's commit ends with %v", moment, discarded, err)
		}
		if !discarded {
			v.wantWhole(t, s.Cluster, s.bystander)
		}
	}
}

// The writer has seen the discard's last maintenance, and its request for the next epoch arrives
// only after the loss is on record (H24).
func TestADisplacedWriterDoesNotOutliveADiscard(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	asks := make(chan struct{})
	recorded := make(chan struct{})
	ask := sync.OnceFunc(func() { close(asks) })
	record := sync.OnceFunc(func() { close(recorded) })
	defer record()
	reopens := meta.ForReopen.Nonce("")
	v := newVictim(t, s.Cluster, s.Client(through(&slowWrites{Store: s.Store, of: reopens, before: func(int) {
		ask()
		<-recorded
	}})), "log")

	committed := make(chan error, 1)
	store := &slowWrites{Store: s.Store, of: lossKey}
	store.before = func(int) {
		go func() { committed <- v.commit(t) }()
		<-asks
	}
	store.after = func() {
		record()
		err := <-committed
		if !errors.Is(err, btrlog.ErrFenced) {
			t.Errorf("a commit into the lost range ends with %v", err)
		}
	}
	withNext := btrlog.LostRange{From: half + 1, To: records + 1}
	cluster.Must(t, s.Client(through(store)).Discard(cluster.Patient(t), "log", v.info.ID, withNext))
}

// The second open of this discard goes on without a dead node.
func TestAHoldStopsADiscardThatRescuesItsLog(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	for _, name := range []string{"a1", "a2", "b1", "b2"} {
		c.Zones[name] = name[:1]
		c.Start(name)
	}
	ctx := cluster.Patient(t)
	owner := c.Client()
	log := c.Create(owner, "log", btrlog.LogOptions{Survive: btrlog.SurviveZoneAndNodeCheap})
	w := c.Writer(owner, "log")
	cluster.Fill(t, w, records)
	cluster.Must(t, w.Close(ctx))

	hold := &slowWrites{Store: c.Store, of: lossKey, before: func(attempt int) {
		if attempt == 1 {
			cluster.Must(t, owner.SetHold(ctx, "log", btrlog.Hold{Name: "reader", From: 1}))
		}
	}}
	stop := &slowWrites{Store: hold, of: `"open_nonce"`, before: func(write int) {
		if write == 3 { // the first open has raised its epoch and installed it
			c.Stop("b2")
		}
	}}
	err := c.Client(through(stop)).Discard(ctx, "log", log.ID, secondHalf)
	if !errors.Is(err, btrlog.ErrHeld) {
		t.Fatalf("the discard ends with %v", err)
	}
}
