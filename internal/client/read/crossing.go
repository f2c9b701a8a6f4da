package read

import (
	"errors"
	"iter"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Run is an iteration over the records in [from, to]. Zeros mean what they mean in a scan.
type Run func(from, to protocol.LSN) iter.Seq2[Record, error]

// Order is the order of a Run.
type Order bool

// The values of Order.
const (
	Forward  Order = false
	Backward Order = true
)

// Crossing joins the runs of records between accepted losses into one iteration. It ends at a loss
// that reaches the end of [from, to].
//
// Only the metadata decides that a loss was accepted. Any other missing record stays an error.
func (r *Reader) Crossing(
	from, to protocol.LSN, order Order, run Run, report func(protocol.Lost) error,
) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for left := (extent{from, to}); ; {
			var ended error
			for record, err := range run(left.from, left.to) {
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
			switch {
			case ended != nil:
				yield(Record{}, ended)
				return
			case accepted && order == Forward && (to == 0 || gap.To < to):
				left.from = gap.To + 1
			case accepted && order == Backward && gap.From > max(from, 1):
				left.to = gap.From - 1
			default:
				return
			}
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
