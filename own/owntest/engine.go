package owntest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
)

// Host tells an [Engine] how to reach its log.
type Host struct {
	// Client has the key ring of KeyFile. It is closed when the host is lost.
	Client *btrlog.Client
	// Nodes has the addresses of the nodes, with commas between them.
	Nodes string
	Log   string
	// KeyFile is the path of the key ring, or empty if the log is not encrypted.
	KeyFile string
}

// Engine is one host of a program that has no standby, such as a database in another process. The
// checks act as its supervisor: they run one host at a time, and restart it after any error.
//
// Its methods are called one at a time, and must return soon after their context has ended. It may
// also implement [ManyLogs] and [Formatted].
type Engine interface {
	// Start opens the database, and creates it the first time. The host keeps its files between
	// starts. If the program refuses them and names a choice, Start takes that choice.
	Start(ctx context.Context) error
	// Kill ends whatever Start has begun, as a crash does.
	Kill()
	// Add, Entries and Checkpoint are those of a [Program].
	Add(ctx context.Context, entry int) error
	Entries(ctx context.Context) ([]int, error)
	Checkpoint(ctx context.Context) error
}

// Sample selects some checks at random. The zero Sample selects all.
type Sample struct {
	Checks int
	Seed   uint64
}

// RunEngine is [Run] for an [Engine]. It calls setUp once for each check, and the result of that
// for each host. Whatever outlives a host, such as a backup, belongs in setUp.
func RunEngine(t *testing.T, sample Sample, setUp func(*testing.T) func(Host) Engine) {
	chosen := slices.Clone(checks)
	if sample.Checks > 0 {
		random := rand.New(rand.NewPCG(sample.Seed, 0)) //nolint:gosec // the sample must be repeatable
		random.Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
		chosen = chosen[:min(sample.Checks, len(chosen))]
	}
	runChecks(t, chosen, func(t *testing.T) func(Host) Program {
		newEngine := setUp(t)
		duty := make(chan struct{}, 1)
		return func(h Host) Program { return &supervised{engine: newEngine(h), duty: duty} }
	})
}

var errStandby = errors.New("another host is on duty")

// supervised makes a Program of an Engine.
type supervised struct {
	engine Engine
	duty   chan struct{} // shared by all hosts; the one that has put the token in may run

	mu              sync.Mutex
	life            context.Context // of Run
	onDuty, started bool
}

func (s *supervised) Run(ctx context.Context) error {
	s.mu.Lock()
	s.life = ctx
	s.mu.Unlock()
	defer s.retire()
	// After any other error, the next call tries again.
	if err := s.use(ctx, func(context.Context) error { return nil }); errors.Is(err, btrlog.ErrWrongKind) {
		return err
	}
	<-ctx.Done()
	return nil
}

func (s *supervised) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.life = nil
	if s.onDuty {
		s.engine.Kill()
		<-s.duty
	}
}

// use starts the engine if no other host is on duty, and then runs an action.
func (s *supervised) use(ctx context.Context, action func(context.Context) error) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life == nil {
		return errStandby
	}
	if !s.onDuty {
		select {
		case s.duty <- struct{}{}:
			s.onDuty = true
		default:
			return errStandby
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	if !s.started {
		if err = s.engine.Start(ctx); err != nil {
			err = fmt.Errorf("start: %w", err)
		}
	}
	if err == nil {
		err = action(ctx)
	}
	s.started = err == nil
	if err != nil {
		s.engine.Kill()
	}
	return err
}

func (s *supervised) Add(ctx context.Context, entry int) error {
	return s.use(ctx, func(ctx context.Context) error { return s.engine.Add(ctx, entry) })
}

func (s *supervised) Entries(ctx context.Context) (entries []int, err error) {
	err = s.use(ctx, func(ctx context.Context) (err error) {
		entries, err = s.engine.Entries(ctx)
		return err
	})
	return entries, err
}

func (s *supervised) Checkpoint(ctx context.Context) error { return s.use(ctx, s.engine.Checkpoint) }

// feature finds an optional interface of a Program, or of the Engine behind it.
func feature[T any](p Program) (T, bool) {
	var under any = p
	if s, ok := p.(*supervised); ok {
		under = s.engine
	}
	f, ok := under.(T)
	return f, ok
}
