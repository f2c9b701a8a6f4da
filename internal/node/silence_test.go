package node

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A shard keeps no entry for a log that is deleted or forgotten, even if the writer goes on.
func TestHearingDropsDeletedLogs(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	c, th, late := dial(t, n), n.threads[0], newWriter(1)
	c.begin(late)
	c.begin(newWriter(2))
	c.call(newWriter(3).open(1))
	c.begin(newWriter(4))
	c.ack(&protocol.Drop{Log: 1, Epoch: 1, Incarnation: c.inc}, protocol.StatusOK)
	c.call(to(c.inc, late.append(1, 10)))
	th.notify(logDeleted{log: 2})
	th.notify(logForgettable{log: 3, promised: 1})
	eventually(t, "log 3 to be forgotten", func() bool { return len(n.Status().Detail[0].Logs) == 3 })
	stopNode(t, n)
	q := &silenceQuery{log: 1, epoch: 2, answer: make(chan wire.Silence, 1)}
	th.answerSilence(q)
	if s := <-q.answer; !s.Deleted || s.For != 0 {
		t.Errorf("the answer for a deleted log is %+v", s)
	}
	if logs := th.hearing.logs; len(logs) != 1 || logs[4] == nil {
		t.Fatalf("entries %v, want only log 4", logs)
	}
}

// Queries for invented logs take bounded memory, and make no writer or opener look silent.
func TestHearingOfInventedLogs(t *testing.T) {
	const living, opening = 1, 2
	n := startNode(t, testConfig(t, "a", newStore()))
	w := newWriter(living)
	dial(t, n).begin(w)
	stopNode(t, n)
	th := n.threads[0] // nobody else uses it any more
	silence := func(log protocol.LogID, epoch protocol.Epoch) time.Duration {
		q := &silenceQuery{log: log, epoch: epoch, answer: make(chan wire.Silence, 1)}
		th.answerSilence(q)
		return (<-q.answer).For
	}
	th.hearing.clock = time.Hour
	th.hear(w.open(1))
	silence(opening, 1)
	th.hearing.clock += time.Second
	if d := silence(opening, 1); d != time.Second {
		t.Errorf("an opener that was announced a second ago is silent for %v", d)
	}
	for id := range protocol.LogID(3 * spareHeard) {
		silence(100+id, 1)
		if got := len(th.hearing.logs); got > spareHeard+1 {
			t.Fatalf("%d entries for one log", got)
		}
	}
	if d := silence(living, 1); d != time.Second {
		t.Errorf("a writer that was heard a second ago is silent for %v", d)
	}
	if d := silence(opening, 0); d > time.Second {
		t.Errorf("an opener whose entry was dropped is silent for %v", d)
	}
}
