package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/own"
)

// The defaults of [Config].
const (
	DefaultInterval  = 250 * time.Millisecond
	DefaultScanEvery = time.Minute
	DefaultDelay     = 6 * time.Hour
)

// Config describes a mirror. Only From and To are required.
type Config struct {
	// From is the logs' home, where the mirror needs the right to read. To gets the copies, and the
	// mirror needs all five rights on logs there. Neither client should have keys.
	From, To *btrlog.Client
	// Logs are names or patterns, as in [path.Match]. None chooses all logs.
	Logs []string
	// Formats tell which logs refer to others.
	Formats []own.Format
	// Name is that of the mirror's own log in To. Mirrors of the same name stand by for each other.
	// The default is "btrlog-mirror-" and the id of From's cluster.
	Name string
	// Interval is the least time between two rounds for one log. Each round costs requests to the
	// source's object store.
	Interval time.Duration
	// ScanEvery is how often the mirror looks for changes that no node reports, such as trims,
	// holds and base backups.
	ScanEvery time.Duration
	// Delay is how long trims and deletions wait before they reach the copy.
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
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	l, err := openLink(ctx, cfg.From, cfg.To, cfg.Formats)
	if err != nil {
		return nil, err
	}
	if err := l.to.admitRoles(ctx); err != nil {
		return nil, err
	}
	cfg.Name = cmp.Or(cfg.Name, "btrlog-mirror-"+l.from.id)
	return &Mirror{cfg: cfg, link: l}, nil
}

// Name returns the name of the mirror's own log.
func (m *Mirror) Name() string { return m.cfg.Name }

// Run stands by until no other mirror of the same name is alive, and then copies. It outlasts
// outages of either cluster, and the problems of single logs. It returns nil when ctx ends.
func (m *Mirror) Run(ctx context.Context) error {
	m.cfg.Logger.Info("standing by", "mirror", m.cfg.Name, "from", m.link.from.home, "to", m.link.to.home)
	return own.Run(ctx, m.cfg.To, own.Config{
		Log:           m.cfg.Name,
		Mark:          btrlog.Mark{Kind: Kind},
		Create:        &btrlog.LogOptions{},
		TakeoverAfter: m.cfg.TakeoverAfter,
		Logger:        m.cfg.Logger,
	}, m.lead)
}

// leader is a mirror for as long as it owns its log. That log only saves work: two leaders would
// fence each other on every copy, and harm none.
type leader struct {
	*link
	cfg     *Config
	log     *sparselog.Logger
	started time.Time // stands in for the time of a copy of which nothing is known
	tasks   sync.WaitGroup
	doubted sync.Once // for warnOfTypos

	opens     slots // for the logs that are being opened
	rereads   slots // for the open logs whose records a scan has found changed
	transfers slots // for the logs that catch up
	scans     slots // its one slot is held during a scan

	mu    sync.Mutex
	table table
}

func (m *Mirror) lead(ctx context.Context, own *own.Log) error {
	m.cfg.Logger.Info("mirroring", "mirror", m.cfg.Name)
	l := &leader{
		link:      m.link,
		cfg:       &m.cfg,
		log:       sparselog.New(m.cfg.Logger),
		started:   time.Now(),
		opens:     make(slots, logsAtOnce),
		rereads:   make(slots, logsAtOnce),
		transfers: make(slots, transfersAtOnce),
		scans:     make(slots, 1),
		table:     newTable(),
	}
	l.recall(ctx, own.Info().ID)
	m.active.Store(l)
	defer m.active.Store(nil)
	l.tasks.Go(func() { l.keepReporting(ctx, own.Info().ID) })
	l.tasks.Go(func() { l.dispatch(ctx) })
	l.tasks.Go(func() { l.watchNodes(ctx) })
	l.tasks.Go(func() { l.keepScanning(ctx) })
	l.tasks.Wait()
	return nil
}
