package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

// The defaults of [Config].
const (
	DefaultInterval  = 250 * time.Millisecond
	DefaultScanEvery = time.Minute
	DefaultDelay     = 6 * time.Hour
)

// namePrefix begins the default name of a mirror.
const namePrefix = "btrlog-mirror-"

// ErrOtherCluster ends a [Mirror] when either client reaches another cluster than at its start, as
// after a rebuild on an empty bucket. Connect again, and start a new one.
var ErrOtherCluster = errors.New("a cluster was replaced")

// Config describes a mirror. Only From and To are required.
type Config struct {
	// From is the logs' home, where the mirror needs the right "mirror". To gets the copies, and
	// the mirror needs the right "admin" there. With only "mirror" and the five rights on logs, it
	// copies, but carries no revocations. Neither client should have keys.
	From, To *btrlog.Client
	// Logs are names or patterns, as in [path.Match]. None chooses all logs. The mirror also copies
	// the parts of those logs, and what they need; see [btrlog.Declaration].
	Logs []string
	// Formats tell which logs refer to others.
	Formats []own.Format
	// Name is that of the mirror's own log in To. Mirrors of the same name stand by for each other.
	// The default is "btrlog-mirror-" and the id of From's cluster. A mirror with the name of a
	// tenant vouches only for that tenant's logs.
	Name string
	// Interval is the least time between two rounds for one log. Each round costs requests to the
	// source's object store.
	Interval time.Duration
	// ScanEvery is how often the mirror looks for changes that no node reports, such as trims,
	// holds and base backups.
	ScanEvery time.Duration
	// Delay is how long trims and deletions wait before they reach the copy. Only the time for
	// which a mirror of this name works counts.
	Delay time.Duration
	// TakeoverAfter is as in [own.Config].
	TakeoverAfter time.Duration
	// Logger receives problems and their ends. Nil means slog.Default().
	Logger *slog.Logger
}

func (cfg *Config) complete() error {
	cfg.Interval = cmp.Or(cfg.Interval, DefaultInterval)
	cfg.ScanEvery = cmp.Or(cfg.ScanEvery, DefaultScanEvery)
	cfg.Delay = cmp.Or(cfg.Delay, DefaultDelay)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.Logs = slices.Sorted(slices.Values(cfg.Logs))
	switch {
	case cfg.From == nil || cfg.To == nil:
		return fmt.Errorf("%w: a mirror needs Config.From and Config.To", btrlog.ErrInvalid)
	case min(cfg.Interval, cfg.ScanEvery, cfg.Delay) < 0:
		return fmt.Errorf("%w: the times of a mirror must not be negative", btrlog.ErrInvalid)
	}
	return choice(cfg.Logs).check()
}

// Mirror follows logs from one cluster into another.
type Mirror struct {
	cfg    Config
	link   *link
	active atomic.Pointer[leader] // nil while it stands by
}

// New checks the settings and both clusters. It changes nothing.
func New(ctx context.Context, cfg Config) (*Mirror, error) {
	ctx = retry.HideCause(ctx)
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	l, err := openLink(ctx, cfg.From, cfg.To, cfg.Formats)
	if err != nil {
		return nil, err
	}
	cfg.Name = cmp.Or(cfg.Name, namePrefix+l.from.id)
	m := &Mirror{cfg: cfg, link: l}
	if err := m.checkName(ctx); err != nil {
		return nil, err
	}
	return m, nil
}

// checkName makes sure that the mirror's own log is nobody else's, and that it can get its mark.
func (m *Mirror) checkName(ctx context.Context) error {
	for _, c := range []*side{m.link.from, m.link.to} {
		log, err := c.load(ctx, m.cfg.Name)
		switch {
		case c == m.link.from && errors.Is(err, btrlog.ErrDenied): // such a log is not copied either
		case err != nil:
			return err
		case log.Record.ID != 0 && log.Record.Mark.Kind != Kind:
			return fmt.Errorf("%w: the mirror's name %s is that of a log in %s; choose another name",
				btrlog.ErrInvalid, m.cfg.Name, c.home)
		}
	}
	return nil
}

// Ready reports whether the mirror stands by, or has listed its source and stores its reports.
func (m *Mirror) Ready() bool {
	l := m.active.Load()
	if l == nil {
		return true
	}
	reportedAt := l.reportedAt.Load()
	return l.table.isScanned() && reportedAt != nil && time.Since(*reportedAt) < unreadyAfter
}

// Name returns the name of the mirror's own log.
func (m *Mirror) Name() string { return m.cfg.Name }

// Run stands by until no other mirror of the same name is alive, and then copies. It outlasts
// outages of either cluster, and the problems of single logs. It returns nil when ctx ends. It
// fails if a running mirror of the same name has logs that this one lacks. See also
// [ErrOtherCluster].
func (m *Mirror) Run(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	m.cfg.Logger.Info("standing by", "mirror", m.cfg.Name, "from", m.link.from.home, "to", m.link.to.home)
	ctx, stop := context.WithCancel(ctx)
	rival := make(chan error)
	go func() {
		err := m.awaitRival(ctx)
		stop()
		rival <- err
	}()

	err := own.Run(ctx, m.cfg.To, own.Config{
		Log:           m.cfg.Name,
		Mark:          btrlog.Mark{Kind: Kind},
		Create:        &btrlog.LogOptions{},
		TakeoverAfter: m.cfg.TakeoverAfter,
		Logger:        m.cfg.Logger,
	}, m.lead)
	stop()
	return cmp.Or(<-rival, err)
}

// leader is a mirror for as long as it owns its log. That log only saves work: two leaders would
// fence each other on every copy, and harm none.
type leader struct {
	link    *link
	id      protocol.LogID // of its own log
	delay   delay
	cfg     *Config
	log     *sparselog.Logger
	started time.Time // stands in for the time of a copy of which nothing is known
	tasks   sync.WaitGroup

	opens       slots // for the logs that are being opened
	rereads     slots // for the open logs whose records a scan has found changed
	transfers   slots // for the logs that catch up
	comparisons slots // for the copies that are compared between their rounds
	scans       slots // its one slot is held during a scan

	table      *table
	widening   *widening
	unmatched  atomic.Pointer[[]string]  // the patterns without a log, as of the last scan
	unrevoked  atomic.Pointer[string]    // see meta.MirrorReport
	reportedAt atomic.Pointer[time.Time] // nil until a report is stored
}

func (m *Mirror) lead(ctx context.Context, own *own.Log) error {
	m.cfg.Logger.Info("mirroring", "mirror", m.cfg.Name)
	l := &leader{
		link:        m.link,
		id:          protocol.LogID(own.Info().ID),
		cfg:         &m.cfg,
		log:         sparselog.New(m.cfg.Logger),
		started:     time.Now(),
		opens:       make(slots, logsAtOnce),
		rereads:     make(slots, logsAtOnce),
		transfers:   make(slots, transfersAtOnce),
		comparisons: make(slots, transfersAtOnce),
		scans:       make(slots, 1),
		table:       newTable(),
		widening:    newWidening(m.cfg.Logs),
	}
	l.delay = delay{length: m.cfg.Delay, mirror: l.id.String(), origin: l.started}
	l.unmatched.Store(new([]string))
	l.unrevoked.Store(new(string))

	// The last leader's report sets the clock of the delay, so it is read before any task starts.
	if err := l.recall(ctx); err != nil {
		return err
	}
	m.active.Store(l)
	defer m.active.Store(nil)

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	verifiedAt := l.started
	if l.table.earlier != nil {
		verifiedAt = l.table.earlier.Written
	}

	// A new copy should not show its records to a client that was revoked long ago.
	first, carried := context.WithTimeout(ctx, firstCarryPatience)
	l.tasks.Go(func() { l.keepCarrying(ctx, carried) })
	<-first.Done()

	l.table.spawn = func(log *busyLog, checked func()) {
		w := &worker{leader: l, log: log, checked: checked}
		l.tasks.Go(func() { w.run(ctx) })
	}
	l.tasks.Go(func() { l.dispatch(ctx) })
	l.tasks.Go(func() { l.watchNodes(ctx) })
	l.tasks.Go(func() { l.keepScanning(ctx) })

	err := l.keepReporting(ctx, verifiedAt)
	stop()
	l.tasks.Wait()
	return err
}

// dispatch starts the logs of the queue, a few at a time.
func (l *leader) dispatch(ctx context.Context) {
	turns := make(slots, logsAtOnce)
	for turns.take(ctx) == nil {
		for !l.table.startNext(turns.give) {
			select {
			case <-l.table.queued:
			case <-ctx.Done():
				return
			}
		}
	}
}
