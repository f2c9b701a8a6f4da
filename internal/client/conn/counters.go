package conn

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// Client.Metrics reports the latency of these stages of an append. Each record is counted in every
// stage when it commits.
const (
	// StageQueue is the wait for window space before the LSN is assigned. It is usually zero.
	StageQueue = iota
	// StageQuorum is the time from LSN assignment to commit.
	StageQuorum
	// StageTotal is the sum of the other two stages.
	StageTotal
	Stages
)

// StageNames are the labels of the stages.
var StageNames = [Stages]string{"queue", "quorum", "total"}

// Mode is a log's durability as an array index. It keeps the latencies of Memory and Disk logs
// apart.
type Mode uint8

const (
	modeDisk Mode = iota
	modeMemory
	Modes
)

// ModeNames are the labels of the modes.
var ModeNames = [Modes]meta.Durability{meta.Disk, meta.Memory}

// ModeOf returns the index of a durability.
func ModeOf(d meta.Durability) Mode {
	if d == meta.Memory {
		return modeMemory
	}
	return modeDisk
}

// Reasons for which writers end.
const (
	endClosed  = iota // by Writer.Close
	endFenced         // another open took the log
	endDeleted        // the log was deleted
	endLost           // no quorum at its epoch, or its window was lost
	endClient         // by Client.Close
	endings
)

// EndingNames are the labels of the reasons for which writers end.
var EndingNames = [endings]string{"closed", "fenced", "deleted", "lost", "client_closed"}

// counters holds a Client's metrics. All fields are atomic, so reading them never blocks a writer.
type counters struct {
	Stages    [Modes][Stages]metrics.Histogram
	Appended  [Modes]atomic.Uint64 // LSNs assigned
	Refused   [protocol.StatusEnd]atomic.Uint64
	Ended     [endings]atomic.Uint64
	Opens     [2]atomic.Uint64 // succeeded, failed
	Open      metrics.Histogram
	Fallbacks atomic.Uint64 // from forwarded to direct messages
}

// CountEnd records why a writer ended.
func (c *Conn) CountEnd(e *failure.Error) {
	i := endLost
	switch {
	case e.Kind == failure.ErrFenced:
		i = endFenced
	case e.Kind == failure.ErrNotFound:
		i = endDeleted
	case errors.Is(e.Err, ErrClientClosed):
		i = endClient
	case e.Kind == failure.ErrClosed:
		i = endClosed
	}
	c.Counters.Ended[i].Add(1)
}

// ErrClientClosed is the cause with which Close ends the writers.
var ErrClientClosed = errors.New("the client was closed")

// CountOpen records the outcome and the duration of an open.
func (c *Conn) CountOpen(began time.Time, err error) {
	if err != nil {
		c.Counters.Opens[1].Add(1)
		return
	}
	c.Counters.Opens[0].Add(1)
	c.Counters.Open.Observe(time.Since(began), 1)
}

// Refusal counts the status of a reply, unless it is a success.
func (c *counters) Refusal(s protocol.Status) {
	if s != protocol.StatusOK && s < protocol.StatusEnd {
		c.Refused[s].Add(1)
	}
}

// CountFallbacks records that forwarded messages went unanswered n times.
func (c *Conn) CountFallbacks(n int) {
	if n > 0 {
		c.Counters.Fallbacks.Add(uint64(n))
	}
}

// requests counts the client's requests to the object store.
type requests struct {
	Health            storecount.Health
	Metadata, Archive *storecount.Counter
}
