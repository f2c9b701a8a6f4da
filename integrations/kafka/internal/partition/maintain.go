package partition

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Policy is a topic's settings for retention and compaction. Times are milliseconds.
type Policy struct {
	Delete, Compact     bool
	KeepTime, KeepBytes int64 // negative for no limit
	MinLag, MaxLag      int64
	KeepTombstones      int64
	DirtyRatio          float64
}

// DeleteBefore moves the first offset, which may then be inside a batch. Maintain frees the space.
func (p *Partition) DeleteBefore(ctx context.Context, offset int64) error {
	switch {
	case offset < 0 || offset > p.End():
		return kerr.OffsetOutOfRange
	case offset <= p.Start():
		return nil
	}
	return p.change(ctx, func(s *state) { s.Start = max(s.Start, offset) })
}

// Maintain applies a policy, and frees what is no longer needed. Only one call may run at a time.
func (p *Partition) Maintain(ctx context.Context, policy Policy, now time.Time) (err error) {
	if _, hasGap := p.Unfinished(); hasGap { // the recovery needs the markers
		return nil
	}

	if policy.Delete {
		err = p.DeleteBefore(ctx, min(p.view().expired(policy, now.UnixMilli()), p.Stable()))
	}
	if err == nil && policy.Compact {
		err = p.compact(ctx, policy, now.UnixMilli())
	}

	// The cleanup runs even after a failure, which may have left chunks behind.
	return errors.Join(err, p.clean(ctx))
}

// expired returns the first offset that retention keeps.
func (s *state) expired(policy Policy, now int64) (start int64) {
	left := size(s.all())
	for _, span := range s.all() {
		written := span.MaxTime
		if written < 0 { // its records have no timestamps
			written = span.Begun + spanMillis
		}
		left -= span.Bytes
		tooOld := policy.KeepTime >= 0 && now-written > policy.KeepTime
		tooMuch := policy.KeepBytes >= 0 && left >= policy.KeepBytes
		if !tooOld && !tooMuch {
			break
		}
		start = span.End
	}
	return start
}
