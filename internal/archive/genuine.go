package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// An object's name does not prove that the object contains the named records, because anyone who
// can write to the store can choose any name. Nodes drop their own copies once the records are
// archived, so they check the object first (LY11). Packs need no extra check, because their members
// are known only from a directory that is verified against the pack's name (AP1).

// listed is a segment object as a listing shows it.
type listed struct {
	key  Key
	size int64
}

// check reports whether a listed object is what its name says.
type check func(context.Context, listed) (bool, error)

// endsAsNamed reads the trailer of an object, and reports whether the trailer matches the object's
// size and the hash in its key.
func (a *Archive) endsAsNamed(ctx context.Context, o listed) (bool, error) {
	ok, err := a.judgeTrailer(ctx, o)
	if errors.Is(err, ErrTooNew) {
		return false, nil
	}
	return ok, err
}

// judgeTrailer is like endsAsNamed, but returns ErrTooNew if a trailer of a newer format does not
// show the hash. That format may keep the hash elsewhere.
func (a *Archive) judgeTrailer(ctx context.Context, o listed) (bool, error) {
	end, err := a.getRange(ctx, a.KeyString(o.key), o.size, o.size-tailBytes, tailBytes, nil)
	if err == nil {
		_, err = tailSize(end, o.size)
	}
	switch {
	case errors.Is(err, ErrDamaged):
		return false, nil
	case err != nil && !errors.Is(err, ErrTooNew):
		return false, err
	case [HashBytes]byte(end) == o.key.Hash:
		return true, nil
	case err != nil:
		return false, fmt.Errorf("archive: %q: %w", a.KeyString(o.key), err)
	}
	return false, nil
}

// matches returns a check for a node that has the records of a plan. If an object covers exactly
// the plan's range, the check compares the object with the node's records. It reads at most the
// object's header and trailer.
func (a *Archive) matches(plan protocol.Segment, source RecordSource) check {
	var own digest
	return func(ctx context.Context, o listed) (bool, error) {
		if o.key.First != plan.First || o.key.Last != plan.Last {
			return a.endsAsNamed(ctx, o)
		}
		if own.size == 0 {
			own = a.hashed.take(plan)
		}
		var err error
		if own.size == 0 {
			if own, err = a.digestOf(plan, source); err != nil {
				return false, err
			}
		}
		if own.trailer != nil {
			if o.size == own.size {
				return a.hasFrame(ctx, o, own.trailer)
			}
			// The other node may compress.
			if own, err = expected(plan, source); err != nil {
				return false, err
			}
		}
		if o.key.Hash != own.hash || o.size == own.size {
			return o.key.Hash == own.hash, nil
		}
		return a.endsAsNamed(ctx, o)
	}
}

// hasFrame reports whether an object has the given trailer, with the hash of its key, and the
// header that belongs to it. The trailer's checksums show that the writer had the same records.
// They do not depend on the header, because a header ends with its own checksum.
func (a *Archive) hasFrame(ctx context.Context, o listed, want *trailer) (bool, error) {
	header := make([]byte, headBytes)
	putHead(header, want.head)
	ok, err := a.hasBytes(ctx, o, o.size-tailBytes, want.appendTo(nil, o.key.Hash))
	if !ok {
		return false, err
	}
	return a.hasBytes(ctx, o, 0, header)
}

func (a *Archive) hasBytes(ctx context.Context, o listed, offset int64, want []byte) (bool, error) {
	got, err := a.getRange(ctx, a.KeyString(o.key), o.size, offset, int64(len(want)), nil)
	if errors.Is(err, ErrDamaged) {
		return false, nil
	}
	return err == nil && bytes.Equal(got, want), err
}

// passing returns the objects that pass the check.
func passing(ctx context.Context, objects []listed, ok check) ([]listed, error) {
	var out []listed
	for _, o := range objects {
		good, err := ok(ctx, o)
		if err != nil {
			return nil, err
		}
		if good {
			out = append(out, o)
		}
	}
	return out, nil
}

// checkedEnds is how many objects ListGenuine checks at each end of a long listing.
const checkedEnds = 4

// ListGenuine is like ListObjects, but omits objects that are not what their names say. It reads
// the trailers of the first few and the last few objects. If one of those fails the check, it reads
// the trailers of all objects. It normally skips the middle, so that a node that joins a log need
// not read from every object of that log.
//
// Skipping the middle is safe: if a misnamed object lies between genuine ones, its name can refer
// only to committed records. If a node is still waiting for those records to be archived, the
// misnamed object is among the first few in that node's listing, so the node checks it.
//
// An object or pack of a newer format may hold records that the result lacks. ListGenuine then
// returns the other objects along with ErrTooNew: they are archived, but nothing is proved absent.
func (a *Archive) ListGenuine(
	ctx context.Context, log protocol.LogID, after protocol.LSN,
) ([]protocol.ArchivedObject, error) {
	all, err := a.listSegments(ctx, log, after)
	if err != nil {
		return nil, err
	}
	var tooNew error
	genuine := func(ctx context.Context, o listed) (bool, error) {
		ok, err := a.judgeTrailer(ctx, o)
		if errors.Is(err, ErrTooNew) {
			tooNew, err = err, nil
		}
		return ok, err
	}
	sure := false
	if len(all) > 2*checkedEnds {
		slices.SortStableFunc(all, func(x, y listed) int { return cmp.Compare(x.key.First, y.key.First) })
		ends := slices.Clone(all[:checkedEnds])
		slices.SortStableFunc(all, func(x, y listed) int { return cmp.Compare(x.key.Last, y.key.Last) })
		ends, err = passing(ctx, append(ends, all[len(all)-checkedEnds:]...), genuine)
		sure = len(ends) == 2*checkedEnds
	}
	if err == nil && !sure {
		all, err = passing(ctx, all, genuine)
	}
	if err != nil {
		return nil, err
	}
	found, broken, err := a.describeAll(ctx, log, after, all)
	switch {
	case err != nil:
		return nil, err
	case errors.Is(broken, ErrTooNew):
		return found, broken
	}
	return found, tooNew
}

// listSegments lists a log's segment objects that end above the given LSN.
func (a *Archive) listSegments(ctx context.Context, log protocol.LogID, after protocol.LSN) (all []listed, err error) {
	err = a.walk(ctx, log, after, func(k Key, info objstore.Info) { all = append(all, listed{k, info.Size}) })
	return all, err
}
