package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Keys of an object's metadata. The format version is decimal. The other values have 16 hexadecimal
// digits.
const (
	metaCLSN     = "btrlog-clsn"
	metaSegStart = "btrlog-seg-start"
	metaFormat   = "btrlog-format"
)

func metadata(plan protocol.Segment, c Compression) map[string]string {
	h := head{compression: c, positions: plan.Positions}
	return map[string]string{
		metaCLSN:     fmt.Sprintf("%016x", uint64(plan.CLSN)),
		metaSegStart: fmt.Sprintf("%016x", uint64(plan.SegStart)),
		metaFormat:   strconv.Itoa(int(h.version())),
	}
}

// clsnOf returns an object's cLSN. Missing or malformed metadata proves nothing.
func clsnOf(k Key, meta map[string]string) protocol.LSN {
	v, ok := parseHex16(meta[metaCLSN])
	if !ok || v > uint64(protocol.MaxLSN) {
		v = 0
	}
	if k.Kind == Committed {
		return max(k.Last, protocol.LSN(v))
	}
	return protocol.LSN(v)
}

// pause backs off before retry i, counting from 1.
func (a *Archive) pause(ctx context.Context, i int) error {
	d := min(backoffMin<<min(i-1, 16), backoffMax)
	if err := a.options.Sleep(ctx, d/2+time.Duration(a.options.Rand()*float64(d/2))); err != nil {
		return cmp.Or(retry.Ended(ctx), err) // the context's cause must not pass for the archive's error
	}
	return nil
}

// transient reports whether a failed read can be retried.
func transient(err error) bool { return objstore.Retryable(err) || errors.Is(err, objstore.ErrUnknown) }

// retry calls try until it gets a definite reply, at most Options.Attempts times.
func (a *Archive) retry(ctx context.Context, try func() error) error {
	var err error
	for i := range a.options.Attempts {
		if i > 0 {
			if e := a.pause(ctx, i); e != nil {
				return unavailable(i, errors.Join(e, err))
			}
		}
		if err = try(); err == nil || !transient(err) {
			return err
		}
		if ctx.Err() != nil {
			return unavailable(i+1, err)
		}
	}
	return unavailable(a.options.Attempts, err)
}

func unavailable(tries int, err error) error {
	return fmt.Errorf("%w: gave up after %d tries: %w", ErrUnavailable, tries, err)
}

// counted counts the requests that objstore.Create makes.
type counted struct {
	objstore.Store
	counts *counts
}

func (c counted) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	info, err := c.Store.Put(ctx, key, body, meta, cond)
	c.counts.add(opPut, err, len(body))
	return info, err
}

func (c counted) Head(ctx context.Context, key string) (objstore.Info, error) {
	info, err := c.Store.Head(ctx, key)
	c.counts.add(opHead, err, 0)
	return info, err
}

func (a *Archive) head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = a.retry(ctx, func() error {
		info, err = a.store.Head(ctx, key)
		a.counts.add(opHead, err, 0)
		return err
	})
	if err == nil {
		timelimit.Progress(ctx)
	}
	return info, err
}

// list fetches one page. It reports progress to the time limit only if the page is the last one or
// contains an archive key. An endless listing of unrelated keys therefore times out.
func (a *Archive) list(ctx context.Context, prefix, startAfter string, limit int) (page objstore.Page, err error) {
	err = a.retry(ctx, func() error {
		page, err = a.store.List(ctx, prefix, startAfter, limit)
		a.counts.add(opList, err, 0)
		return err
	})
	if err == nil && (!page.More || slices.ContainsFunc(page.Objects, a.known)) {
		timelimit.Progress(ctx)
	}
	return page, err
}

// known reports whether o has the key of a segment object or a pack.
func (a *Archive) known(o objstore.Info) bool {
	if _, err := a.ParseKey(o.Key); err == nil {
		return true
	}
	_, err := a.parsePackName(o.Key)
	return err == nil
}

// getRange reads n bytes at offset, reusing buf if it is large enough. The caller must limit n. The
// size argument is the object's size from the listing. Only a damaged object is replaced (AR4), so
// any other size indicates damage.
func (a *Archive) getRange(ctx context.Context, key string, size, offset, n int64, buf []byte) ([]byte, error) {
	if offset+n > size {
		// The range comes from a footer that was read earlier, so the object has since been
		// truncated.
		return nil, fmt.Errorf("%w: %q: the listing says %d bytes, its records need %d",
			ErrDamaged, key, size, offset+n)
	}
	if int64(cap(buf)) < n {
		buf = make([]byte, n)
	}
	buf = buf[:n]
	err := a.retry(ctx, func() error {
		err := a.getOnce(ctx, key, size, offset, buf)
		a.counts.add(opGet, err, len(buf))
		return err
	})
	if errors.Is(err, objstore.ErrInvalid) && !transient(err) {
		err = a.explainRefusal(ctx, key, size, err)
	}
	switch {
	case objstore.Lost(err):
		return nil, fmt.Errorf("%w: %q: %w", ErrDamaged, key, err)
	case err != nil:
		return nil, fmt.Errorf("archive: reading %q: %w", key, err)
	}
	return buf, nil
}

// explainRefusal finds out why the store has called a read invalid. The range may start past the
// end of a truncated object. But a store may answer any other fault in the same way, so
// only the object's size proves damage.
func (a *Archive) explainRefusal(ctx context.Context, key string, size int64, refusal error) error {
	info, err := a.head(ctx, key)
	switch {
	case objstore.Lost(err):
		return err
	case err == nil && info.Size != size:
		return a.wrongSize(key, info.Size, size)
	}
	return refusal
}

func (a *Archive) wrongSize(key string, size, listed int64) error {
	return &objstore.Error{Store: a.store.String(), Op: "get", Key: key, Kind: objstore.ErrDamaged,
		Err: fmt.Errorf("object has %d bytes, the listing said %d", size, listed)}
}

func (a *Archive) getOnce(ctx context.Context, key string, size, offset int64, buf []byte) error {
	r, info, err := a.store.Get(ctx, key, objstore.Range{Offset: offset, Length: int64(len(buf))})
	if err != nil {
		return err
	}
	defer r.Close()
	fail := func(kind error, format string, args ...any) error {
		return &objstore.Error{
			Store: a.store.String(),
			Op:    "get",
			Key:   key,
			Kind:  kind,
			Err:   fmt.Errorf(format, args...),
		}
	}
	if info.Size != size {
		return a.wrongSize(key, info.Size, size)
	}
	if n, err := io.ReadFull(timelimit.Reader(ctx, r), buf); err != nil {
		if e := (*objstore.Error)(nil); errors.As(err, &e) {
			return err
		}
		return fail(objstore.ErrUnavailable, "body ended after %d of %d bytes: %w", n, len(buf), err)
	}
	// Read to EOF, because that is where a backend reports damage or truncation.
	var one [1]byte
	n, err := r.Read(one[:])
	for n == 0 && err == nil {
		n, err = r.Read(one[:])
	}
	if n != 0 {
		return fail(objstore.ErrUnavailable, "body is longer than the %d bytes asked for", len(buf))
	}
	if err != io.EOF {
		return err
	}
	return nil
}
