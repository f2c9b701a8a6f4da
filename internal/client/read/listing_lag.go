package read

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Nodes drop records after archiving them, but listings of the object store may not show the new
// object yet. The records then appear to be missing although nothing is lost. A reader therefore
// retries until the listing lag has passed (see protocol.Listing).

// coldMiss describes a failed lookup of an LSN in the archive.
type coldMiss struct {
	*archive.NotFoundError
	// lagPassed is true if the listing lag for this LSN had passed when the lookup began.
	lagPassed bool
	// conclusive is true if lagPassed also held for the previous lookup. One lookup is not enough,
	// because it may reuse a listing that began before the lag had passed. A second lookup is safe,
	// because its listing cannot have begun before the first lookup ended.
	conclusive bool
	lookups    int       // failed lookups of this LSN
	until      time.Time // when to give up; each step of a scan has its own limit
}

// final reports whether a retry is pointless, because the object is damaged or certainly absent.
func (m *coldMiss) final() bool { return m.Cause != nil || m.conclusive }

// errUnlisted means that an LSN is archived but does not appear in listings yet.
var errUnlisted = errors.New("archived and not listed yet")

// coldMiss converts an archive error at x to a miss, or returns nil for other errors. Damage counts
// as a miss, because waiting cannot repair it. An object whose format is too new does not count as
// a miss, because it must not be reported as data loss.
//
// The lagPassed argument is what listingShows returned before the lookup. The "before" argument is
// the previous miss at x, or nil.
func (r *Reader) coldMiss(err error, x protocol.LSN, lagPassed bool, before *coldMiss) *coldMiss {
	out := &coldMiss{lagPassed: lagPassed, lookups: 1}
	if before != nil {
		out.conclusive, out.lookups, out.until = lagPassed && before.lagPassed, before.lookups+1, before.until
	}
	var unreadable *archive.UnreadableError
	switch {
	case errors.As(err, &out.NotFoundError):
		return out
	case errors.As(err, &unreadable) && archive.Lost(err):
		out.NotFoundError = &archive.NotFoundError{Log: r.id, LSN: x, Next: unreadable.Next, Cause: unreadable}
		return out
	}
	return nil
}

// archived returns the highest archived-through LSN that the nodes have reported.
func (r *Reader) archived() protocol.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.merge.Archived()
}

// listingShows reports whether a listing that begins now must show the object of an archived LSN.
func (r *Reader) listingShows(x protocol.LSN) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listing.Archived(r.client.Now(), r.merge.Archived())
	return r.listing.Shows(x)
}

// maxListingPause bounds the pause between two listings for one record.
const maxListingPause = 2 * time.Second

// awaitListing pauses before the next lookup of an LSN that is archived but not listed yet. It
// returns an error once the deadline has passed.
func (r *Reader) awaitListing(ctx context.Context, op string, x protocol.LSN, miss *coldMiss) error {
	if miss.until.IsZero() {
		miss.until, _ = ctx.Deadline() // the caller's, or Config.Timeout from now on
	}
	if time.Now().Before(miss.until) && retry.Sleep(ctx, min(retryPause<<min(miss.lookups, 10),
		maxListingPause)) == nil {
		return nil
	}
	return &failure.Error{Kind: failure.ErrUnavailable, Op: op, Log: r.name, From: x, To: x, Retryable: true,
		Err: fmt.Errorf(
			"the log's nodes have archived it, and the object store does not list it yet; "+
				"its listings may lag behind by %v", r.client.ListingLag())}
}
