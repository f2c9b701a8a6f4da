package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// searchEvery is the pause between two searches for a home. In a switch, the writer waits for it.
const searchEvery = 200 * time.Millisecond

// ErrMoved is the cause with which [AtHome] ends the context of its work.
var ErrMoved = errors.New("the log has moved to another cluster")

// Homing describes the log that [AtHome] follows. Only Log is required.
type Homing struct {
	// Log is the name of the log. A program with several logs names the one that it opens first.
	Log string
	// OutlastRefusals makes AtHome wait while the credentials are refused, as it does in an outage.
	OutlastRefusals bool
	// Waiting, if not nil, learns why the log has no home at present.
	Waiting func(error)
	// Logger receives each move, and long waits. Nil means slog.Default().
	Logger *slog.Logger
}

// AtHome calls work with the client of a log's home, and again after each move; see
// [btrlog.Client.Home]. With a client of one cluster, it only calls work once.
//
// The context of work ends when the log has a new home. A failure of work that matches
// [btrlog.ErrReadOnly] or [btrlog.ErrStaleCopy] counts as a move too. The next call begins when the
// last has returned. It must keep no reader, writer, object or state of that one, because a
// promotion may lose records.
//
// AtHome waits while the log has no home. It returns any other result of work or of the search, and
// the error of ctx if that ends during a search.
func AtHome(
	ctx context.Context, client *btrlog.Client, h Homing, work func(ctx context.Context, home *btrlog.Client) error,
) error {
	if !client.HasSeveralClusters() {
		return work(ctx, client)
	}

	h.Logger = cmp.Or(h.Logger, slog.Default())
	s := &search{Homing: h}
	former := ""
	for {
		home, err := s.await(ctx, client)
		if err != nil {
			return err
		}

		present := home.Cluster().Name
		if former != "" && former != present {
			h.Logger.Warn("following the log to its new home", "log", h.Log, "from", former, "to", present)
		}
		former = present

		moved, err := workUntilMoved(ctx, home, work)
		if !moved || ctx.Err() != nil {
			return err
		}
		if metCopy(err) {
			// The error may be about another log of the program, which has not arrived yet.
			s.pause(ctx, err)
		}
	}
}

// AwaitLoss returns an error once the log for which [btrlog.Client.Home] has chosen a client has
// moved away. That error matches [btrlog.ErrFenced] and [ErrMoved], and names the new home. It is
// for a program that does not follow its log, and must not go on in a region that is cut off.
//
// AwaitLoss returns nil when ctx ends or the client is closed, and at once for any other client.
func AwaitLoss(ctx context.Context, home *btrlog.Client, log string) error {
	next, err := home.AwaitNewHome(ctx)
	if err != nil {
		return nil
	}
	cause := fmt.Errorf("%w, and its home is cluster %s", ErrMoved, next.Name)
	return &btrlog.Error{Kind: btrlog.ErrFenced, Op: "use", Log: log, Err: cause}
}

// search is what AtHome remembers between its rounds.
type search struct {
	Homing
	warned time.Time
}

// pause reports why the program cannot work, and waits until the next search is due.
func (s *search) pause(ctx context.Context, reason error) {
	if s.Waiting != nil {
		s.Waiting(reason)
	}
	if time.Since(s.warned) > warnEvery {
		s.Logger.Warn("waiting until the log has a home", "log", s.Log, "error", reason)
		s.warned = time.Now()
	}
	_ = retry.Sleep(ctx, searchEvery) // the next search reports the end of ctx
}

// await returns the log's home once it has one.
func (s *search) await(ctx context.Context, client *btrlog.Client) (*btrlog.Client, error) {
	for {
		home, err := client.Home(ctx, s.Log)
		if ctx.Err() != nil {
			return nil, retry.Ended(ctx)
		}
		refused := s.OutlastRefusals && errors.Is(err, btrlog.ErrDenied)
		if !IsOutage(err) && !refused {
			return home, err
		}
		s.pause(ctx, err)
	}
}

func workUntilMoved(
	ctx context.Context, home *btrlog.Client, work func(context.Context, *btrlog.Client) error,
) (moved bool, _ error) {
	stay, leave := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		if home.AwaitMove(stay) == nil {
			leave(ErrMoved)
		}
	}()

	err := work(stay, home)

	// The first cause stays, so this ends the watcher without hiding a move that it has seen.
	leave(nil)
	<-watched
	return errors.Is(context.Cause(stay), ErrMoved) || metCopy(err), err
}

// metCopy reports whether an error shows that a log is not at home where it was used.
func metCopy(err error) bool {
	return errors.Is(err, btrlog.ErrReadOnly) || errors.Is(err, btrlog.ErrStaleCopy)
}

func (cfg *Config) atHome(
	ctx context.Context, client *btrlog.Client, work func(context.Context, *btrlog.Client) error,
) error {
	err := cfg.checkMovable(client)
	if err != nil {
		return err
	}
	return AtHome(ctx, client, Homing{Log: cfg.Log, OutlastRefusals: cfg.OutlastRefusals, Logger: cfg.Logger}, work)
}

// checkMovable refuses a program that might read in one cluster, and append in another (rule 3).
func (cfg *Config) checkMovable(client *btrlog.Client) error {
	if client.HasSeveralClusters() && (cfg.Reader != nil || cfg.Replayer != nil) {
		return fmt.Errorf("%w: Config.Reader and Config.Replayer stay with one cluster, but the client lists "+
			"several; set them up inside own.AtHome", btrlog.ErrInvalid)
	}
	return nil
}
