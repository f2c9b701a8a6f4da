package partition

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

func TestAForgottenProducerMayBeginAnywhere(t *testing.T) {
	const idle, busy = 5, 6
	now := 2 * producerLife.Milliseconds()
	s := state{Producers: map[int64]*producer{idle: {}, busy: {Seen: now}}}
	s.forget(now)
	for id, want := range map[int64]error{idle: nil, busy: kerr.OutOfOrderSequenceNumber} {
		b := kmsg.RecordBatch{ProducerID: id, FirstSequence: 7}
		if _, err := s.admit(b.AppendTo(nil)); !errors.Is(err, want) {
			t.Errorf("producer %d goes on with sequence 7: got the error %v, want %v", id, err, want)
		}
	}
}

func TestTheBatchesOfAnEarlierReleaseAreOneSegment(t *testing.T) {
	const stored = `{"start":0,"end":9,"spans":[{"end":9,"bytes":900,"max_time":5000}],"forgotten":{"1":7}}`
	for at, want := range map[int64]int64{6000: 0, 6001: 9} {
		var s state
		if !s.load([]byte(stored)) {
			t.Fatal("the state is refused")
		}
		b := kmsg.RecordBatch{FirstOffset: 9, MaxTimestamp: at, ProducerID: -1}
		s.add(batch.Batch(b.AppendTo(nil)), Segments{Bytes: 1 << 20, Millis: 1000}, 0)
		if s.Active.Base != want {
			t.Errorf("after a batch of time %d, the active segment begins at %d, want %d", at, s.Active.Base, want)
		}
	}
}

func TestMergingKeepsChunksFewAndCostsLittle(t *testing.T) {
	const passes, each = 5000, 100
	var chunks []span
	var written int64
	for range passes {
		var next []span
		due := dueForMerging(chunks)
		for i, chunk := range chunks {
			if due[i] {
				written += chunk.Bytes
			}
			if i > 0 && due[i] && due[i-1] {
				next[len(next)-1].absorb(chunk)
			} else {
				next = append(next, chunk)
			}
		}
		chunks = append(next, span{Bytes: each})
		if len(chunks) > mergeFrom {
			t.Fatalf("there are %d small chunks, want at most %d", len(chunks), mergeFrom)
		}
	}
	if times := float64(written) / (passes * each); times > 6 {
		t.Fatalf("merging wrote each byte %.1f times, want at most 6", times)
	}
}
