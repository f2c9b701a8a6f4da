package archive

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Retention determines which archived records of a log have expired. The zero value keeps
// everything.
type Retention struct {
	// Before is the cutoff for expiry by age, on the store's clock. That clock is not trusted, so
	// an object older than the cutoff expires only if Aged confirms its age.
	Before time.Time
	// Aged receives the LSN through which the log is now archived without gaps. It returns the
	// highest LSN that has been in the archive for at least the retention age. It must measure that
	// age without wall clocks. If Aged is nil, nothing expires by age.
	Aged func(archived protocol.LSN) protocol.LSN
	// Now is the current time on the store's clock, or zero if unknown. If an object's timestamp is
	// after Now, the timestamp must be wrong, so Aged alone decides whether the object expires.
	Now   time.Time
	Bytes int64 // the oldest objects beyond this total size expire
	// Lost lists the log's lost ranges. They will never be archived, so they do not block the
	// expiry of later records.
	Lost protocol.LostRanges
}

// Expired returns the trim point (the first LSN to keep) under the retention policy r. The result
// is at least trimBefore. It never passes a gap in the committed, archived records, so unarchived
// records are never trimmed.
//
// An object never expires in part, so expiry by size keeps at least r.Bytes bytes. If the store has
// no clock, nothing expires by age.
//
// Errors: ErrUnavailable (retry later), or a permanent store error.
func (a *Archive) Expired(
	ctx context.Context, log protocol.LogID, trimBefore protocol.LSN, r Retention,
) (protocol.LSN, error) {
	objects, err := a.expiringObjects(ctx, log, trimBefore, &r)
	var members []expiring
	if err == nil {
		members, err = a.expiringMembers(ctx, log, trimBefore, &r)
	}
	if err != nil {
		return 0, fmt.Errorf("archive: retention of log %v: %w", log, err)
	}
	objects = inOrder(objects, members)
	for {
		point, proof := r.point(objects, trimBefore)
		if point == trimBefore || proof.key == nil {
			return point, nil
		}
		// Records below a trim point count as archived, so check the object itself. Its name alone
		// must not justify the trim point (LY11).
		ok, err := a.endsAsNamed(ctx, listed{*proof.key, proof.size})
		if err != nil {
			return 0, fmt.Errorf("archive: retention of log %v: %w", log, err)
		}
		if ok {
			return point, nil
		}
		objects = slices.DeleteFunc(objects, func(o expiring) bool { return o.key == proof.key })
	}
}

// expiring is an object or a pack member that retention considers.
type expiring struct {
	first, last protocol.LSN
	size        int64
	young       bool
	proves      bool
	key         *Key // nil for a pack member
}

// expiringObjects lists the log's own objects that have untrimmed records.
func (a *Archive) expiringObjects(
	ctx context.Context, log protocol.LogID, trimBefore protocol.LSN, r *Retention,
) (objects []expiring, _ error) {
	err := a.walk(ctx, log, trimBefore-1, func(k Key, info objstore.Info) {
		objects = append(objects,
			expiring{k.First, k.Last, info.Size, r.young(info.Modified), k.Kind == Committed, &k})
	})
	return objects, err
}

// expiringMembers is like expiringObjects, for the log's parts of packs.
func (a *Archive) expiringMembers(
	ctx context.Context, log protocol.LogID, trimBefore protocol.LSN, r *Retention,
) (members []expiring, _ error) {
	err := a.packed(ctx, log, trimBefore-1, func(m *member, p *pack) {
		since := p.modified
		if m.since != 0 {
			since = time.Unix(m.since, 0)
		}
		members = append(members, expiring{m.key.First, m.key.Last, m.size, r.young(since), true, nil})
	})
	return members, err
}

// inOrder joins both kinds. Of those that begin at one LSN, the longest comes first.
func inOrder(objects, members []expiring) []expiring {
	all := slices.Concat(objects, members)
	slices.SortFunc(all, func(a, b expiring) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(b.last, a.last))
	})
	return all
}

// prefix finds the proven prefix without gaps in the sorted objects. It skips objects that lie
// within others, so that their bytes are not counted twice.
func (r *Retention) prefix(
	objects []expiring, trimBefore protocol.LSN,
) (once []expiring, proven protocol.LSN, bytes int64) {
	proven = r.skipLost(trimBefore - 1)
	for _, o := range objects {
		if !o.proves || o.last <= proven {
			continue
		}
		if o.first > proven+1 {
			break
		}
		proven = r.skipLost(o.last)
		bytes += o.size
		once = append(once, o)
	}
	return once, proven, bytes
}

// point returns the trim point for the sorted objects, and the first object that extends up to that
// point.
func (r *Retention) point(objects []expiring, trimBefore protocol.LSN) (point protocol.LSN, proof expiring) {
	once, proven, bytes := r.prefix(objects, trimBefore)
	point = trimBefore
	if r.Bytes > 0 {
		for _, o := range once {
			if bytes -= o.size; bytes < r.Bytes {
				break
			}
			point = max(point, o.last+1)
		}
	}
	if !r.Before.IsZero() {
		aged, known := trimBefore, protocol.LSN(0)
		if r.Aged != nil {
			known = r.Aged(proven)
		}
		for _, o := range once {
			if o.young || o.last > known {
				break
			}
			aged = o.last + 1
		}
		for _, o := range objects { // keep a recent object whole, even if an older one overlaps it
			if o.young {
				aged = min(aged, o.first)
			}
		}
		point = max(point, aged)
	}
	point = min(point, proven+1)
	if i := slices.IndexFunc(once, func(o expiring) bool { return o.last+1 >= point }); i >= 0 {
		proof = once[i]
	}
	return point, proof
}

// young reports whether an object may be too recent to expire, according to the store's clock.
func (r *Retention) young(since time.Time) bool {
	return since.IsZero() || !since.Before(r.Before) && (r.Now.IsZero() || !since.After(r.Now))
}

// skipLost advances the proven LSN past any lost ranges that directly follow it.
func (r *Retention) skipLost(proven protocol.LSN) protocol.LSN {
	for {
		l, ok := r.Lost.At(proven + 1)
		if !ok {
			return proven
		}
		proven = l.To
	}
}

// LogIDs iterates over the logs that have segment objects. Each request lists up to pageKeys keys,
// or a full page if pageKeys is 0. LogIDs needs at most one request per log, and stops after an
// error.
func (a *Archive) LogIDs(ctx context.Context, pageKeys int) iter.Seq2[protocol.LogID, error] {
	return func(yield func(protocol.LogID, error) bool) {
		cursor := ""
		for {
			page, err := a.list(ctx, a.prefix, cursor, pageKeys)
			if err != nil {
				yield(0, fmt.Errorf("archive: listing the logs: %w", err))
				return
			}
			if len(page.Objects) == 0 {
				return
			}
			for _, o := range page.Objects {
				if o.Key <= cursor {
					continue // its log has been yielded
				}
				cursor = o.Key
				k, err := a.ParseKey(cursor)
				if err != nil {
					continue // not ours
				}
				if !yield(k.Log, nil) {
					return
				}
				cursor = a.prefix + k.Log.String() + "0" // '0' follows '/', so this skips to the next log
			}
		}
	}
}

// Oldest says how early the objects of a log end.
type Oldest struct {
	Log protocol.LogID
	// Last is the lowest of the last LSNs of those segment objects that one listing has shown.
	Last protocol.LSN
}

// LogsAfter returns the next logs that have segment objects, as far as one page shows them. The
// flag more means that further logs may follow the last of them.
func (a *Archive) LogsAfter(ctx context.Context, after protocol.LogID) (logs []Oldest, more bool, _ error) {
	cursor := a.prefix + after.String() + "0" // '0' follows '/'
	for {
		page, err := a.list(ctx, a.prefix, cursor, 0)
		if err != nil {
			return nil, false, fmt.Errorf("archive: listing the logs: %w", err)
		}
		for _, o := range page.Objects {
			cursor = o.Key
			k, err := a.ParseKey(o.Key)
			switch last := len(logs) - 1; {
			case err != nil: // not ours
			case last >= 0 && logs[last].Log == k.Log:
				logs[last].Last = min(logs[last].Last, k.Last)
			default:
				logs = append(logs, Oldest{Log: k.Log, Last: k.Last})
			}
		}
		if more = page.More && len(page.Objects) > 0; !more || len(logs) > 0 {
			return logs, more, nil
		}
	}
}
