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

	"github.com/btrlog/btrlog/retry"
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
	err := p.run()
	if err == nil {
		err = p.mustPut(p.key(sampleName), sampleBody, IfAbsent())
	}
	if err != nil {
		_ = p.deletion() // leftover objects are harmless, because their names are never reused
		return nil, selfTestError(s, err)
	}
	var lacks []*Lack
	test := func(property string, needed bool, run func() error) bool {
		err := run()
		pauses := retry.Backoff{First: propertyPause, Longest: (propertyTries - 1) * propertyPause}
		for try := 1; try < propertyTries && mayPass(err) && retry.Sleep(p.ctx, pauses.Next()) == nil; try++ {
			err = run()
		}
		if err != nil {
			lacks = append(lacks, &Lack{property, needed && !errors.Is(err, errNotListed), err})
		}
		return err == nil
	}
	test("reporting a missing object", true, p.absence)
	test("reading a range", true, p.ranges)
	test("storing metadata", false, p.metadata)
	if test("listing by prefix, in key order", true, p.listing) {
		test("listing in pages, after a given key", true, p.pages)
	}
	test("deleting", false, p.deletion)
	return lacks, nil
}

func selfTestError(s Store, err error) error {
	return fmt.Errorf("objstore %s: start-up self-test: %w", s, err)
}

const (
	propertyTries = 4
	propertyPause = 25 * time.Millisecond

	// The sample is written last, but sorts first.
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

// wantAbsent checks that Get and Head say that the key does not exist.
func (p *prober) wantAbsent(key string) error {
	_, _, get := ReadAll(p.ctx, p.s, key, 1024)
	_, head := p.s.Head(p.ctx, key)
	for _, err := range []error{get, head} {
		if err == nil {
			return fmt.Errorf("%q can be read, but should not exist", key)
		} else if kindOf(err) != ErrNotFound {
			return err
		}
	}
	return nil
}

func (p *prober) absence() error { return p.wantAbsent(p.base + "-absent") }

func (p *prober) ranges() error {
	for _, r := range []Range{{Offset: 0, Length: 1}, {Offset: 3, Length: 4}, {Offset: 8, Length: 2}} {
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
	}
	return nil
}

func (p *prober) metadata() error {
	info, err := p.s.Head(p.ctx, p.sample())
	if err != nil {
		return err
	}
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

// deletion removes the scratch objects.
func (p *prober) deletion() error {
	var wg sync.WaitGroup
	failed := make([]error, len(p.keys))
	for i, k := range p.keys {
		wg.Go(func() { failed[i] = p.s.Delete(p.ctx, k) })
	}
	wg.Wait()
	err := cmp.Or(failed...)
	if err == nil && slices.Contains(p.keys, p.sample()) {
		err = p.wantAbsent(p.sample())
	}
	if err != nil {
		return fmt.Errorf("%w; trims and deleted logs will free no space", err)
	}
	return nil
}
