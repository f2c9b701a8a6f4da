package archive

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Sizes is a listing of the objects that hold a log's untrimmed records.
type Sizes struct {
	objects    []expiring
	trimBefore protocol.LSN
	rule       Retention
}

// ListSizes lists a log's own objects and the packs in parallel. Errors: ErrUnavailable, or a
// permanent store error.
func (a *Archive) ListSizes(
	ctx context.Context, log protocol.LogID, trimBefore protocol.LSN, lost protocol.LostRanges,
) (*Sizes, error) {
	s := &Sizes{trimBefore: trimBefore, rule: Retention{Lost: lost}}
	var members []expiring
	var packsErr error
	var packs sync.WaitGroup
	packs.Go(func() { members, packsErr = a.expiringMembers(ctx, log, trimBefore, &s.rule) })
	objects, err := a.expiringObjects(ctx, log, trimBefore, &s.rule)
	packs.Wait()
	if err := errors.Join(err, packsErr); err != nil {
		return nil, fmt.Errorf("archive: size of log %v: %w", log, err)
	}
	s.objects = inOrder(objects, members)
	return s, nil
}

// Through returns the stored bytes of the records up to an LSN that is known to be archived. Like
// retention, it counts whole objects, and leaves out duplicates. It returns false if the listing
// lacks one of those records.
func (s *Sizes) Through(archived protocol.LSN) (bytes int64, complete bool) {
	var below []expiring
	for _, o := range s.objects {
		if o.first <= archived {
			o.proves = true // the caller vouches for them
			below = append(below, o)
		}
	}
	_, end, bytes := s.rule.prefix(below, s.trimBefore)
	return bytes, end >= archived
}
