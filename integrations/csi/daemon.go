package csi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// lookEvery is how often a daemon looks for the plugin's requests.
	lookEvery = 200 * time.Millisecond
	// quietAfter is the silence from which a volume's former daemon may be gone.
	quietAfter = 500 * time.Millisecond
	// maxOpenerBytes is the limit of btrlog.Config.Opener.
	maxOpenerBytes = 256
	// lastVictim is the score for the kernel's OOM killer that a kubelet gives a guaranteed pod.
	lastVictim = "-997"
)

// daemon serves the volume of one publication.
type daemon struct {
	*publication
	logger *slog.Logger

	mu     sync.Mutex
	report report
}

// RunDaemon mounts the volume that a [Node] has described in a directory, and serves it until that
// node unpublishes it. The program must exit when RunDaemon returns.
//
// It ignores SIGTERM. When a machine is drained, the volume must outlast its database.
func RunDaemon(dir string, logger *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
	// To kill the daemon would free little memory, and end a database as well.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte(lastVictim), 0) // it needs a capability

	p, err := readPublication(dir)
	if err != nil {
		return err
	}
	if p.Volume == "" {
		return fmt.Errorf("%s describes no volume; only the plugin starts this command", dir)
	}

	// The lock comes before the look at the stop file, and the plugin writes that file before it
	// looks at the lock. So either this daemon gives up, or the plugin waits for it.
	lock, err := p.lock()
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }() // nothing was written

	// A second daemon would not heal the files that the pod has open.
	if p.has(stopFile) || p.has(reportFile) || !p.has(orderFile) {
		return errors.New("this publication has ended")
	}

	d := &daemon{publication: p}
	d.report = report{Process: os.Getpid(), Message: "connecting to the nodes", Unfinished: true}
	if p.Pod.Name != "" {
		opener := fmt.Sprintf("%v on %s", p.Pod, p.Machine)
		p.Cluster.opener = opener[:min(len(opener), maxOpenerBytes)]
	}
	d.logger = slog.New(progress{Handler: logger.Handler(), daemon: d})

	// The first and the last report are both written under the lock. The plugin takes a report
	// beside a free lock for the daemon's last word.
	if err := p.write(reportFile, d.report); err != nil {
		return err
	}
	defer d.tell(func(r *report) { r.Unfinished = false })

	err = d.run()
	if err != nil {
		d.tell(func(r *report) {
			r.Error = messageOf(err)
			r.Code = uint32(codeOfStart(err))
			r.LostChanges = errors.Is(err, mount.ErrLostChanges)
		})
	}
	return err
}

func codeOfStart(err error) codes.Code {
	if errors.Is(err, btrlog.ErrWriterActive) || errors.Is(err, btrlog.ErrKey) {
		return codes.FailedPrecondition
	}
	return codeOf(err)
}

// tell changes the daemon's report.
func (d *daemon) tell(change func(*report)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.report)
	_ = d.write(reportFile, d.report) // it fails only if the plugin has removed the directory
}

func (d *daemon) run() error {
	ctx, stop := context.WithCancelCause(context.Background())
	defer stop(nil)

	// This begins before the wait for the volume, so that the plugin can stop a daemon that still
	// waits.
	resizes := make(chan int64)
	go d.obey(ctx, stop, resizes)

	v, err := d.awaitVolume(ctx)
	if err != nil {
		return err
	}

	cfg := mount.Config{
		Log: v.log.Name,
		Dir: d.path(mountDir),
		Connect: func(ctx context.Context) (*btrlog.Client, error) {
			return d.Cluster.connect(ctx, d.path(secretDir), v.log.KeyRing != "", d.logger)
		},
		CacheDir:    d.Cache.Dir,
		CacheSize:   &d.Cache.Bytes,
		KeepFree:    d.Cache.KeepFree,
		ShareCache:  true,
		PageCache:   d.PageCache,
		MaxSize:     v.Capacity,
		Checkpoints: true,
		NoControl:   true,
		Resizes:     resizes,
		Mounted:     func() { go d.finishStart(stop) },
		Flushing:    func() { d.tell(func(r *report) { r.Flushing = time.Now() }) },
		Logger:      d.logger,
	}
	if v.Version != 0 { // any other log keeps the settings that it has
		cfg.KeepFor = &v.Class.KeepFor
		cfg.SyncWrites = &v.Class.SyncWrites
	}
	d.tell(func(r *report) { r.Capacity = v.Capacity })

	err = mount.Run(ctx, cfg)
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// obey passes the plugin's requests on.
func (d *daemon) obey(ctx context.Context, stop context.CancelCauseFunc, resizes chan<- int64) {
	for retry.Sleep(ctx, lookEvery) == nil {
		if d.has(stopFile) || !d.has(orderFile) {
			stop(nil)
		}
		d.mu.Lock()
		now := d.report
		d.mu.Unlock()
		if size := d.capacity(); size > now.Capacity && now.Ready {
			select {
			case resizes <- size:
				d.tell(func(r *report) { r.Capacity = size })
			case <-ctx.Done():
			}
		}
	}
}

// awaitVolume returns when no other daemon seems to serve the volume. The pod thus gets it as soon
// as the other has let go, and not only at the kubelet's next attempt.
func (d *daemon) awaitVolume(ctx context.Context) (v volume, err error) {
	client, err := d.Cluster.connectToHome(ctx, d.path(secretDir), d.Volume, d.logger)
	if err != nil {
		return v, err
	}
	defer func() { _ = client.Close() }() // it has no writer

	if v, err = findVolume(ctx, client, d.Volume); err != nil {
		return v, err
	}
	if v.Snapshot {
		return v, invalid("%s is a snapshot; make a volume from it", d.Volume)
	}
	if err := v.log.CheckWritable(); err != nil {
		return v, err
	}
	if err := v.Class.checkPageCache(d.PageCache); err != nil { // a person may have written the attribute
		return v, err
	}

	reader, err := client.OpenReader(ctx, v.log.Name)
	if err != nil {
		return v, err
	}
	waiting := sync.OnceFunc(func() {
		d.logger.Info("waiting until the volume's present user stops or fails", "user", v.log.Opener)
	})
	_, err = own.AwaitSilence(ctx, reader, quietAfter, func(time.Duration) bool {
		waiting()
		return true
	})
	if err != nil {
		return v, err
	}

	return findVolume(ctx, client, d.Volume) // it may have grown or gone meanwhile
}

// finishStart gives the files to the pod's group, and then reports that the pod may have them.
func (d *daemon) finishStart(stop context.CancelCauseFunc) {
	if d.Group != nil && !d.ReadOnly {
		if err := giveToGroup(d.path(mountDir), *d.Group, d.logger); err != nil {
			stop(fmt.Errorf("giving the files to the pod's fsGroup: %w", err))
			return
		}
	}

	// The plugin binds the mount as soon as it sees this, and giveToGroup is safe only while no pod
	// has the files.
	d.tell(func(r *report) { r.Ready = true })
}

// progress copies each message for operators into the daemon's report.
type progress struct {
	slog.Handler
	daemon *daemon
}

func (p progress) WithAttrs(attrs []slog.Attr) slog.Handler {
	return progress{Handler: p.Handler.WithAttrs(attrs), daemon: p.daemon}
}

func (p progress) WithGroup(name string) slog.Handler {
	return progress{Handler: p.Handler.WithGroup(name), daemon: p.daemon}
}

func (p progress) Handle(ctx context.Context, record slog.Record) error {
	if record.Level >= slog.LevelInfo {
		var details []string
		for attr := range record.Attrs {
			details = append(details, attr.String())
		}
		text := strings.TrimSuffix(record.Message+": "+strings.Join(details, ", "), ": ")
		p.daemon.tell(func(r *report) { r.Message = text })
	}
	return p.Handler.Handle(ctx, record)
}
