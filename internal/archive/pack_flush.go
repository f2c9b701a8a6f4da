package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// PackPlan is one range to be written into a pack.
type PackPlan struct {
	Plan   protocol.Segment
	Source RecordSource
}

// PackResult is the outcome of one PackPlan: the stored objects, as returned by Flush, or an error.
type PackResult struct {
	Objects []protocol.ArchivedObject
	Err     error
}

func compareKeys(a, b Key) int {
	return cmp.Or(cmp.Compare(a.Log, b.Log), cmp.Compare(a.Label, b.Label), cmp.Compare(a.First, b.First),
		cmp.Compare(a.Last, b.Last),
		cmp.Compare(a.Kind, b.Kind), slices.Compare(a.Hash[:], b.Hash[:]))
}

// FlushPack archives many short ranges together, using one pack per MaxPackBytes. Unlike Flush, it
// never checks for existing copies. Every plan must be fully committed (CLSN ≥ Last). The results
// are in the same order as the plans. A failing source does not affect the other plans.
func (a *Archive) FlushPack(ctx context.Context, plans []PackPlan) []PackResult {
	results := make([]PackResult, len(plans))
	order := make([]int, len(plans))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		p, q := &plans[i].Plan, &plans[j].Plan
		return cmp.Or(cmp.Compare(p.Log, q.Log), cmp.Compare(p.Label, q.Label), cmp.Compare(p.First, q.First),
			cmp.Compare(p.Last, q.Last), cmp.Compare(i, j))
	})
	buf := a.bodies.get()
	defer a.bodies.put(buf)
	p := packBuilder{limit: a.options.PackBytes}
	p.begin(*buf, 0)
	var in []int // the plans in the current pack
	put := func() {
		if len(in) == 0 {
			return
		}
		body, key := p.finish()
		*buf = body[:0]
		err := a.createPack(ctx, key, body)
		if err == nil {
			a.written.add(PackRef{Key: a.packName(key), Size: int64(len(body))})
		}
		for _, i := range in {
			if s := &plans[i].Plan; err == nil {
				results[i].Objects = []protocol.ArchivedObject{
					{Label: s.Label, First: s.First, Last: s.Last, CLSN: s.Last},
				}
			} else {
				results[i].Err = fmt.Errorf("archive: flushing log %v LSNs %d to %d in a pack: %w",
					s.Log, s.First, s.Last, err)
			}
		}
		in = in[:0]
		p.begin(*buf, 0)
	}
	for _, i := range order {
		s := &plans[i].Plan
		if s.CLSN < s.Last {
			results[i].Err = fmt.Errorf("%w: log %v LSNs %d to %d: only committed records go into a pack, "+
				"the watermark is %d", ErrSource, s.Log, s.First, s.Last, s.CLSN)
			continue
		}
		at := len(p.body)
		body, key, shape, err := build(p.body, *s, plans[i].Source, a.options.Compression)
		if err != nil {
			results[i].Err = err
			p.body = body[:at]
			continue
		}
		p.body = body
		p.added(key, at, 0, shape.compression, shape.content)
		in = append(in, i)
		if p.full() {
			put()
		}
	}
	put()
	return results
}

// createPack writes a pack if it is absent.
func (a *Archive) createPack(ctx context.Context, k packKey, body []byte) error {
	key := a.packName(k)
	info, created, err := a.createIfAbsent(ctx, key, body, nil)
	if err == nil && !created && info.Size != int64(len(body)) {
		err = fmt.Errorf("%w: %q has %d bytes, expected %d from its members", ErrDamaged, key, info.Size, len(body))
	}
	return err
}

// createIfAbsent creates an object whose key determines its content, unless the object exists. It
// never guesses the outcome (AR4). If it did not create the object, it has seen it, and returns its
// description. The node drops its own copy of the records on the strength of this result.
func (a *Archive) createIfAbsent(
	ctx context.Context, key string, body []byte, meta map[string]string,
) (info objstore.Info, created bool, err error) {
	for i := range a.options.Attempts {
		if i > 0 {
			if e := a.pause(ctx, i); e != nil {
				return info, false, unavailable(i, errors.Join(e, err))
			}
		}
		info, created, err = objstore.Create(ctx, counted{Store: a.store, counts: &a.counts}, key, body, meta)
		if errors.Is(err, objstore.ErrUnknown) {
			// If the object is absent, retrying is safe even if the first write still arrives,
			// because both writes create the same object (AR4).
			var unseen error
			info, unseen = a.head(ctx, key)
			if errors.Is(unseen, ErrUnavailable) {
				return info, false, unseen
			}
			if !errors.Is(unseen, objstore.ErrNotFound) {
				err = unseen
			}
		}
		switch {
		case created:
			a.counts.flushed.Add(1)
			return info, true, nil
		case err == nil:
			a.counts.found.Add(1)
			return info, false, nil
		case errors.Is(err, objstore.ErrDamaged):
			return info, false, fmt.Errorf("%w: %q: %w", ErrDamaged, key, err)
		case !transient(err):
			return info, false, err
		case ctx.Err() != nil:
			return info, false, unavailable(i+1, err)
		}
	}
	return info, false, unavailable(a.options.Attempts, err)
}
