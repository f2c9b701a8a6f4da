package index

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
)

// A listing is sequential, because each page begins where the last one ended. But the index knows
// most names already, so it can cut the listing into stretches and list them at once.

const (
	// maxStretches bounds the concurrent listings.
	maxStretches = 16
	// stretchPages is the least length of a stretch, whose last page is partly wasted.
	stretchPages = 4
	// samplesPerStretch is the number of names from which the end of a stretch is estimated.
	samplesPerStretch = 64
)

// stretch is the part of the listing after from, up to and including through. A zero through is
// the end.
type stretch struct{ from, through meta.Cursor }

// list returns the listed records that differ from the index, and marks all as listed.
func (x *Index) list(ctx context.Context, began uint64) (changed []meta.Listed, _ error) {
	first, next, err := x.page(ctx, "")
	if err != nil {
		return nil, err
	}
	if next == "" {
		return x.compare(first, began), nil
	}
	if err := x.Recall(ctx); err != nil {
		return nil, err
	}
	changed = x.compare(first, began)
	err = each(ctx, x.catalog.Ahead(), x.stretches(next), func(ctx context.Context, s stretch) ([]meta.Listed, error) {
		return x.listStretch(ctx, s, began)
	}, func(more []meta.Listed) { changed = append(changed, more...) })
	return changed, err
}

// page counts as progress only if it has a record, so a listing of other keys does not go on for
// ever.
func (x *Index) page(ctx context.Context, from meta.Cursor) ([]meta.Listed, meta.Cursor, error) {
	listed, next, err := x.catalog.ListLogs(ctx, x.prefix, from)
	if len(listed) > 0 {
		timelimit.Progress(ctx)
	}
	return listed, next, err
}

func (x *Index) listStretch(ctx context.Context, s stretch, began uint64) (changed []meta.Listed, _ error) {
	beyond := func(c meta.Cursor) bool { return s.through != "" && c > s.through }
	for from := s.from; from != "" && !beyond(from); {
		page, next, err := x.page(ctx, from)
		if err != nil {
			return nil, err
		}
		page = slices.DeleteFunc(page, func(l meta.Listed) bool { return beyond(meta.CursorAfter(l.Name)) })
		changed = append(changed, x.compare(page, began)...)
		from = next
	}
	return changed, nil
}

// compare marks the names of a page as listed, and returns those whose version is not the index's.
func (x *Index) compare(page []meta.Listed, began uint64) (changed []meta.Listed) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, l := range page {
		s, known := x.slots[l.Name]
		if known {
			s.listed = max(s.listed, began)
			x.slots[l.Name] = s
		}
		if l.Version == 0 || l.Version != s.version {
			changed = append(changed, l)
		}
	}
	return changed
}

// stretches cuts the listing after a cursor into parts of about the same length.
func (x *Index) stretches(from meta.Cursor) []stretch {
	x.mu.Lock()
	count := min(len(x.slots)/(stretchPages*meta.PageNames), maxStretches)
	var sample []meta.Cursor
	for name := range x.slots { // in random order
		if len(sample) == count*samplesPerStretch {
			break
		}
		sample = append(sample, meta.CursorAfter(name))
	}
	x.mu.Unlock()
	slices.Sort(sample)
	var all []stretch
	for i := samplesPerStretch; i < len(sample); i += samplesPerStretch {
		if sample[i] > from {
			all = append(all, stretch{from: from, through: sample[i]})
			from = sample[i]
		}
	}
	return append(all, stretch{from: from})
}
