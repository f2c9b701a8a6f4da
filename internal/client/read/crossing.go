package read

import (
	"errors"
	"iter"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Crossing joins the runs of records between accepted losses into one iteration. The function run
// reads from an LSN on. If to is not zero, the iteration ends at a loss that reaches it.
//
// Only the metadata decides that a loss was accepted. Any other missing record stays an error.
func (r *Reader) Crossing(
	from, to protocol.LSN, run func(from protocol.LSN) iter.Seq2[Record, error], report func(protocol.Lost) error,
) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for next := from; ; {
			var ended error
			for record, err := range run(next) {
				ended = err
				if err != nil {
					break
				}
				if !yield(record, nil) {
					return
				}
			}
			gap, accepted := r.acceptedLoss(ended)
			if accepted {
				ended = report(gap)
			}
			if ended != nil {
				yield(Record{}, ended)
				return
			}
			if !accepted || to != 0 && gap.To >= to {
				return
			}
			next = gap.To + 1
		}
	}
}

// acceptedLoss returns the recorded range that an error of a scan is about, if there is one.
func (r *Reader) acceptedLoss(err error) (protocol.Lost, bool) {
	var e *failure.Error
	if !errors.As(err, &e) || !errors.Is(e.Kind, failure.ErrDataLoss) {
		return protocol.Lost{}, false
	}
	return r.LostAt(e.From)
}
