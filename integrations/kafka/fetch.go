package kafka

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// maxFetchBytes limits a reply, unless its first batch is larger.
const maxFetchBytes = 16 << 20

// readCommitted is the isolation level of a consumer that wants no open or aborted transaction.
const readCommitted = 1

// fetch answers Fetch, versions 4 to 13. It returns committed batches from each partition's offset
// on, and waits up to MaxWaitMillis until there are MinBytes of them.
//
//   - Batches are sent whole, so the first of a partition may begin before the offset.
//   - The first batch of the reply may exceed all limits, so that a consumer always gets on.
//   - There are no fetch sessions, so each request names all its partitions.
//   - With readCommitted, a partition ends at its last stable offset, and the reply lists the
//     aborted transactions among its batches.
//   - Version 13 names topics by id.
func (c *call) fetch(req *kmsg.FetchRequest) *kmsg.FetchResponse {
	r := kmsg.NewPtrFetchResponse()
	if req.SessionEpoch > 0 {
		r.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return r
	}

	f := &fetching{call: c, limit: min(max(int64(req.MaxBytes), 0), maxFetchBytes, c.user.ReadBytes())}
	f.isIsolated = req.IsolationLevel == readCommitted
	for _, topic := range req.Topics {
		r.Topics = append(r.Topics, f.addTopic(topic, req.Version))
	}

	c.cleanUp() // the request's bytes are not needed during the wait
	f.gather(int64(req.MinBytes), min(time.Duration(req.MaxWaitMillis)*time.Millisecond, patience))
	c.user.Charge(tenancy.Rates{ReadBytes: f.bytes})
	c.gateway.counters.bytesOut.Add(f.bytes)

	f.finish()
	return r
}

// fetching is a fetch in progress.
type fetching struct {
	call       *call
	parts      []fetchPart
	limit      int64 // for bytes
	isIsolated bool  // see readCommitted

	// mu guards the rest while partitions are read in parallel.
	mu    sync.Mutex
	bytes int64 // in the reply so far, and taken from fetchMemory
	spent bool  // the reply is full, so no further partition is read
}

// fetchPart is one partition's part of a fetch. One goroutine at a time uses it.
type fetchPart struct {
	leader    *partitionLeader                  // nil if there is none here
	partition *partition.Partition              // once its log is open
	out       *kmsg.FetchResponseTopicPartition // its place in the reply

	next int64 // the offset to read from
	room int64 // how many more bytes the client takes from this partition
	full bool  // a batch did not fit
	// failure ends the reading. It is kept for finish, which may replace it.
	failure error
}

// addTopic makes a part for each of a topic's partitions, and returns the topic for the reply.
func (f *fetching) addTopic(topic kmsg.FetchRequestTopic, version int16) kmsg.FetchResponseTopic {
	t, err := f.call.topic(topic.Topic, toRead)
	if version >= 13 {
		t, err = f.call.topicByID(topic.TopicID, toRead)
	}
	outs := make([]kmsg.FetchResponseTopicPartition, len(topic.Partitions))
	for i, in := range topic.Partitions {
		out := &outs[i]
		out.Default()
		out.Partition = in.Partition
		out.HighWatermark = -1
		out.RecordBatches = []byte{} // nil would be sent as null
		part := fetchPart{out: out, next: in.FetchOffset, room: int64(in.PartitionMaxBytes), failure: err}
		if err == nil {
			part.leader, part.failure = f.call.leaderOf(t, in.Partition, in.CurrentLeaderEpoch)
		}
		f.parts = append(f.parts, part)
	}
	return kmsg.FetchResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: outs}
}

// gather reads until there are enough bytes, waiting is useless, or the time is up.
func (f *fetching) gather(enough int64, wait time.Duration) {
	c := f.call
	timeout := time.After(wait)
	ctx := c.limited(c.ctx, max(wait, 0)+patience/2) // a read that has begun may outlast the wait
	// The batches stay in memory until the reply is written.
	c.cleanups = append(c.cleanups, func() { c.gateway.fetchMemory.Return(c.user, f.bytes) })

	// The watches begin before the first read, so that no commit falls between a read and the wait.
	news := make(chan struct{}, 1)
	for i := range f.parts {
		p := &f.parts[i]
		if p.failure == nil {
			p.partition, p.failure = p.leader.awaitBriefly(ctx)
		}
		if p.failure == nil {
			p.partition.Watch(news, true)
			defer p.partition.Watch(news, false)
		}
	}

	if c.awaitQuota(c.limited(ctx, max(wait, 5*time.Second)), tenancy.Rates{ReadBytes: 1}) != nil {
		return // the reply has no batches, and no error
	}

	outdated := c.gateway.catalog.View().Outdated
	for {
		f.readAll(ctx)
		if f.bytes >= enough || f.mustReply() {
			return
		}
		select {
		case <-news:
		case <-outdated: // a term may have ended
			outdated = c.gateway.catalog.View().Outdated
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// mustReply reports whether a partition has a reason not to wait for more bytes.
func (f *fetching) mustReply() bool {
	for i := range f.parts {
		if p := &f.parts[i]; p.failure != nil || p.full || !p.leader.current() {
			return true
		}
	}
	return false
}

func (f *fetching) endOf(p *fetchPart) int64 {
	if f.isIsolated {
		return p.partition.Stable()
	}
	return p.partition.End()
}

// readAll reads from each partition that is not at its end.
func (f *fetching) readAll(ctx context.Context) {
	var due []*fetchPart
	for i := range f.parts {
		if p := &f.parts[i]; p.failure == nil && p.next != f.endOf(p) {
			due = append(due, p)
		}
	}
	if len(due) > 1 {
		for _, p := range due {
			p.partition.Expect(p.next, f.endOf(p), min(p.room, f.limit))
		}
	}
	// Partitions go one by one until the reply has a batch, because only that one may exceed the
	// limits. Clients rotate their partitions, so each gets to be first.
	for len(due) > 0 && f.bytes == 0 {
		due[0].failure = f.read(ctx, due[0])
		due = due[1:]
	}
	inParallel(len(due), func(i int) { due[i].failure = f.read(ctx, due[i]) })
}

// read adds a partition's next batches to the reply, as far as they fit.
func (f *fetching) read(ctx context.Context, p *fetchPart) error {
	f.mu.Lock()
	first := f.bytes == 0
	about := min(p.room, f.limit-f.bytes)
	spent := f.spent
	f.mu.Unlock()
	if !first && (about <= 0 || spent) {
		p.full = true
		return nil
	}
	take := func(bytes int) bool {
		// A fetch waits for memory only while it has none, so fetches never wait for each other in
		// a circle.
		if first && !f.call.gateway.fetchMemory.Take(ctx, f.call.user, int64(bytes)) {
			return false
		}
		fits := f.reserve(p, int64(bytes), first)
		first = false
		return fits
	}

	var data []byte
	var err error
	if f.isIsolated {
		data, p.out.AbortedTransactions, err = p.partition.ReadCommitted(ctx, p.next, max(about, 0), take)
		p.full = p.full || len(p.out.AbortedTransactions) > 0
	} else {
		data, err = p.partition.Read(ctx, p.next, max(about, 0), take)
	}
	for b, rest := batch.Split(data); b != nil; b, rest = batch.Split(rest) {
		p.next = b.End()
	}
	if len(p.out.RecordBatches) > 0 {
		p.out.RecordBatches = append(p.out.RecordBatches, data...)
	} else if data != nil {
		p.out.RecordBatches = data // saves a copy
	}
	return err
}

// reserve reports whether a batch fits, and then counts it. The first batch of the reply is exempt
// from the limits, and has its memory already.
func (f *fetching) reserve(p *fetchPart, bytes int64, first bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case first:
	case bytes > p.room:
		p.full = true
	case f.bytes+bytes > f.limit || !f.call.gateway.fetchMemory.Try(f.call.user, bytes):
		p.full = true
		f.spent = true
	}
	if p.full {
		return false
	}
	f.bytes += bytes
	p.room -= bytes
	return true
}

// finish completes each partition's reply.
//
// Committed batches are true whoever sends them, so the session's lease is proof enough for most
// replies. But a consumer gives up its offset when it hears that this is out of range, and that
// answer may only mean that a successor has appended more. It needs the full proof.
func (f *fetching) finish() {
	c := f.call
	leased := c.gateway.session.Load().Renew(c.ctx) == nil
	for i := range f.parts {
		p := &f.parts[i]
		err := p.failure
		if errors.Is(err, kerr.OffsetOutOfRange) {
			if stale := c.vouch(p.leader); stale != nil {
				err = stale
			}
		} else if p.leader != nil && (!leased || p.leader.ended()) {
			err = kerr.NotLeaderForPartition
		}
		if err != nil {
			p.out.ErrorCode = c.readCode(err)
			p.out.RecordBatches = []byte{}
			continue
		}
		p.out.LogStartOffset = p.partition.Start()
		p.out.LastStableOffset = p.partition.Stable() // first, so that it is never the higher one
		p.out.HighWatermark = p.partition.End()
		if f.isIsolated && p.out.AbortedTransactions == nil {
			p.out.AbortedTransactions = partition.Aborts{}
		}
	}
}
