// Package renew keeps the keys of the issuers in auth.DiscoveryFile up to date. It decides when to
// fetch, and leaves the fetching to its caller.
//
// Only the node's own files name a URL. A token, which anybody can send, only makes a fetch come
// earlier, and at most once in demandGap for each issuer.
package renew

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

const (
	// renewEvery bounds how long a key stays valid after its issuer has withdrawn it.
	renewEvery = 5 * time.Minute
	retryEvery = 30 * time.Second
	demandGap  = 10 * time.Second
	// fetchTimeout limits a fetch, and awaitTimeout how long a request waits for one.
	fetchTimeout = 10 * time.Second
	awaitTimeout = 2 * time.Second
	// staleAfter is how long fetches may fail before that is a warning, if there are fetched keys.
	staleAfter = time.Hour
	// filesEvery is how often the renewer looks for changed files and due fetches.
	filesEvery = time.Second
	// maxAsked bounds the key ids that are remembered for an issuer.
	maxAsked = 64
)

// ErrPending means that a token can be neither accepted nor refused yet. Its sender should retry.
var ErrPending = errors.New("the node does not know the token's key, and has not been able to ask the issuer yet")

// Fetch returns an issuer's JWK set. It must return when ctx ends.
type Fetch func(ctx context.Context, d auth.Discovery) ([]byte, error)

// Config holds the parts of a Renewer.
type Config struct {
	Files *auth.Files
	Fetch Fetch
	// Saved is the last argument of Save before a restart, or nil.
	Saved  []byte
	Save   func([]byte) error
	Logger *slog.Logger
}

// Renewer renews the keys. It is safe for concurrent use.
type Renewer struct {
	cfg  Config
	wake chan struct{}

	saving sync.Mutex
	saved  map[string]string // JWK sets by issuer; guarded by saving

	mu      sync.Mutex
	issuers map[string]*issuer
}

type issuer struct {
	source   auth.Discovery
	fetching bool
	due      time.Time     // of the next fetch that nobody has asked for
	demanded time.Time     // when the last fetch began that somebody had asked for
	done     chan struct{} // closed and replaced after each fetch
	// asked holds the unknown key ids for the next fetch, and checked those that a fetch has
	// followed, oldest first.
	asked, checked []string

	hasKeys      bool
	problem      error // of the last fetch
	failingSince time.Time
	failures     uint64
}

// New returns a renewer, and makes the files trust the saved keys.
func New(cfg Config) *Renewer {
	r := &Renewer{cfg: cfg, wake: make(chan struct{}, 1), saved: map[string]string{}, issuers: map[string]*issuer{}}
	var saved map[string]string
	if err := json.Unmarshal(cfg.Saved, &saved); err != nil && cfg.Saved != nil {
		cfg.Logger.Warn("the saved keys of the issuers are damaged; the next fetch replaces them", "error", err)
	}
	r.follow(cfg.Files.Current().Discovery)
	for name, s := range r.issuers {
		if s.hasKeys = cfg.Files.TrustKeys(name, []byte(saved[name])) == nil; s.hasKeys {
			r.saved[name] = saved[name]
		}
	}
	return r
}

// follow adopts the list in the files. Callers hold mu.
func (r *Renewer) follow(sources []auth.Discovery) {
	maps.DeleteFunc(r.issuers, func(name string, _ *issuer) bool {
		return !slices.ContainsFunc(sources, func(d auth.Discovery) bool { return d.Issuer == name })
	})
	for _, d := range sources {
		if s := r.issuers[d.Issuer]; s == nil {
			r.issuers[d.Issuer] = &issuer{source: d, done: make(chan struct{})}
		} else if s.source != d {
			s.source = d
			s.due = time.Time{}
		}
	}
}

// Run fetches keys until ctx ends. One issuer never waits for another.
func (r *Renewer) Run(ctx context.Context) {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	ticker := time.NewTicker(filesEvery)
	defer ticker.Stop()
	for ctx.Err() == nil {
		sources := r.cfg.Files.Current().Discovery
		now := time.Now()
		r.mu.Lock()
		r.follow(sources)
		for _, s := range r.issuers {
			demanded := len(s.asked) > 0 && now.Sub(s.demanded) >= demandGap
			if s.fetching || !demanded && now.Before(s.due) {
				continue
			}
			if demanded {
				s.demanded = now
			}
			source := s.source
			asked := s.asked
			s.fetching = true
			s.asked = nil
			fetches.Go(func() { r.renew(ctx, s, source, asked) })
		}
		r.mu.Unlock()
		select {
		case <-ticker.C:
		case <-r.wake:
		case <-ctx.Done():
		}
	}
}

func (r *Renewer) renew(ctx context.Context, s *issuer, source auth.Discovery, asked []string) {
	limited, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	set, err := r.cfg.Fetch(limited, source)
	if err == nil {
		err = r.cfg.Files.TrustKeys(source.Issuer, set)
	}
	if err != nil && ctx.Err() == nil {
		r.cfg.Logger.Warn("cannot fetch an issuer's keys; the last ones stay in force",
			"issuer", source.Issuer, "error", err)
	}
	r.mu.Lock()
	s.finish(time.Now(), asked, err)
	r.mu.Unlock()
	r.wakeUp() // a token may have asked meanwhile
	if err == nil {
		r.save(source.Issuer, string(set))
	}
}

func (s *issuer) finish(now time.Time, asked []string, err error) {
	if s.problem == nil {
		s.failingSince = now
	}
	s.problem = err
	if err != nil {
		s.due = now.Add(retryEvery)
		s.failures++
	} else {
		s.due = now.Add(renewEvery)
		s.hasKeys = true
		s.checked = slices.DeleteFunc(s.checked, func(id string) bool { return slices.Contains(asked, id) })
		s.checked = append(s.checked[max(0, len(s.checked)+len(asked)-maxAsked):], asked...)
	}
	close(s.done)
	s.fetching = false
	s.done = make(chan struct{})
}

func (r *Renewer) save(name, set string) {
	r.saving.Lock()
	defer r.saving.Unlock()
	if r.saved[name] == set {
		return
	}
	r.saved[name] = set
	text, _ := json.Marshal(r.saved) // strings always encode
	if err := r.cfg.Save(text); err != nil {
		delete(r.saved, name) // so the next fetch tries again
		r.cfg.Logger.Warn("cannot save an issuer's keys for a restart", "issuer", name, "error", err)
	}
}

func (r *Renewer) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Await asks for a fetch because of a token with an unknown key, and waits briefly for it. It calls
// the function known after each fetch. If it returns nil, the token's verification is final: the
// key is known now, or the issuer did not list it after it was first seen. The only error is
// ErrPending.
func (r *Renewer) Await(ctx context.Context, key *auth.UnknownKey, known func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	for first := true; ; first = false {
		r.mu.Lock()
		s := r.issuers[key.Issuer]
		if s == nil { // the files have just changed
			r.mu.Unlock()
			return ErrPending
		}
		// Ask even for a checked key, because the issuer may have published it late.
		if first && len(s.asked) < maxAsked && !slices.Contains(s.asked, key.KeyID) {
			s.asked = append(s.asked, key.KeyID)
			r.wakeUp()
		}
		done := s.done
		checked := slices.Contains(s.checked, key.KeyID)
		r.mu.Unlock()
		if checked || known() {
			return nil
		}
		select {
		case <-done:
		case <-ctx.Done():
			return ErrPending
		}
	}
}

// Status returns what an operator must fix, and the number of failed fetches of each issuer.
func (r *Renewer) Status() (warnings []string, failures map[string]uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	failures = make(map[string]uint64)
	for name, s := range r.issuers {
		failures[name] = s.failures
		if s.problem != nil && (!s.hasKeys || time.Since(s.failingSince) >= staleAfter) {
			warnings = append(warnings, fmt.Sprintf("the keys of issuer %s cannot be fetched since %s, so tokens "+
				"with a new key fail: %v", name, s.failingSince.UTC().Format(time.RFC3339), s.problem))
		}
	}
	slices.Sort(warnings)
	return warnings, failures
}
