package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// The defaults of the command.
const (
	DefaultCacheDir    = "/var/tmp"
	DefaultKeep        = 1 << 30
	DefaultMaxSize     = 8 << 30
	DefaultStopTimeout = time.Minute
)

const (
	// closeTimeout limits the wait for the last commit when the daemon stops.
	closeTimeout = 10 * time.Second
	// envRole tells a copy of the program what to do. The values are below.
	envRole     = "BTRLOG_MOUNT_ROLE"
	roleGuard   = "guard"
	roleCheck   = "check"
	roleVisitor = "visitor"
	roleDaemon  = "daemon" // of Config.Background
	roleResume  = "resume" // followed by a colon and the descriptor of the state
)

// ErrWrongLog means that the log cannot be mounted. Waiting does not help.
var ErrWrongLog = errors.New("cannot mount")

// CommandError reports that [Config.Exec] failed. The directory was unmounted cleanly.
type CommandError struct {
	// Code is the command's exit code, or 128 plus the number of the signal that killed it.
	Code int
}

// Error names the exit code.
func (e *CommandError) Error() string { return fmt.Sprintf("the command exited with code %d", e.Code) }

// Config configures [Run]. Log, Dir and Connect are required.
type Config struct {
	// Log is the name of an existing log. Create it once, with a mark of [Kind].
	Log string
	// Dir is the mount point. It must be empty, missing, or a mount whose daemon has ended.
	Dir string
	// Connect opens the client, which Run closes. Run may call Connect again after a failure.
	// If it lists several clusters, a standby follows the log to each new home. A running mount
	// stays, and fails when the log has left.
	Connect func(context.Context) (*btrlog.Client, error)
	// CacheDir is the local directory for the cache. The cache is an unnamed file, at most as large
	// as all mounted files together. Beside it, a symbolic link identifies this host. Empty means
	// DefaultCacheDir.
	CacheDir string
	// MaxSize limits the total size of the files, in bytes. Zero means the stored value, or
	// DefaultMaxSize.
	MaxSize int64
	// Keep is the minimum number of recent bytes that the log retains, so that old files stay
	// readable under .history. The setting is stored in the log. Nil means the stored value. A new
	// log without checkpoints drops no deleted file until a mount sets Keep, unless it holds a
	// WholeDirectory; that keeps DefaultKeep.
	Keep *int64
	// Holds says what the log holds, and the log remembers it. Until a mount has set it, the log
	// counts as OnlyWAL, unless it has checkpoints and no mount has set BackupTime.
	Holds Contents
	// ChangeHolds lets Holds replace another value. Without it, Run returns [ErrWrongLog].
	ChangeHolds bool
	// ShortenHistory lets a lower Keep or KeepFor delete what the log has. Without it, such a value
	// gives a warning, and the stored one stays.
	ShortenHistory bool
	// Checkpoints makes the log keep its files in the object store, from now on. The log then
	// stores MaxSize and the next four fields, and nil or zero means the stored value. For a new
	// log, KeepFor, CacheSize and CheckpointEvery imply Checkpoints.
	Checkpoints bool
	// KeepFor is how long past states stay available, counting only the time while the log is
	// mounted. The default is DefaultKeepFor.
	KeepFor *time.Duration
	// CacheSize limits the cache, in bytes. The default of zero means no limit but the disk's.
	CacheSize *int64
	// KeepFree is the percentage of its disk that a cache with checkpoints leaves free. Writes
	// then wait for checkpoints; only a replay takes more. With zero, fetched blocks leave a tenth
	// or 1 GiB, whichever is less, and writes may take all.
	KeepFree int
	// ShareCache makes a cache with checkpoints give room back, to other such caches in CacheDir
	// and to KeepFree.
	ShareCache bool
	// CheckpointEvery is the longest time for which a change stays out of a checkpoint. The default
	// is DefaultCheckpointEvery.
	CheckpointEvery time.Duration
	// SyncWrites makes every change wait for its commit, for programs that never sync. A log stores
	// it even without checkpoints.
	SyncWrites *bool
	// PageCache makes the mount faster, and its promises those of a local disk. The log does not
	// store it. Empty means CacheNothing.
	PageCache PageCache
	// ReadOnly mounts the present state, which then stays as it is. It fences nobody.
	ReadOnly bool
	// At is like ReadOnly for the state at that time, by the clock of the host that wrote it.
	At time.Time
	// Standby follows the log while another mount is alive, and mounts it when that one falls
	// silent. On a read-only copy, it first waits for a switch or a promotion. With Background,
	// Run returns once the standby has caught up.
	Standby bool
	// BackupTime is the start of a backup that is to be restored with the log. Run returns
	// [ErrWrongLog] if .history may lack a file that was removed since then. If the log holds only
	// a write-ahead log, a host that another one has replaced gets that error without BackupTime,
	// or with the one that it gave last.
	BackupTime time.Time
	// BackupAge is set if BackupTime was computed from this age, as it would be again at each start
	// of a service. It then takes the place of BackupTime in that comparison.
	BackupAge time.Duration
	// Force takes the log over without waiting for another mount to fall silent.
	Force bool
	// Background serves the mount from a copy of the program. Run returns once the directory is
	// mounted. If the copy fails before that, this process exits with the copy's code.
	Background bool
	// SkipForeign allows mounting a log that ends with records from another program. The mount
	// ignores those records. The log remembers this, so later mounts ignore those records too.
	SkipForeign bool
	// Exec is a shell command to run once the directory is mounted. Run returns when the command
	// and all its descendants have exited. These processes are suspended while the mount has no
	// lease, and killed if the mount fails.
	Exec string
	// Environ, if not nil, returns the environment of that command. The default is os.Environ.
	Environ func() []string
	// StopSignal asks the command to exit; zero means SIGTERM. The command is killed after
	// StopTimeout; zero means DefaultStopTimeout.
	StopSignal  syscall.Signal
	StopTimeout time.Duration
	// Mounted, if not nil, is called once the directory serves.
	Mounted func()
	// Flushing, if not nil, makes the mount's end wait until all changes are committed, however
	// long the nodes are away. It is called about every second of that wait. Without it, the mount
	// gives those changes up after ten seconds, and Run returns an error.
	Flushing func()
	// Resizes, if not nil, delivers new values of MaxSize to the running mount.
	Resizes <-chan int64
	// NoControl makes the daemon refuse all commands but [ReadStatus]. Set it if root in a
	// container can reach the directory, and must not restart the daemon or move the log.
	NoControl bool
	// Version identifies the program in [Status].
	Version string
	// Logger receives messages for operators. Nil means slog.Default().
	Logger *slog.Logger
}

func (cfg *Config) setDefaults() {
	cfg.CacheDir = cmp.Or(cfg.CacheDir, DefaultCacheDir)
	cfg.StopSignal = cmp.Or(cfg.StopSignal, syscall.SIGTERM)
	cfg.StopTimeout = cmp.Or(cfg.StopTimeout, DefaultStopTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
}

// connectToHome returns a client of one cluster.
func (cfg *Config) connectToHome(ctx context.Context) (*btrlog.Client, error) {
	client, err := cfg.Connect(ctx)
	if err != nil {
		return nil, err
	}
	home, err := client.Home(ctx, cfg.Log)
	if err != nil {
		_ = client.Close() // It has only read.
	}
	return home, err
}

// daemon is a running mount.
type daemon struct {
	cfg      *Config
	program  string // the path to execute in a restart
	client   *btrlog.Client
	volume   *volume
	conn     *conn
	guard    *guard      // nil without Config.Exec
	starter  *starter    // nil without Config.Background
	restarts chan uint64 // the FUSE requests that ask for a restart
}

// Run mounts a log and serves it until ctx ends, the command exits or the mount fails.
//
// Run takes control of the process, and the program must exit when Run returns. Run starts copies
// of the program with the same arguments, and each copy must also call Run. When the daemon
// restarts, one of these copies replaces the current process.
//
// Requests wait while Run opens the log. After a failure, the mount stays in place and refuses all
// requests, so that no program writes to the directory underneath the mount. Only a mount that
// never served, and for which no program waits, is removed. The error matches
// btrlog.ErrWriterActive if another mount is alive, and btrlog.ErrFenced or btrlog.ErrNotFound if
// the log was taken over, was deleted or does not exist.
func Run(ctx context.Context, cfg Config) error {
	ctx = retry.HideCause(ctx)
	cfg.setDefaults()
	if err := cfg.Check(); err != nil {
		return err
	}
	role, state, _ := strings.Cut(os.Getenv(envRole), ":")
	if err := os.Unsetenv(envRole); err != nil {
		return err
	}
	d := &daemon{cfg: &cfg, restarts: make(chan uint64)}
	// A goroutine that blocks in read keeps its processor for up to 10 ms. With spare processors,
	// other goroutines can run in the meantime.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + maxIdleWorkers)
	// The client queues up to 64 MiB for each slow node. Uncollected garbage could double that
	// memory use.
	if os.Getenv("GOMEMLIMIT") == "" {
		go limitMemory(192<<20 + cmp.Or(cfg.MaxSize, DefaultMaxSize)/100)
	}
	// A closed standard error or terminal must not end the mount.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)
	var err error
	switch role {
	case roleGuard:
		shedDaemonState()
		return runGuard(&cfg)
	case roleCheck:
		shedDaemonState()
		return checkAsSuccessor(ctx, &cfg, state)
	case roleResume:
		err = d.resume(ctx, state)
	case roleDaemon:
		d.starter = inheritStarter()
		err = d.start(ctx)
	default:
		if cfg.Background {
			return startInBackground(ctx)
		}
		err = d.start(ctx)
	}
	if d.client != nil {
		defer d.client.Close() // Only closing the store can fail, which does not affect the log.
	}
	if cfg.Standby && d.volume == nil && ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	return d.run(ctx)
}

// limitMemory sets a soft limit, and raises it if a large tree would keep the collector busy.
func limitMemory(least int64) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for tick := time.Tick(beatInterval); ; <-tick {
		metrics.Read(live)
		debug.SetMemoryLimit(max(least, int64(live[0].Value.Uint64())*4/3))
	}
}

func (d *daemon) start(ctx context.Context) (err error) {
	cfg := d.cfg
	// Symbolic links stay unresolved, so that an upgrade may replace one.
	if d.program, err = exec.LookPath(os.Args[0]); err != nil {
		d.program, err = os.Executable()
	}
	if err != nil {
		return err
	}
	if cfg.Dir, err = resolve(cfg.Dir); err != nil {
		return err
	}
	if cfg.CacheDir, err = resolve(cfg.CacheDir); err != nil {
		return err
	}
	if rel, err := filepath.Rel(cfg.Dir, cfg.CacheDir); err == nil && filepath.IsLocal(rel) {
		return fmt.Errorf("the cache directory %s must be outside the mount", cfg.CacheDir)
	}
	if err := checkCommand(ctx, cfg.Exec, cfg.Dir); err != nil {
		return err
	}
	root, err := checkMountpoint(cfg.Dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.CacheDir, 0o700); err != nil {
		return fmt.Errorf("creating the cache: %w", err)
	}
	if cfg.Standby {
		if err := d.standBy(ctx, root); err != nil {
			return err
		}
	}
	return d.mount(ctx, root)
}

// mount attaches the directory, opens the log unless a standby has, and starts the command.
func (d *daemon) mount(ctx context.Context, root attrs) error {
	cfg := d.cfg
	// The directory is attached first, and the kernel holds all requests until the handshake. In
	// the other order, a database that starts meanwhile would find no files, and sync to the local
	// disk.
	began, blocked := time.Now(), isMounted(cfg.Dir)
	device, err := attachMount(cfg.Dir, cfg.Log, cfg.readOnly())
	if err != nil {
		return err
	}
	if d.volume == nil {
		if d.client, err = cfg.connectToHome(ctx); err == nil {
			d.volume, err = openVolume(ctx, d.client, cfg, root)
		}
	}
	if err != nil {
		// The unmount fails if a program is waiting for the directory.
		if blocked || unmount(cfg.Dir, 0) != nil {
			cfg.Logger.Warn("the directory stays blocked until you mount the log or unmount it", "dir", cfg.Dir)
		}
		return errors.Join(err, syscall.Close(device))
	}
	if err := d.connect(device, cfg.PageCache, nil); err != nil {
		return err
	}
	d.introduceOwner()
	if cfg.Exec != "" {
		if d.guard, err = startGuard(); err != nil {
			return err
		}
	}
	s := d.status()
	cfg.Logger.Info("mounted", "log", cfg.Log, "dir", cfg.Dir, "epoch", s.Epoch, "file_bytes", s.FileBytes,
		"log_bytes", s.LogBytes, "took", time.Since(began).Round(time.Millisecond))
	notifyReady()
	d.starter.release()
	if cfg.Mounted != nil {
		cfg.Mounted()
	}
	return nil
}

// connect begins to answer the kernel. The argument init is that of [conn.handshake].
func (d *daemon) connect(device int, pageCache PageCache, init []byte) error {
	d.conn = newConn(device, d.volume, pageCache, d.control)
	d.conn.fs.visitor = newVisitor(d.cfg.Dir)
	d.volume.mu.Lock()
	d.conn.fs.failedFile = d.volume.tree.findFailedFile() // It stays failed after a restart.
	d.volume.mu.Unlock()
	if err := d.conn.handshake(init); err != nil {
		return err
	}
	if err := setIOFlusher(true); err != nil {
		d.cfg.Logger.Debug("cannot become an I/O flusher", "error", err)
	}
	go d.conn.fs.keepVisiting()
	d.conn.serve()
	return nil
}

// introduceOwner lets the kernel learn who owns the top directory. It assumes root until somebody
// asks, and does not ask before it refuses the owner's chmod.
func (d *daemon) introduceOwner() {
	fs := d.conn.fs
	var owner uint32
	fs.with(rootIno, func(top *inode) syscall.Errno {
		owner = top.Attrs.UID
		return 0
	})
	if owner == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(fs.ctx, Lease/2) // Nothing renews the lease yet.
	defer cancel()
	if err := fs.visitor.do(ctx, errandStat, ""); err != nil {
		d.cfg.Logger.Warn("the owner cannot change the top directory's mode until somebody lists it", "reason", err)
	}
	fs.visitor.dismiss()()
}

// notifyReady tells systemd that the directory is mounted, if systemd asks for that.
func notifyReady() {
	_, _ = systemd.SdNotify(false, systemd.SdNotifyReady) // If this fails, systemd reports a timeout.
}

func (d *daemon) run(ctx context.Context) error {
	v := d.volume
	v.startChores(d.client, d.cfg.Log, d.guard.send)
	if v.writer != nil {
		go d.watchHome()
	}
	if d.cfg.ShareCache && v.checkpoints && v.writer != nil {
		go v.keepSharing()
	}
	var sent syscall.Signal
	for stop, restarts := ctx.Done(), d.restarts; ; {
		select {
		case unique := <-restarts:
			err := d.restart(ctx, unique)
			d.cfg.Logger.Warn("not restarted", "reason", err)
			d.replyControl(unique, fmt.Errorf("not restarted, and the old daemon still serves: %w", err))
		case <-stop:
			if d.guard == nil {
				return d.stop()
			}
			stop, restarts, sent = nil, nil, d.cfg.StopSignal
			d.guard.send(messageStop)
		case size := <-d.cfg.Resizes:
			v.resize(size)
		case <-d.guard.exited():
			return cmp.Or(d.stop(), d.guard.result(sent))
		case <-d.conn.gone:
			return d.disconnected()
		case <-v.ctx.Done():
			return d.abandon()
		}
	}
}

// watchHome ends a mount whose log was promoted elsewhere. No fence reaches a region that is cut
// off.
func (d *daemon) watchHome() {
	if moved := own.AwaitLoss(d.volume.ctx, d.client, d.cfg.Log); moved != nil {
		d.volume.fail(moved)
	}
}

// startChores begins the work that lasts until the volume ends. It reports each new end of the
// lease to renewed.
func (v *volume) startChores(client *btrlog.Client, log string, renewed func(end time.Duration)) {
	switch {
	case v.writer == nil:
		renewed(time.Duration(v.leaseEnd.Load()))
	case v.checkpoints:
		go v.keepLease(renewed)
		go v.keepCheckpointed()
		go v.keepRetained(newTrimmer(client, log))
	default:
		go v.keepLease(renewed)
		go v.keepTrimmed(newTrimmer(client, log))
	}
	go v.fill(v.ctx)
	go v.watchArchive()
}

// stop must stop answering requests before it appends the unmount record. That record lets another
// mount start at once, and this mount would then serve stale reads.
func (d *daemon) stop() error {
	if d.volume.ctx.Err() != nil {
		return d.abandon()
	}
	allowVisits := d.conn.fs.visitor.dismiss() // A visit would keep the mount busy.
	unmountErr := unmountIfIdle(d.cfg.Dir, d.volume.openFiles)
	allowVisits()
	if unmountErr != nil && d.conn.fs.pageCache == CacheWrites {
		unmountErr = errors.Join(unmountErr, d.conn.fs.writeBack())
	}
	d.conn.pause(time.Second)
	if d.cfg.Flushing != nil {
		if err := d.volume.flush(d.cfg.Flushing); err != nil {
			return errors.Join(err, unmountErr)
		}
	}
	if err := errors.Join(d.volume.close(closeTimeout), unmountErr); err != nil {
		return err
	}
	d.cfg.Logger.Info("unmounted", "log", d.cfg.Log, "dir", d.cfg.Dir)
	return nil
}

// disconnected ends a mount whose connection the kernel has closed.
func (d *daemon) disconnected() error {
	d.guard.kill()
	err := d.volume.close(closeTimeout)
	if isMounted(d.cfg.Dir) && isDead(d.cfg.Dir) {
		return errors.Join(fmt.Errorf("the kernel ended the connection, as it does after 'umount -f' or a request "+
			"timeout; %s stays blocked until you mount the log again or unmount it", d.cfg.Dir), err)
	}
	d.cfg.Logger.Info("the directory was unmounted from outside", "dir", d.cfg.Dir)
	return err
}

// abandon ends a mount whose volume has failed. The mount stays in place.
func (d *daemon) abandon() error {
	d.guard.kill()
	d.conn.pause(time.Second) // The waiting requests get EIO.
	err := context.Cause(d.volume.ctx)
	// Deleting a log first fences its writer, so the writer cannot distinguish a deletion from a
	// takeover.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if errors.Is(err, btrlog.ErrFenced) {
		if _, infoErr := d.client.Info(ctx, d.cfg.Log); errors.Is(infoErr, btrlog.ErrNotFound) {
			err = fmt.Errorf("%w: log %s was deleted", btrlog.ErrNotFound, d.cfg.Log)
		} else {
			return fmt.Errorf("%w; if another host has taken over, do not start the database here again; "+
				"%s stays blocked", err, d.cfg.Dir)
		}
	}
	return fmt.Errorf("%w; %s stays blocked until you mount the log again or unmount it", err, d.cfg.Dir)
}
