package node

import (
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A shard remembers when it last heard from each log's writer, so that a standby can tell whether
// to take over. This state is only advice. It is kept in memory, and the protocol never reads it.
// The promise in an answer is more than advice, because Writer.Confirm counts it.

const (
	// longestTurn is the most time that one turn can add to a writer's measured silence. A healthy
	// thread runs a turn at least once per tickEvery. A longer gap between turns means that the
	// node itself was stalled and could not have heard any writer.
	longestTurn = 2 * tickEvery
	// maxSilenceQueries bounds the queries that wait for one shard.
	maxSilenceQueries = 4096
	// spareHeard bounds the entries for logs that the shard does not know.
	spareHeard = 4096
	// silenceTimeout bounds a query's wait for its shard.
	silenceTimeout = 2 * time.Second
)

// hearing tracks the writers of one shard. The shard's thread owns all fields except queries.
type hearing struct {
	clock    time.Duration // how long the shard has been listening, without its stalls
	lastTurn protocol.Time
	logs     map[protocol.LogID]*heard
	queries  atomic.Int32

	// recent is a ring of the logs that got an entry last, and oldest is its next slot. An entry
	// outlives its slot only if the shard knows the log.
	recent [spareHeard]protocol.LogID
	oldest int
	// dropped is the latest activity among the dropped entries of unknown logs. It stands in for
	// them, so that dropping an entry can shorten a silence but never lengthen it.
	dropped time.Duration
}

// heard is the last activity on one log.
type heard struct {
	at     time.Duration  // by hearing.clock; zero is the start of the node
	epoch  protocol.Epoch // the promised epoch, whose messages count
	newest protocol.Epoch // the highest epoch that was promised or named in a query
	first  protocol.LSN   // of the latest append
	noted  uint64         // journal.reads at the log's latest entry
}

// advance moves the clock at the start of a turn.
func (h *hearing) advance(now protocol.Time) {
	if h.lastTurn != 0 {
		h.clock += min(time.Duration(now-h.lastTurn), longestTurn)
	}
	h.lastTurn = now
}

// activeEpoch returns the sender's epoch if m shows that a writer or an opener is at work.
// Otherwise it returns zero.
func activeEpoch(m protocol.Request) protocol.Epoch {
	const _ = protocol.KindDrop + 1 - protocol.KindEnd // a new Kind must be considered here
	switch m := m.(type) {
	case *protocol.Append:
		return m.Epoch
	case *protocol.Watermark:
		// Only an empty watermark message counts as a heartbeat. The other watermarks are sent by
		// timers, which keep running even if the application hangs.
		if m.CLSN == 0 && m.Sealed == 0 && m.End == 0 {
			return m.Epoch
		}
	case *protocol.Open:
		return m.Epoch
	case *protocol.Fetch:
		return m.Epoch
	case *protocol.Activate:
		return m.Epoch
	}
	return 0
}

// hear notes a request that carries the promised epoch, even if the request was refused. For an
// append, this costs one map lookup.
func (t *thread) hear(m protocol.Request) {
	epoch := activeEpoch(m)
	if epoch == 0 {
		if m.MessageKind() == protocol.KindDrop {
			t.dropHeard(m.LogID())
		}
		return
	}
	log := m.LogID()
	if h := t.hearing.logs[log]; h != nil && h.epoch == epoch {
		t.node.journal.note(t.core, h, m)
		if a, ok := m.(*protocol.Append); ok {
			// If a writer keeps repeating an append that is already stored, the replies are not
			// reaching it. Such a writer cannot commit, so it does not count as active.
			if a.First == h.first && t.core.Machine().Stores(a) {
				return
			}
			h.first = a.First
		}
		h.at = t.hearing.clock
	} else if promised, deleted := t.core.Machine().Promised(log); promised == epoch && !deleted {
		h = t.heardOf(log)
		*h = heard{at: t.hearing.clock, epoch: epoch, newest: epoch}
		t.node.journal.note(t.core, h, m)
	}
}

// heardOf returns a log's entry, and creates it if necessary.
func (t *thread) heardOf(log protocol.LogID) *heard {
	h := &t.hearing
	if h.logs[log] == nil {
		t.dropHeard(h.recent[h.oldest])
		h.recent[h.oldest], h.oldest = log, (h.oldest+1)%len(h.recent)
		h.logs[log] = new(heard)
	}
	return h.logs[log]
}

// dropHeard drops a log's entry if the log is deleted or the shard does not know it.
func (t *thread) dropHeard(log protocol.LogID) {
	h := t.hearing.logs[log]
	promised, deleted := t.core.Machine().Promised(log)
	if h == nil || promised != 0 && !deleted {
		return
	}
	if !deleted {
		t.hearing.dropped = max(t.hearing.dropped, h.at)
	}
	delete(t.hearing.logs, log)
}

// silenceQuery asks a shard about the writer of a log.
type silenceQuery struct {
	log   protocol.LogID
	epoch protocol.Epoch // from the log's metadata
	by    *caller
	// answer is buffered, so the shard never waits for the reader. It is closed to refuse the
	// query.
	answer chan wire.Silence
}

func (q *silenceQuery) about() protocol.LogID { return q.log }

func (q *silenceQuery) apply(t *thread, _ protocol.Time) { t.answerSilence(q) }

func (t *thread) answerSilence(q *silenceQuery) {
	t.hearing.queries.Add(-1)
	if name, known := t.core.Machine().Name(q.log); known && q.by != nil && !q.by.identity.Covers(name) {
		close(q.answer)
		return
	}
	promised, deleted := t.core.Machine().Promised(q.log)
	// Only activity creates an entry, so a caller that can only read displaces no other entry.
	h := t.hearing.logs[q.log]
	switch {
	case deleted:
		h = &heard{at: t.hearing.clock} // no silence, so the client reads the metadata again
	case h == nil && promised == 0:
		h = &heard{at: t.hearing.dropped}
	case h == nil:
		h = new(heard)
	}
	h.epoch = promised // the repair of a damaged log can raise the promise without a message
	// A caller that cannot open the log must not be able to keep a standby waiting.
	if !deleted && q.epoch > max(promised, h.newest) && (q.by == nil || q.by.identity.Has(auth.Append)) {
		// An opener has acquired this epoch but has not reached this node yet. That counts as
		// activity only once, because the opener may have died.
		h = t.heardOf(q.log)
		h.at, h.epoch, h.newest = t.hearing.clock, promised, q.epoch
	}
	q.answer <- wire.Silence{
		Incarnation: t.core.Incarnation(),
		Promised:    t.core.Machine().Vouches(q.log),
		Deleted:     deleted,
		For:         t.hearing.clock - h.at,
	}
}

// serveSilence has the shard's own thread answer the query. A stalled shard, which cannot hear
// writers, therefore gives no answer instead of reporting a silence.
func (n *Node) serveSilence(w http.ResponseWriter, r *http.Request) {
	params := r.URL.Query()
	log, logErr := strconv.ParseUint(params.Get("log"), 10, 64)
	epoch, epochErr := strconv.ParseUint(params.Get("epoch"), 10, 64)
	if logErr != nil || epochErr != nil {
		http.Error(w, "the parameters log and epoch must be decimal numbers", http.StatusBadRequest)
		return
	}
	q := &silenceQuery{protocol.LogID(log), protocol.Epoch(epoch), callerOf(r), make(chan wire.Silence, 1)}
	t := n.threads[n.owner(q.log)]
	if t.hearing.queries.Add(1) > maxSilenceQueries || t.stopping.Load() {
		t.hearing.queries.Add(-1)
		respond.Busy(w, "the log's shard is overloaded or stopping")
		return
	}
	t.notify(q)
	select {
	case s, ok := <-q.answer:
		if !ok {
			n.deny(w, r, q.by.identity.Forbid("watch log "+q.log.String()))
			return
		}
		respond.JSON(w, s)
	case <-r.Context().Done():
	case <-time.After(silenceTimeout):
		respond.Busy(w, "the log's shard did not answer; its disk may hang")
	}
}
