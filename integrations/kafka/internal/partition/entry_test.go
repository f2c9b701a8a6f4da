package partition

import (
	"bytes"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
)

// FuzzReplay takes each line for a record.
func FuzzReplay(f *testing.F) {
	const head = "\x02\x01\x00\x00\x00\x00\x00\x00\x00"
	f.Add([]byte(head + "\x00\x00\x01\x00" + `{"producers":{"0":null}}`))
	f.Add([]byte(head + "\x00\x00\x02\x00" + `{"end":2,"spans":[{"end":2}],` + "\n" +
		head + "\x01\x00\x02\x00" + `"producers":{"0":{"batches":[{}]}}}`))
	f.Fuzz(func(t *testing.T, log []byte) {
		lines := bytes.Split(log, []byte("\n"))
		last := btrlog.LSN(0)
		for e, err := range entries(1, func(yield func(btrlog.Record, error) bool) {
			for i, line := range lines {
				if !yield(btrlog.Record{LSN: btrlog.LSN(i + 1), Data: line}, nil) {
					return
				}
			}
		}) {
			if err == nil && e.last <= last {
				t.Fatalf("an entry ends at %d, after one that ends at %d", e.last, last)
			}
			var s state
			last = e.last
			if err == nil && s.load(e.body) {
				s.forget(0)
				s.expired(Policy{}, 0)
				s.add(make(batch.Batch, 61), Segments{}, 0)
			}
		}
	})
}
