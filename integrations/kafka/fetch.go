package kafka

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/internal/auth"
)

// maxFetchBytes limits a reply, unless its first batch is larger.
const maxFetchBytes = 16 << 20

// fetched is one partition's part of a request.
type fetched struct {
	target
	next, room int64
	full       bool // a batch did not fit
	out        *kmsg.FetchResponseTopicPartition
}

// fetching is a request in progress. There are no fetch sessions, so each names all its partitions.
type fetching struct {
	*call
	parts []fetched

	mu           sync.Mutex
	bytes, limit int64
	spent        bool // the reply is full, so no further partition is read
}

func (c *call) fetch(req *kmsg.FetchRequest) *kmsg.FetchResponse {
	r := kmsg.NewPtrFetchResponse()
	if req.SessionEpoch > 0 {
		r.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return r
	}
	f := &fetching{call: c, limit: min(max(int64(req.MaxBytes), 0), maxFetchBytes, c.user.ReadBytes())}
	for _, topic := range req.Topics {
		t, err := c.topic(topic.Topic, auth.Read)
		if req.Version >= 13 {
			t, err = c.topicByID(topic.TopicID, auth.Read)
		}
		outs := make([]kmsg.FetchResponseTopicPartition, len(topic.Partitions))
		r.Topics = append(r.Topics,
			kmsg.FetchResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: outs})
		for i, in := range topic.Partitions {
			outs[i].Default()
			outs[i].Partition, outs[i].HighWatermark, outs[i].RecordBatches = in.Partition, -1, []byte{}
			f.parts = append(f.parts,
				fetched{c.target(t, err, in.Partition, in.CurrentLeaderEpoch), in.FetchOffset,
					int64(in.PartitionMaxBytes), false, &outs[i]})
		}
	}
	c.cleanUp() // the request's bytes are not needed during the wait
	f.gather(int64(req.MinBytes), min(time.Duration(req.MaxWaitMillis)*time.Millisecond, patience))
	c.user.Charge(auth.Rates{ReadBytes: f.bytes})
	c.counters.bytesOut.Add(f.bytes)
	leased := c.session.Load().Renew(c.ctx) == nil
	for i := range f.parts {
		p := &f.parts[i]
		if errors.Is(p.err, kerr.OffsetOutOfRange) {
			c.vouch(&p.target)
		} else if p.leader != nil && (!leased || p.ended()) {
			p.err = kerr.NotLeaderForPartition
		}
		if p.out.ErrorCode = c.code(&p.target); p.err != nil {
			p.out.RecordBatches = []byte{}
		} else {
			p.out.LogStartOffset, p.out.HighWatermark = p.value.Start(), p.value.End()
			p.out.LastStableOffset = p.out.HighWatermark
		}
	}
	return r
}

// gather reads until there are enough bytes, a partition has an error, or the time is up.
func (f *fetching) gather(enough int64, wait time.Duration) {
	timeout, ctx, news := time.After(wait), f.limited(f.ctx, max(wait, 0)+patience/2), make(chan struct{}, 1)
	f.cleanups = append(f.cleanups, func() { f.fetchMemory.Return(f.user, f.bytes) })
	for i := range f.parts {
		if p := &f.parts[i]; p.ready(ctx) {
			p.value.Watch(news, true)
			defer p.value.Watch(news, false)
		}
	}
	if !f.afford(f.limited(ctx, max(wait, 5*time.Second)), auth.Rates{ReadBytes: 1}) {
		return
	}
	for outdated := f.catalog.View().Outdated; !f.readAll(ctx) && f.bytes < enough; {
		select {
		case <-news:
		case <-outdated:
			outdated = f.catalog.View().Outdated
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// readAll reports whether waiting would be useless.
func (f *fetching) readAll(ctx context.Context) (done bool) {
	var due []*fetched
	for i := range f.parts {
		if p := &f.parts[i]; p.err == nil && p.next != p.value.End() {
			due = append(due, p)
		}
	}
	// The first partition goes alone, because only its first batch may exceed the limits. Clients
	// rotate.
	for ; len(due) > 0 && f.bytes == 0; due = due[1:] {
		f.read(ctx, due[0])
	}
	inParallel(len(due), func(i int) { f.read(ctx, due[i]) })
	for i := range f.parts {
		done = done || f.parts[i].err != nil || f.parts[i].full || !f.parts[i].current()
	}
	return done
}

func (f *fetching) read(ctx context.Context, p *fetched) {
	f.mu.Lock()
	first, about, spent := f.bytes == 0, min(p.room, f.limit-f.bytes), f.spent
	if f.mu.Unlock(); !first && (about <= 0 || spent) {
		p.full = true
		return
	}
	var data []byte
	data, p.err = p.value.Read(ctx, p.next, max(about, 0), func(bytes int) bool {
		n := int64(bytes)
		if first && !f.fetchMemory.Take(ctx, f.user, n) { // a fetch waits only while it has nothing
			return false
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if !first && n <= p.room && (f.bytes+n > f.limit || !f.fetchMemory.Try(f.user, n)) {
			f.spent, p.full = true, true
		}
		if p.full = p.full || !first && n > p.room; !p.full {
			f.bytes, p.room, first = f.bytes+n, p.room-n, false
		}
		return !p.full
	})
	for b, rest := batch.Split(data); b != nil; b, rest = batch.Split(rest) {
		p.next = b.End()
	}
	if len(p.out.RecordBatches) > 0 || data == nil {
		data = append(p.out.RecordBatches, data...)
	}
	p.out.RecordBatches = data
}
