package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// Lack is a property that a store did not show in [SelfTest].
type Lack struct {
	Property string // for example "listing in key order"
	// Needed is true if archived records cannot be read reliably without the property. Otherwise
	// the store is usable, and Err says what the lack costs.
	Needed bool
	Err    error
}

func (l *Lack) Error() string { return l.Property + " does not work: " + l.Err.Error() }
func (l *Lack) Unwrap() error { return l.Err }

// SelfTest tests the properties of a store that BtrLog uses. It returns an error if the store
// cannot be written or does not enforce write conditions; see [Probe]. Otherwise it returns the
// other properties that the store lacks: reporting a missing object, ranged reads, metadata,
// listings and deletion. A Lack whose error is [Retryable] may go away.
func SelfTest(ctx context.Context, s Store, prefix string) ([]*Lack, error) {
	p := newProber(ctx, s, prefix)
	if err := p.run(); err != nil {
		_ = p.deletion() // leftover objects are harmless, because their names are never reused
		return nil, selfTestError(s, err)
	}

	absence := &property{name: "reporting a missing object", needed: true, run: p.absence}
	ranges := &property{name: "reading a range", needed: true, run: p.ranges}
	metadata := &property{name: "storing metadata", run: p.metadata}
	listing := &property{name: "listing by prefix, in key order", needed: true, run: p.listing}
	pages := &property{name: "listing in pages, after a given key", needed: true, run: p.pages}
	slashes := &property{name: "listing a slash in byte order", needed: true, run: p.slashOrder}
	// A sound store passes at the first attempt, so only the repetitions take turns.
	_ = together(absence.attempt, ranges.attempt, metadata.attempt, listing.attempt, pages.attempt, slashes.attempt)

	var lacks []*Lack
	test := func(t *property) bool {
		err := t.settle(ctx)
		if err != nil {
			lacks = append(lacks, &Lack{t.name, t.needed && !errors.Is(err, errNotListed), err})
		}
		return err == nil
	}
	test(absence)
	test(ranges)
	test(metadata)
	if test(listing) {
		test(pages)
		test(slashes)
		test(&property{name: "listing an object's own ETag", run: p.etags})
	}
	test(&property{name: "deleting", run: p.deletion})
	return lacks, nil
}

// property is one test of SelfTest.
type property struct {
	name   string
	needed bool
	run    func() error
	passed bool
}

// attempt runs the test ahead of its turn. A failure then does not count.
func (t *property) attempt() error {
	err := t.run()
	t.passed = err == nil
	return err
}

// settle repeats the test until it has passed, or cannot.
func (t *property) settle(ctx context.Context) error {
	if t.passed {
		return nil
	}
	err := t.run()
	pauses := retry.Backoff{First: propertyPause, Longest: (propertyTries - 1) * propertyPause}
	for try := 1; try < propertyTries && mayPass(err) && retry.Sleep(ctx, pauses.Next()) == nil; try++ {
		err = t.run()
	}
	return err
}

func selfTestError(s Store, err error) error {
	return fmt.Errorf("objstore %s: start-up self-test: %w", s, err)
}

const (
	propertyTries = 4
	propertyPause = 25 * time.Millisecond

	// The sample is written after another key, but sorts first.
	sampleName = "a"
	sampleBody = "0123456789"
)

// probeMetadata is stored with every scratch object.
var probeMetadata = map[string]string{"btrlog-probe": "00ff"}

// errNotListed is no proof of a defect, because listings may lag.
var errNotListed = errors.New("new objects are not listed yet, so the test is incomplete; " +
	"the listing lag that clients assume must cover the delay")

// mayPass reports whether a test that failed with err is worth repeating.
func mayPass(err error) bool {
	return err != nil && !errors.Is(err, ErrDenied) && !errors.Is(err, ErrInvalid)
}

func (p *prober) sample() string { return p.base + "-" + sampleName }
func (p *prober) absent() string { return p.base + "-absent" }

// wantAbsent checks that Get and Head say that the key does not exist.
func (p *prober) wantAbsent(key string) error {
	var get, head error
	var wg sync.WaitGroup
	wg.Go(func() { _, _, get = ReadAll(p.ctx, p.s, key, 1024) })
	_, head = p.s.Head(p.ctx, key)
	wg.Wait()
	for _, err := range []error{get, head} {
		if err == nil {
			return fmt.Errorf("%q can be read, but should not exist", key)
		} else if kindOf(err) != ErrNotFound {
			return err
		}
	}
	return nil
}

func (p *prober) absence() error { return p.wantAbsent(p.absent()) }

func (p *prober) ranges() error {
	return together(
		func() error { return p.readRange(Range{Offset: 0, Length: 1}) },
		func() error { return p.readRange(Range{Offset: 3, Length: 4}) },
		func() error { return p.readRange(Range{Offset: 8, Length: 2}) },
	)
}

func (p *prober) readRange(r Range) error {
	body, info, err := p.s.Get(p.ctx, p.sample(), r)
	if err != nil {
		return err
	}
	got, err := io.ReadAll(io.LimitReader(body, 1024))
	_ = body.Close() // the read has reported any error
	if err != nil {
		return err
	}
	if want := sampleBody[r.Offset:][:r.Length]; string(got) != want || info.Size != int64(len(sampleBody)) {
		return fmt.Errorf("got %q of an object of %d bytes, want %q of %d", got, info.Size, want, len(sampleBody))
	}
	return nil
}

func (p *prober) metadata() error {
	info, err := p.s.Head(p.ctx, p.sample())
	if err != nil {
		return err
	}
	p.ownETag = info.ETag
	for name, want := range probeMetadata {
		if got := info.Metadata[name]; got != want || info.Size != int64(len(sampleBody)) {
			return fmt.Errorf("an object of %d bytes with %s=%s came back as one of %d with %q; without metadata, "+
				"the last records of a failed writer cannot be read from the archive alone",
				len(sampleBody), name, want, info.Size, got)
		}
	}
	return nil
}

// list fetches one page of the scratch keys, and checks it against the request. The prefix does not
// end in a slash.
func (p *prober) list(after string, limit int) (keys []string, more bool, err error) {
	page, err := p.s.List(p.ctx, p.base, after, limit)
	if err != nil {
		return nil, false, err
	}
	if len(page.Objects) > limit {
		return nil, false, fmt.Errorf("a page has %d objects, the limit was %d", len(page.Objects), limit)
	}
	for _, o := range page.Objects {
		switch {
		case !slices.Contains(p.keys, o.Key):
			return nil, false, fmt.Errorf("%q is listed under the prefix %q", o.Key, p.base)
		case o.Key <= after:
			return nil, false, fmt.Errorf("%q is listed after %q", o.Key, after)
		case o.ETag == "", o.Key == p.sample() && o.Size != int64(len(sampleBody)):
			return nil, false, fmt.Errorf("%q is listed with the wrong size (%d) or without an ETag", o.Key, o.Size)
		}
		if o.Key == p.sample() {
			p.listedETag = o.ETag
		}
		keys, after = append(keys, o.Key), o.Key
	}
	return keys, page.More, nil
}

func (p *prober) listing() error {
	keys, _, err := p.list("", MaxListLimit)
	if err == nil && len(keys) < len(p.keys) {
		// A store that refuses to start after a key does so whatever it lists.
		if _, _, err = p.list(p.sample(), MaxListLimit); err == nil {
			err = errNotListed
		}
	}
	return err
}

func (p *prober) pages() error {
	// The archive also starts listings after keys that do not exist.
	after := p.sample() + "~"
	want := slices.Sorted(slices.Values(p.keys))[1:]
	var got []string
	for more := true; more; {
		keys, again, err := p.list(after, len(want)/2+1)
		if err != nil {
			return err
		}
		got = append(got, keys...)
		more = again && len(keys) > 0
		if more {
			after = keys[len(keys)-1]
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("the pages hold %d of %d objects", len(got), len(want))
	}
	return nil
}

// etags compares what the earlier tests have seen.
func (p *prober) etags() error {
	if p.ownETag == "" || p.ownETag == p.listedETag {
		return nil
	}
	return fmt.Errorf("an object with the ETag %s is listed with %s; every record will look changed, "+
		"so each scan will read all logs", p.ownETag, p.listedETag)
}

// deletion removes the scratch objects.
func (p *prober) deletion() error {
	var wg sync.WaitGroup
	keys := slices.Concat(p.keys, p.orderKeys())
	failed := make([]error, len(keys))
	for i, k := range keys {
		wg.Go(func() { failed[i] = p.s.Delete(p.ctx, k) })
	}
	wg.Wait()
	err := cmp.Or(failed...)
	if err == nil {
		err = p.wantAbsent(p.sample())
	}
	if err != nil {
		return fmt.Errorf("%w; trims and deleted logs will free no space", err)
	}
	return nil
}
