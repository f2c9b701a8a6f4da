package gate

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// The first fence of a deletion lets the writer take its log back.
func TestABusyWriterDoesNotKeepItsLogFromDeletion(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	for _, c := range calls {
		if c.name != "Delete" && c.name != "DeleteUnchanged" {
			continue
		}
		write := func(v *victim) { _ = v.commit(t) } // it fails once the tombstone is written
		s.atEachMoment(&c, write, func(v *victim, moment int, err error) {
			if err != nil || v.damage(t, s.bystander) != "it is deleted" || v.commit(t) == nil {
				t.Fatalf("%s, with a commit at moment %d: %v; the log or its writer lives", c.name, moment, err)
			}
		})
	}
}

// tombstoneKey and lossKey first appear in the write that makes a deletion or a discard final.
const tombstoneKey, lossKey = `"deleted"`, `"lost"`

// slowWrites is a store that lets a test act around each write that contains a text.
type slowWrites struct {
	objstore.Store
	of       string
	attempts int
	before   func(attempt int)
	after    func() // may be nil
}

func (*slowWrites) Close() error { return nil }

func (s *slowWrites) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if bytes.Contains(body, []byte(s.of)) {
		s.attempts++
		s.before(s.attempts)
		if s.after != nil {
			defer s.after()
		}
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

// fencingCalls are those that fence gently. Each has the text of its final write as its name.
var fencingCalls = []call{
	{name: tombstoneKey, run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
		return c.Delete(ctx, log.Name)
	}},
	{name: lossKey, run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
		return c.Discard(ctx, log.Name, log.ID, farEnd)
	}},
}

// runAgainstWriter runs a call on a log whose writer takes it back before each final write, until
// it cannot. A hold comes before the final write of the attempt holdAt.
func runAgainstWriter(t *testing.T, c *call, holdAt int) (v *victim, refusal error) {
	s := newScene(t)
	// The writer's last watermark could make it take its log back earlier, and so cost an attempt.
	var writersTurn sync.Mutex
	writersTurn.Lock()
	defer writersTurn.Unlock()
	waiting := &slowWrites{Store: s.Store, of: meta.ForReopen.Nonce(""), before: func(int) { writersTurn.Lock() },
		after: writersTurn.Unlock}
	v = newVictim(t, s.Cluster, s.Client(through(waiting)), "log")

	store := &slowWrites{Store: s.Store, of: c.name, before: func(attempt int) {
		if attempt == holdAt {
			cluster.Must(t, s.bystander.SetHold(t.Context(), v.info.Name, btrlog.Hold{Name: "reader", From: 1}))
			return
		}
		writersTurn.Unlock()
		defer writersTurn.Lock()
		_ = v.commit(t) // it fails after the last fence
	}}
	refusal = c.run(cluster.Patient(t), s.Client(through(store)), v.info)
	if refusal != nil {
		v.wantWhole(t, s.Cluster, s.bystander)
	}
	return v, refusal
}

func TestALateHoldLeavesABusyWriterRunning(t *testing.T) {
	t.Parallel()
	for _, c := range fencingCalls {
		for _, holdAt := range []int{2, 8} {
			v, err := runAgainstWriter(t, &c, holdAt)
			if !errors.Is(err, btrlog.ErrHeld) {
				t.Fatalf("with a hold before write %d of %s, the call ends with %v", holdAt, c.name, err)
			}
			cluster.Must(t, v.commit(t))
		}
	}
}

func TestAWriterThatAlwaysTakesItsLogBackIsEnded(t *testing.T) {
	t.Parallel()
	for _, c := range fencingCalls {
		v, err := runAgainstWriter(t, &c, 0)
		if err != nil || v.commit(t) == nil {
			t.Fatalf("the call that writes %s ends with %v, or the writer lives", c.name, err)
		}

		_, err = runAgainstWriter(t, &c, 9)
		if !errors.Is(err, btrlog.ErrHeld) || !strings.Contains(err.Error(), "its writer is fenced") {
			t.Fatalf("a refusal of %s after the last fence is %v", c.name, err)
		}
	}
}
