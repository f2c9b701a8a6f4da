package read

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// firstWindow is short, because a caller often wants only the last few records.
	firstWindow = 256
	// mostWindows hides the latency of an object store.
	mostWindows = 8
	// archivedGrowth is large, because each step costs the latency of an object store.
	archivedGrowth = 64
)

// ScanBackward implements btrlog.Reader.ScanBackward.
func (r *Reader) ScanBackward(ctx context.Context, from, to protocol.LSN, lag Lag) iter.Seq2[Record, error] {
	if to >= protocol.MaxLSN { // no log gets that far, so it can only mean the end
		to = 0
	}
	return r.decrypted(ctx, r.stream(ctx, scanOp, from, Backward, func(ctx context.Context, out *sink) error {
		if to != 0 && from > to+1 { // swapped bounds would make an undo do nothing
			return failure.Invalid(scanOp, r.name, "the range from %d to %d is reversed; name the lower LSN first",
				from, to)
		}
		all, err := r.bounds(ctx, from, to, lag)
		if err != nil {
			return err
		}
		d := descent{reader: r, left: all, length: firstWindow, depth: 1, out: out}
		for d.left.from <= d.left.to && err == nil {
			err = d.run(ctx)
		}
		return err
	}))
}

// descent is the state of a backward scan.
type descent struct {
	reader *Reader
	out    *sink
	left   extent       // the records that the consumer has not got
	length protocol.LSN // of the next window
	depth  int          // how many windows may be under way
}

// run delivers windows until one is oversized. Those below it are then given up too, because their
// lengths came from the same wrong guess.
func (d *descent) run(ctx context.Context) error {
	var loading sync.WaitGroup
	defer loading.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var queue []*window
	for top := d.left.to; d.left.from <= d.left.to; queue = slices.Delete(queue, 0, 1) {
		for len(queue) < d.depth && top >= d.left.from {
			w := newWindow(extent{top - min(d.length-1, top-d.left.from), top})
			loading.Go(func() {
				defer close(w.done)
				w.load(ctx, d.reader.scanRange, d.out.free)
			})
			queue = append(queue, w)
			top = w.from - 1
		}

		w := queue[0]
		<-w.done
		d.length = lengthBelow(w)
		if w.oversized {
			d.depth = 1
			return nil
		}
		d.depth = min(2*d.depth, mostWindows)
		if err := d.deliver(ctx, w); err != nil {
			return err
		}
	}
	return nil
}

// lengthBelow returns the length of the windows below w. Several requests to a node are under way
// already, so larger ones would gain nothing there.
func lengthBelow(w *window) protocol.LSN {
	if len(w.chunks) > 0 && w.chunks[0].cold != nil {
		return w.nextLength(windowBytes, archivedGrowth)
	}
	return w.nextLength(chunkBytes/2, windowGrowth)
}

func (d *descent) deliver(ctx context.Context, w *window) error {
	if w.err != nil {
		return w.err
	}
	for _, c := range slices.Backward(w.chunks) {
		slices.Reverse(c.records)
		if !d.out.put(c) {
			return context.Cause(ctx)
		}
	}
	d.left.to = w.from - 1
	if missing, isGap := asGap(w.gap); isGap {
		return d.reader.wholeGap(*missing, extent{d.left.from, w.to})
	}
	return nil
}

// wholeGap extends a gap downwards within the range that a backward scan has left, as far as the
// metadata tells.
func (r *Reader) wholeGap(gap failure.Error, left extent) error {
	gap.To = min(gap.To, left.to)
	if lost, recorded := r.LostAt(gap.To); recorded {
		gap.From = max(lost.From, left.from)
	}
	if gap.To < r.client.TrimmedBefore(r.id) {
		gap.From = left.from
	}
	return &gap
}
