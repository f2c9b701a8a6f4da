package read

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// LostAt returns the recorded lost range that contains x, if any.
func (r *Reader) LostAt(x protocol.LSN) (protocol.Lost, bool) {
	if !r.anyLost.Load() {
		return protocol.Lost{}, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.merge.View().Lost.At(x)
}

// lost returns an error if the LSN "from" is in a recorded lost range. It first rereads the
// metadata, because a range that has since been trimmed must be reported as trimmed (A5).
func (r *Reader) lost(ctx context.Context, op string, from protocol.LSN) error {
	if _, ok := r.LostAt(from); !ok {
		return nil
	}
	if err := r.reload(ctx); err != nil {
		return err
	}
	if before := r.View().TrimBefore; from < before {
		return r.trimmed(op, from, before)
	}
	l, ok := r.LostAt(from)
	if !ok {
		return nil
	}
	why := fmt.Errorf("given up with its owner's consent when the log was opened at epoch %d", l.Epoch)
	if l.Skipped {
		why = fmt.Errorf("%w: any records after the last one found", why)
	}
	return &failure.Error{
		Kind:  failure.ErrDataLoss,
		Op:    op,
		Log:   r.name,
		From:  from,
		To:    l.To,
		Epoch: l.Epoch,
		Err:   why,
	}
}

// IntactThrough returns the last LSN in [from, to] before the next recorded lost range.
func (r *Reader) IntactThrough(from, to protocol.LSN) protocol.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(to, r.merge.View().Lost.Next(from)-1)
}
