package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"
)

const (
	probeRacers  = 8
	probeRounds  = 4
	probeRetries = 20
)

// Probe tests whether BtrLog can run on the store. If it cannot, the error names the property that
// is broken. Without write conditions, two writers could both believe that they own a log. For the
// other properties, the error wraps the first [Lack] of [SelfTest] that is needed.
//
// Probe uses scratch keys under prefix and deletes them afterwards. It tests each condition with
// sequential requests. Meanwhile, it makes 8 writers race, 12 times on 8 keys. The whole test takes
// about 150 requests. A store that violates a condition only rarely can still pass the probe.
// Several processes may probe a store concurrently.
func Probe(ctx context.Context, s Store, prefix string) error {
	lacks, err := SelfTest(ctx, s, prefix)
	for _, l := range lacks {
		if l.Needed {
			return selfTestError(s, l)
		}
	}
	return err
}

func newProber(ctx context.Context, s Store, prefix string) *prober {
	var id [12]byte
	rand.Read(id[:])
	p := &prober{ctx: ctx, s: s, base: "probe-" + hex.EncodeToString(id[:])}
	if prefix != "" {
		p.base = prefix + "/" + p.base
	}
	return p
}

type prober struct {
	ctx  context.Context
	s    Store
	base string
	keys []string

	ownETag, listedETag string // of the sample, by Head and by List
}

func (p *prober) key(name string) string {
	k := p.base + "-" + name
	p.keys = append(p.keys, k)
	return k
}

// ErrBrokenCondition is matched by an error of [Probe] or [SelfTest] that shows that the store does
// not enforce a write condition.
var ErrBrokenCondition = errors.New("a write condition is broken")

// brokenCondition is the ErrBrokenCondition of the condition that it names.
type brokenCondition string

func (c brokenCondition) Error() string      { return string(c) + " is broken" }
func (brokenCondition) Is(target error) bool { return target == ErrBrokenCondition }

const (
	createBroken  brokenCondition = "create-if-absent (If-None-Match: *)"
	replaceBroken brokenCondition = "replace-if-match (If-Match)"
)

// together runs steps at once, and returns the first error in their order. Each request to a store
// in a cloud takes tens of milliseconds, for which a node's start waits.
func together(steps ...func() error) error {
	failed := make([]error, len(steps))
	var wg sync.WaitGroup
	for i, step := range steps {
		wg.Go(func() { failed[i] = step() })
	}
	wg.Wait()
	return cmp.Or(failed...)
}

// run tests the conditions, and writes the sample. Each test has its own key, because some stores
// allow only one write per object per second.
func (p *prober) run() error {
	created, replaced, sample := p.key("create"), p.key("replace"), p.key(sampleName)
	steps := []func() error{
		func() error {
			if err := p.create(created); err != nil {
				return err
			}
			return p.mustPut(sample, sampleBody, IfAbsent())
		},
		p.replaceAbsent,
		func() error { return p.replace(replaced) },
	}
	for _, key := range p.orderKeys() {
		steps = append(steps, func() error { return p.mustPut(key, "first", IfAbsent()) })
	}
	for round := range probeRounds {
		contested := p.key(fmt.Sprintf("race%d", round))
		given := p.key(fmt.Sprintf("swap%d", round))
		steps = append(steps,
			func() error { return p.raceToCreateAndReplace(contested) },
			func() error { return p.raceToReplace(given) })
	}
	return together(steps...)
}

func (p *prober) raceToCreateAndReplace(key string) error {
	info, err := p.race(key, "create", IfAbsent(), createBroken)
	if err == nil {
		_, err = p.race(key, "swap", IfMatch(info.ETag), replaceBroken)
	}
	return err
}

func (p *prober) raceToReplace(key string) error {
	if err := p.mustPut(key, "first", Always()); err != nil {
		return err
	}
	info, err := p.readBack(key, "first")
	if err == nil {
		_, err = p.race(key, "swap", IfMatch(info.ETag), replaceBroken)
	}
	return err
}

// broken attributes err to a broken condition, unless err is an access or availability error.
func broken(condition brokenCondition, what string, err error) error {
	if errors.Is(err, ErrDenied) || Retryable(err) {
		return fmt.Errorf("%s: %w", what, err)
	}
	return fmt.Errorf("%w: %s: %w", condition, what, err)
}

func (p *prober) create(key string) error {
	if err := p.mustPut(key, "first", IfAbsent()); err != nil {
		return broken(createBroken, "creating a fresh key", err)
	}
	if err := p.mustFail(key, "second", IfAbsent()); err != nil {
		return broken(createBroken, "creating a key that exists", err)
	}
	if _, err := p.readBack(key, "first"); err != nil {
		return broken(createBroken, "reading the key", err)
	}
	return nil
}

func (p *prober) replaceAbsent() error {
	err := p.mustFail(p.absent(), "zero", IfMatch("d41d8cd98f00b204e9800998ecf8427e"))
	if err == nil {
		return nil
	}
	_ = p.s.Delete(p.ctx, p.absent()) // the store may have created it
	return broken(replaceBroken, "replacing an absent key", err)
}

func (p *prober) replace(key string) error {
	if err := p.mustPut(key, "first", Always()); err != nil {
		return err
	}
	first, err := p.readBack(key, "first")
	if err != nil {
		return err
	}
	if err := p.mustPut(key, "second", IfMatch(first.ETag)); err != nil {
		return broken(replaceBroken, "replacing the current version", err)
	}
	if err := p.mustFail(key, "third", IfMatch(first.ETag)); err != nil {
		return broken(replaceBroken, "replacing an old version", err)
	}
	if _, err := p.readBack(key, "second"); err != nil {
		return broken(replaceBroken, "reading the key", err)
	}
	return nil
}

// put writes an object and retries after retryable errors. It does not retry an unknown outcome.
func (p *prober) put(key, body string, c Condition) error {
	pause := 5 * time.Millisecond
	for try := 1; ; try++ {
		_, err := p.s.Put(p.ctx, key, []byte(body), probeMetadata, c)
		if err == nil || !Retryable(err) || try == probeRetries {
			return err
		}
		// Add jitter so that the rejected writers do not collide again.
		if !p.wait(pause/2 + mathrand.N(pause)) {
			return err
		}
		pause = min(2*pause, 500*time.Millisecond)
	}
}

// wait pauses, and reports whether the test may go on.
func (p *prober) wait(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-p.ctx.Done():
		return false
	}
}

func (p *prober) mustPut(key, body string, c Condition) error {
	for try := 1; ; try++ {
		err := p.put(key, body, c)
		if !errors.Is(err, ErrPrecondition) && !errors.Is(err, ErrUnknown) {
			return err
		}
		// An earlier attempt may have succeeded although its reply was lost.
		if _, readErr := p.readBack(key, body); readErr == nil {
			return nil
		}
		if errors.Is(err, ErrPrecondition) || try == probeRetries || p.ctx.Err() != nil {
			return err
		}
	}
}

func (p *prober) mustFail(key, body string, c Condition) error {
	err := p.put(key, body, c)
	switch {
	case errors.Is(err, ErrPrecondition), errors.Is(err, ErrUnknown):
		return nil // the following read resolves an unknown outcome
	case err == nil:
		return fmt.Errorf("the store accepted it; it ignores the condition")
	}
	return err
}

func (p *prober) readBack(key, want string) (Info, error) {
	var err error
	for range 3 {
		var body []byte
		var info Info
		if body, info, err = ReadAll(p.ctx, p.s, key, 1024); err == nil {
			if string(body) != want {
				return info, fmt.Errorf("%q holds %q after %q was written", key, body, want)
			}
			return info, nil
		}
		if !errors.Is(err, ErrUnavailable) {
			break
		}
	}
	return Info{}, err
}

// race runs concurrent writes with the same condition and returns the winner's version.
func (p *prober) race(key, name string, c Condition, condition brokenCondition) (Info, error) {
	var (
		wg      sync.WaitGroup
		ready   sync.WaitGroup
		results [probeRacers]error
	)
	body := func(i int) string { return fmt.Sprintf("%s of %s by writer %d", name, p.base, i) }
	ready.Add(probeRacers)
	for i := range probeRacers {
		wg.Go(func() {
			ready.Done()
			ready.Wait()
			results[i] = p.put(key, body(i), c)
		})
	}
	wg.Wait()
	var winners []int
	open := false
	for i, err := range results {
		switch {
		case err == nil:
			winners = append(winners, i)
		case errors.Is(err, ErrUnknown), Retryable(err):
			open = true
		case !errors.Is(err, ErrPrecondition):
			return Info{}, err
		}
	}
	if len(winners) > 1 {
		return Info{}, fmt.Errorf("%w under concurrency: writers %v all succeeded on one key", condition, winners)
	}
	got, info, err := ReadAll(p.ctx, p.s, key, 1024)
	if err != nil {
		return Info{}, fmt.Errorf("reading %q after a race: %w", key, err)
	}
	if len(winners) == 1 && string(got) != body(winners[0]) {
		return Info{}, fmt.Errorf("%w under concurrency: writer %d succeeded but the key holds %q",
			condition, winners[0], got)
	}
	if len(winners) == 0 && !open {
		for i := range probeRacers {
			// An SDK that retries can turn a lost reply into a failed precondition.
			if string(got) == body(i) {
				return info, nil
			}
		}
		return Info{}, fmt.Errorf("%w under concurrency: all writers were refused", condition)
	}
	return info, nil
}
