package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
)

const (
	// DefaultTakeoverAfter is the default of ReceiverConfig.TakeoverAfter.
	DefaultTakeoverAfter = 1250 * time.Millisecond
	// MinTakeoverAfter is the lower limit of ReceiverConfig.TakeoverAfter.
	MinTakeoverAfter = 500 * time.Millisecond

	// tickEvery is the interval of heartbeats to the nodes and of status updates to the server.
	tickEvery = 100 * time.Millisecond
	// suspectAfter is how long the log must be silent before a standby receiver asks the server
	// about the slot.
	suspectAfter = 3 * tickEvery
	// stalledAfter is how long WAL may wait for the nodes before that is a problem. After the same
	// time, the writer stops its heartbeats to nodes that do not answer its appends.
	stalledAfter = 2 * time.Second
	// retryAfter is the first pause after a failure. Commits wait during a pause, so it is short.
	retryAfter = 20 * time.Millisecond
	// maxPause is long enough for another receiver to replace one that keeps failing.
	maxPause = 2 * time.Second
	// refusedFor is how long the receiver waits before it retries a host that it has refused.
	refusedFor = 3 * time.Second
)

// ReceiverConfig configures a Receiver. DSN and Log are required.
type ReceiverConfig struct {
	// DSN is a libpq connection string or URL. If it names several hosts, the receiver streams from
	// the primary and keeps a slot on each standby. The PG* variables and the password file apply.
	DSN string
	// Log is the name of an existing log with positions.
	Log string
	// Slot is the replication slot. Only the receivers of this log may use it. The default is
	// DefaultName.
	Slot string
	// Name is the name to list in synchronous_standby_names. All receivers of a log use the same
	// name. The default is DefaultName.
	Name string
	// TakeoverAfter is how long another receiver must be silent before this one replaces it. If the
	// server has already lost its connection to the other receiver, 300 ms of silence is enough.
	TakeoverAfter time.Duration
	// AcceptTimeline names a timeline that is allowed to abandon commits, for example after a
	// point-in-time restore. Setting AcceptAnyTimeline allows every new timeline to do so. The
	// abandoned WAL stays in the log under its old timeline.
	AcceptTimeline    Timeline
	AcceptAnyTimeline bool
	// AcceptGaps lets the receiver continue if the server has removed WAL that the log needs. The
	// gap is recorded. Later commits can be restored only from a base backup taken after the gap.
	AcceptGaps bool
	// Asynchronous accepts that commits do not wait for the log, so that a failure may lose the
	// last ones. It changes only what is reported.
	Asynchronous bool
	// Logger receives messages for operators. Nil means slog.Default().
	Logger *slog.Logger
}

// ReceiverState says what a receiver is doing.
type ReceiverState string

// The states of a receiver.
const (
	StandingBy ReceiverState = "standby"    // another receiver may own the log
	Connecting ReceiverState = "connecting" // looking for the primary, or checking it
	Streaming  ReceiverState = "streaming"
	Stopped    ReceiverState = "stopped" // Run has not started, or has returned
)

// ReceiverStats describes a receiver at one moment.
type ReceiverStats struct {
	State ReceiverState `json:"state"`
	// Server, Timeline, Received and Flushed describe the latest stream.
	Server   string   `json:"server,omitempty"`
	Timeline Timeline `json:"timeline,omitempty"`
	Received LSN      `json:"received"`
	Flushed  LSN      `json:"flushed"`
	// Takeovers counts the times that this receiver opened the log, including the first.
	Takeovers int `json:"takeovers"`
	// Streams counts the streams that this receiver started.
	Streams int `json:"streams"`
	// Problem is the latest failure, or says that WAL is waiting for the nodes. It is empty if the
	// receiver has recovered since.
	Problem string `json:"problem,omitempty"`
	// Unprotected names the settings under which the server commits without the log, and how to
	// mend them. Only a streaming receiver knows that, and its knowledge may be ten seconds old.
	Unprotected string `json:"unprotected,omitempty"`
}

// Receiver is a synchronous standby that stores WAL in a log. Several receivers may run for one
// log. One of them streams, and the others take over only if it falls silent. A receiver that
// cannot get its WAL to the nodes falls silent too, but not one whose WAL the nodes refuse.
//
// Safety does not depend on the takeover timeouts. A receiver confirms only WAL that is committed
// in the log, and the log fences all writers but the latest.
type Receiver struct {
	listed *btrlog.Client // may have several clusters
	config ReceiverConfig
	hosts  []host
	logger *sparselog.Logger

	// Only Run's goroutine uses these fields.
	client   *btrlog.Client // of the log's home
	reader   *btrlog.Reader
	identity Identity           // of the log; zero if unknown
	searched time.Duration      // how long the latest search for the primary took
	wasted   time.Duration      // time spent on failed starts since the last stream or long pause
	owned    *appender          // nil unless this receiver believes that it owns the log
	refused  map[string]refusal // by address
	suspect  map[string]bool    // the addresses that were refused since the last stream
	backoff  backoff

	// failing means that WAL is stalled, or that the latest start of a stream failed.
	failing atomic.Bool
	// Heartbeats go out while the receiver is resuming, and once for each tick at which the server
	// has responded.
	resuming, responded atomic.Bool

	fresh freshnessWatch

	received, flushed atomic.Uint64
	mu                sync.Mutex
	stats             ReceiverStats
}

type refusal struct {
	reason error
	until  time.Time
}

// NewReceiver checks the configuration and sends no request. Receivers may share a client.
func NewReceiver(client *btrlog.Client, config ReceiverConfig) (*Receiver, error) {
	config.Slot, config.Name = cmp.Or(config.Slot, DefaultName), cmp.Or(config.Name, DefaultName)
	config.TakeoverAfter = cmp.Or(config.TakeoverAfter, DefaultTakeoverAfter)
	if config.TakeoverAfter < MinTakeoverAfter {
		return nil, fmt.Errorf("the takeover time is %v; the minimum is %v", config.TakeoverAfter, MinTakeoverAfter)
	}
	if err := checkSlotName(config.Slot); err != nil {
		return nil, err
	}
	hosts, err := parseHosts(config.DSN)
	if err != nil {
		return nil, err
	}
	return &Receiver{
		listed: client, config: config, hosts: hosts,
		logger:  sparselog.New(cmp.Or(config.Logger, slog.Default()).With("log", config.Log)),
		refused: map[string]refusal{},
		suspect: map[string]bool{},
		fresh:   freshnessWatch{scraped: make(chan struct{}, 1)},
		stats:   ReceiverStats{State: Stopped},
	}, nil
}

// Stats may be called concurrently with Run.
func (r *Receiver) Stats() ReceiverStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	stats := r.stats
	stats.Flushed, stats.Received = LSN(r.flushed.Load()), LSN(r.received.Load())
	return stats
}

func (r *Receiver) update(change func(*ReceiverStats)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.stats)
}

func (r *Receiver) setState(state ReceiverState) {
	r.update(func(s *ReceiverStats) { s.State = state })
}

func (r *Receiver) warn(message string, args ...any) {
	r.logger.Repeat(slog.LevelWarn, "", message, args...)
}

// problem reports a failure that the receiver will retry.
func (r *Receiver) problem(subject, message string, err error) {
	r.update(func(s *ReceiverStats) { s.Problem = err.Error() })
	r.logger.Repeat(slog.LevelWarn, subject+sqlState(err), message, "error", err)
}

// Run receives WAL until ctx ends, and then returns nil. It survives failures of the server, the
// nodes and the object store, and it stands by again after it is fenced. If the client lists
// several clusters, it follows the log to each new home. Call it only once.
//
// Run returns an error only if an operator must act:
//
//   - ErrWrongServer, ErrDiverged or ErrGap: Run refused every host. The log's WAL is unchanged.
//   - ErrWrongLog, btrlog.ErrNotFound or btrlog.ErrInvalid: the log is unusable.
//   - btrlog.ErrKey or btrlog.ErrTampered: the log cannot be decrypted.
//   - A *pgconn.PgError: every host rejected the login, and the receiver has never streamed.
func (r *Receiver) Run(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	defer r.setState(Stopped)
	return r.followLog(ctx)
}

// receive is Run in one cluster.
func (r *Receiver) receive(ctx context.Context) error {
	defer r.release()
	for pause := retryAfter; ; pause = min(2*pause, maxPause) {
		began, flushed := time.Now(), r.flushed.Load()
		err := r.attempt(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, btrlog.ErrNotFound) { // This may also be about a record.
			if _, missing := r.client.Info(ctx, r.config.Log); errors.Is(missing, btrlog.ErrNotFound) {
				return missing
			}
			r.reader = nil
		}
		if errors.Is(err, ErrWrongLog) || errors.Is(err, btrlog.ErrInvalid) || errors.Is(err, btrlog.ErrClosed) ||
			errors.Is(err, btrlog.ErrKey) || errors.Is(err, btrlog.ErrTampered) {
			return err
		}
		if refusals := r.allRefused(); refusals != nil {
			return refusals
		}
		r.setState(Connecting)
		expected := r.explain(err)
		if expected || r.flushed.Load() != flushed || time.Since(began) > maxPause {
			pause = retryAfter
		}
		if !expected && r.wasted > maxPause {
			// The heartbeats of failed attempts have kept the other receivers from taking over.
			// Give them a chance to do so.
			_ = retry.Sleep(ctx, min(r.config.TakeoverAfter, r.wasted)+maxPause)
			r.wasted = 0
		}
		_ = retry.Sleep(ctx, pause/2+rand.N(pause/2))
	}
}

// explain logs why an attempt ended, and reports whether that is part of normal operation.
func (r *Receiver) explain(err error) (expected bool) {
	switch {
	case r.owned != nil && r.owned.writer.Err() != nil:
		r.lose(r.owned.writer.Err())
	case errors.Is(err, btrlog.ErrWriterActive), errors.Is(err, btrlog.ErrFenced), errors.Is(err, errSlotFreed):
	case errors.Is(err, errTimelineEnded), errors.Is(err, errShutdown):
		r.logger.Info(err.Error(), "flushed", LSN(r.flushed.Load()))
	case isRefusal(err): // The host has its own pause, which must not delay the other hosts.
		r.problem("", "refusing a server", err)
	default:
		r.problem("", "not receiving WAL; retrying", err)
		return false
	}
	return true
}

func isRefusal(err error) bool {
	return errors.Is(err, ErrWrongServer) || errors.Is(err, ErrDiverged) || errors.Is(err, ErrGap)
}

func (r *Receiver) refuse(h host, reason error) {
	reason = fmt.Errorf("log %q, server %s: %w", r.config.Log, h.address, reason)
	r.refused[h.address] = refusal{reason, time.Now().Add(refusedFor)}
	r.suspect[h.address] = true
}

func (r *Receiver) allRefused() error {
	var reasons []error
	for _, h := range r.hosts {
		if r.refused[h.address].reason == nil {
			return nil
		}
		reasons = append(reasons, r.refused[h.address].reason)
	}
	return errors.Join(reasons...)
}

// attempt stands by, takes the log over, and runs one stream to its end.
func (r *Receiver) attempt(ctx context.Context) (err error) {
	if r.owned == nil {
		if err := r.standBy(ctx); err != nil {
			return err
		}
	}
	r.setState(Connecting)
	// A receiver that cannot reach the primary must not take the log from a receiver that might
	// still reach it.
	began := time.Now()
	c, err := r.findPrimary(ctx)
	if err != nil {
		return err
	}
	r.searched = time.Since(began)
	defer func() {
		c.close()
		if isRefusal(err) {
			r.refuse(c.host, err)
		}
	}()
	if r.owned == nil {
		if err := r.takeOver(ctx, c); err != nil {
			return err
		}
	}
	return r.stream(ctx, c)
}

// findPrimary tries all hosts concurrently, so that a dead one does not delay a failover.
func (r *Receiver) findPrimary(ctx context.Context) (*conn, error) {
	type result struct {
		host host
		conn *conn
		err  error
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	for _, h := range r.hosts {
		pause := time.Until(r.refused[h.address].until)
		wg.Go(func() {
			for next := retryAfter; retry.Sleep(ctx, pause) == nil; next = min(2*next, 2*tickEvery) {
				c, err := h.connectIfPrimary(ctx, modePhysical, r.config.Name)
				select {
				case results <- result{h, c, err}:
				case <-ctx.Done():
					if c != nil {
						c.close()
					}
				}
				if pause = next/2 + rand.N(next/2); isLoginError(err) {
					pause = maxPause
				}
			}
		})
	}
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case got := <-results:
			delete(r.refused, got.host.address)
			if got.err == nil {
				return got.conn, nil
			}
			if isLoginError(got.err) && r.Stats().Streams == 0 {
				if r.refuse(got.host, got.err); r.allRefused() != nil {
					return nil, got.err
				}
			}
			r.problem(got.host.address, "waiting for a primary", got.err)
		}
	}
}

func isLoginError(err error) bool {
	return strings.HasPrefix(sqlState(err), stateClassLogin) || sqlState(err) == stateNoPrivilege
}
