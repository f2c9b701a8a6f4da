package own_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// The disasters are in the tests of examples/kv, which runs package owntest on this package.

var errUnknown = errors.New("an unknown record")

// lines is a State that keeps every record, and refuses the record "?".
type lines struct {
	mu     sync.Mutex
	all    []string
	resets int
	from   btrlog.LSN
}

func (l *lines) Reset(context.Context) (btrlog.LSN, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = nil
	l.resets++
	return l.from, nil
}

func (l *lines) Apply(r btrlog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if string(r.Data) == "?" {
		return errUnknown
	}
	l.all = append(l.all, string(r.Data))
	return nil
}

func (*lines) Gap(btrlog.LostRange) error { return errors.New("no test here has a gap") }

func (l *lines) equal(want ...string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Equal(l.all, want)
}

func config() own.Config {
	return own.Config{Log: "log", Mark: btrlog.Mark{Kind: "test"}, Create: &btrlog.LogOptions{},
		TakeoverAfter: 500 * time.Millisecond}
}

// acquire returns a log with the given records.
func acquire(t *testing.T, client *btrlog.Client, cfg own.Config, records ...string) *own.Log {
	t.Helper()
	log, err := own.Acquire(cluster.Patient(t), client, cfg)
	cluster.Must(t, err)
	commit(t, log, records...)
	return log
}

func commit(t *testing.T, log *own.Log, records ...string) {
	t.Helper()
	for _, record := range records {
		_, err := log.Commit(cluster.Patient(t), []byte(record))
		cluster.Must(t, err)
	}
}

// run starts own.Run, and returns each Log that it serves.
func run(t *testing.T, client *btrlog.Client, cfg own.Config) (logs <-chan *own.Log, result <-chan error) {
	served := make(chan *own.Log, 100)
	ended := make(chan error, 1)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		ended <- own.Run(t.Context(), client, cfg, func(ctx context.Context, log *own.Log) error {
			served <- log
			<-ctx.Done()
			return nil // Run must tell this from a program that is done
		})
	})
	return served, ended
}

func receive[T any](t *testing.T, what string, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(wait.Patience):
		t.Fatalf("waited in vain for %s", what)
		panic("unreachable")
	}
}

func TestIdleOwnerIsFencedOnlyByForce(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	cfg := config()
	cfg.TakeoverAfter = time.Hour // a sign of life must end the wait long before
	first := acquire(t, c.Client(), cfg, "a")
	_, err := own.Acquire(cluster.Patient(t), c.Client(), cfg)
	if !errors.Is(err, btrlog.ErrWriterActive) || !strings.Contains(err.Error(), "opened by "+t.Name()) {
		t.Fatalf("want ErrWriterActive with the name of the idle owner, got %v", err)
	}
	commit(t, first, "b")

	state := new(lines)
	cfg.State = state
	cfg.Force = true
	acquire(t, c.Client(), cfg)
	receive(t, "the first owner to learn of the fence by its heartbeats", first.Done())
	if !errors.Is(first.Err(), btrlog.ErrFenced) || !state.equal("a", "b") {
		t.Errorf("want the first owner fenced and both records replayed, got %v and %q", first.Err(), state.all)
	}
}

func TestStandbyReplacesAnOwnerThatIsNotHealthy(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	var sick atomic.Bool
	cfg := config()
	cfg.TakeoverAfter = own.DefaultTakeoverAfter
	cfg.Healthy = func() bool { return !sick.Load() }
	first := acquire(t, c.Client(), cfg, "a")
	state := new(lines)
	cfg.State = state
	cfg.Healthy = nil
	logs, _ := run(t, c.Client(), cfg)
	commit(t, first, "b")
	wait.For(t, "the standby to follow", func() bool { return state.equal("a", "b") })
	sick.Store(true)
	receive(t, "the takeover", logs)
	if state.resets != 1 || !state.equal("a", "b") {
		t.Errorf("want a warm takeover with both records, got %d resets and %q", state.resets, state.all)
	}
}

func TestAStandbyThatIsStoppedHasNotFailed(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	cfg := config()
	cfg.TakeoverAfter = time.Hour
	acquire(t, c.Client(), cfg, "a")
	ctx, stop := context.WithCancel(cluster.Patient(t))
	defer stop()

	cfg.State = &interrupted{after: func(btrlog.LSN) { stop() }}
	serve := func(context.Context, *own.Log) error { return errors.New("the standby has taken the log") }
	cluster.Must(t, own.Run(ctx, c.Client(), cfg, serve))
}

func TestRefusalsFenceNobody(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	owner := acquire(t, client, config(), "a", "?")
	c.Create(client, "limited", btrlog.LogOptions{RetainAge: time.Hour})
	for name, mistake := range map[string]struct {
		edit func(*own.Config)
		want error
	}{
		"an unknown record": {func(cfg *own.Config) { cfg.State = new(lines) }, errUnknown},
		"another kind":      {func(cfg *own.Config) { cfg.Mark.Kind = "other" }, btrlog.ErrWrongKind},
		"no kind":           {func(cfg *own.Config) { cfg.Mark.Kind = "" }, btrlog.ErrInvalid},
		"another id":        {func(cfg *own.Config) { cfg.ID = owner.Info().ID + 1 }, btrlog.ErrNotFound},
		"a retention limit": {func(cfg *own.Config) { cfg.Log = "limited" }, btrlog.ErrInvalid},
		"a hasty takeover":  {func(cfg *own.Config) { cfg.TakeoverAfter = time.Millisecond }, btrlog.ErrInvalid},
	} {
		cfg := config()
		cfg.Force = true
		mistake.edit(&cfg)
		if _, err := own.Acquire(ctx, client, cfg); !errors.Is(err, mistake.want) {
			t.Errorf("%s: want %v, got %v", name, mistake.want, err)
		}
		commit(t, owner, "still the owner after "+name)
	}
}

func TestCheckpointOfAnotherLogIsRefused(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	owner := acquire(t, c.Client(), config(), "a", "b")
	cfg := config()
	cfg.Force = true
	cfg.State = &lines{from: 9}
	if _, err := own.Acquire(cluster.Patient(t), c.Client(), cfg); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("want ErrInvalid for a checkpoint beyond the end, got %v", err)
	}
	commit(t, owner, "c") // it was not fenced

	state := &lines{from: 2}
	cfg.State = state
	acquire(t, c.Client(), cfg)
	if !state.equal("b", "c") {
		t.Errorf("want the records behind the checkpoint, got %q", state.all)
	}
}

// A commit of unknown outcome ends the Log. The record then reaches the state by the next replay.
func TestUnknownOutcomeRebuildsTheState(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	state := new(lines)
	cfg := config()
	cfg.State = state
	logs, result := run(t, c.Client(func(cfg *btrlog.Config) { cfg.Timeout = 3 * time.Second }), cfg)
	first := receive(t, "the first takeover", logs)
	c.Stop("n2")
	c.Stop("n3")
	if _, err := first.Commit(t.Context(), []byte("on n1 alone")); !own.Passes(err) || !own.Passes(first.Err()) {
		t.Fatalf("want a commit that times out and ends the Log, got %v and %v", err, first.Err())
	}
	c.Start("n2")
	receive(t, "the second takeover", logs)
	if !state.equal("on n1 alone") {
		t.Errorf("want the record that the takeover has committed, got %q", state.all)
	}

	c.Start("n3")
	cluster.Must(t, c.Client().Delete(cluster.Patient(t), "log"))
	if err := receive(t, "Run to end", result); !errors.Is(err, btrlog.ErrNotFound) {
		t.Errorf("want ErrNotFound, and no new log, after a deletion; got %v", err)
	}
}

func TestTailDoesNotWaitForAnUndecidedEnd(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	log := acquire(t, client, config(), "a")
	c.Stop("n2")
	c.Stop("n3")
	lsn, err := log.Append(t.Context(), []byte("b"))
	cluster.Must(t, err)
	wait.For(t, "n1 to store the record", func() bool { return c.Holds("n1", lsn) })
	cluster.Must(t, client.Close())
	c.Start("n2")
	ctx := cluster.Patient(t)
	_, err = own.Tail(ctx, c.Reader(c.Client(), "log"))
	if !errors.Is(err, btrlog.ErrUndecided) || !errors.Is(err, btrlog.ErrUnavailable) {
		t.Errorf("want ErrUndecided and ErrUnavailable, got %v", err)
	}
	if ctx.Err() != nil {
		t.Error("it has waited until its deadline")
	}
}

func TestTrimStopsAtHoldsAndBoundaries(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	log := acquire(t, client, config(), "1", "2", "3", "4", "5", "6", "7", "8")
	even := func(lsn btrlog.LSN) btrlog.LSN { return lsn - lsn%2 }
	for _, step := range []struct {
		hold     btrlog.LSN
		boundary func(btrlog.LSN) btrlog.LSN
		want     btrlog.LSN
	}{
		{hold: 1, want: 0}, {hold: 3, want: 3}, {hold: 5, boundary: even, want: 4}, {hold: 9, boundary: even, want: 6},
	} {
		cluster.Must(t, client.SetHold(ctx, "log", btrlog.Hold{Name: "reader", From: step.hold}))
		got, err := own.Trim(ctx, log.Writer, 7, step.boundary)
		cluster.Must(t, err)
		info, err := client.Info(ctx, "log")
		cluster.Must(t, err)
		if got != step.want || info.TrimBefore != max(got, 1) {
			t.Errorf("with a hold at %d: want a trim below %d, got %d, and the log begins at %d",
				step.hold, step.want, got, info.TrimBefore)
		}
	}
}

func TestAJudgeDecidesHowMuchSilenceIsEnough(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	cfg := config()
	cfg.Healthy = func() bool { return false }
	first := acquire(t, c.Client(), cfg, "a")

	client := c.Client()
	cfg.Reader = c.Reader(client, cfg.Log)
	cfg.TakeoverAfter = time.Hour
	errNotNow := errors.New("not now")
	for _, refusal := range []struct{ given, want error }{{errNotNow, errNotNow}, {nil, btrlog.ErrInvalid}} {
		cfg.Judge = func(context.Context, time.Duration) (time.Duration, error) { return 0, refusal.given }
		if _, err := own.Acquire(cluster.Patient(t), client, cfg); !errors.Is(err, refusal.want) {
			t.Fatalf("want %v, got %v", refusal.want, err)
		}
	}
	commit(t, first, "b") // it fails if the writer is fenced

	var seen time.Duration
	cfg.Judge = func(_ context.Context, silence time.Duration) (time.Duration, error) {
		seen = silence
		return 300 * time.Millisecond, nil
	}
	second, err := own.StandBy(cluster.Patient(t), client, cfg)
	cluster.Must(t, err)
	if seen < 300*time.Millisecond || second.Committed() != 2 {
		t.Errorf("the log was taken at LSN %d after a silence of %v, want 2 and 300ms", second.Committed(), seen)
	}
}

func TestPersistOutlastsRacesAndOutages(t *testing.T) {
	t.Parallel()
	results := []error{btrlog.ErrWriterActive, btrlog.ErrUnavailable, btrlog.ErrFenced, btrlog.ErrDenied, nil}
	err := own.Persist(cluster.Patient(t), config(), func() error {
		next := results[0]
		results = results[1:]
		return next
	})
	if !errors.Is(err, btrlog.ErrDenied) || len(results) != 1 {
		t.Errorf("want the attempts to end at the refusal, got %v with %d left", err, len(results))
	}
}
