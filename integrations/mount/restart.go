package mount

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// A restart replaces the daemon with execve. The process keeps its ID, its children, its arguments
// and its environment. The FUSE device stays open, so the kernel only sees a pause in the replies.

const (
	// handoverVersion must change when an exported field of handover or its parts changes its name
	// or meaning, or when the guard's messages change.
	handoverVersion = "btrlog mount handover 1"
	// withCheckpoints extends handoverVersion for a log with checkpoints. A daemon asks for it, and
	// its successor repeats it.
	withCheckpoints = "+checkpoints+small"
	// pauseTimeout limits each wait in the part of a restart when the daemon answers no requests.
	pauseTimeout = time.Second
	checkTimeout = 20 * time.Second
)

// handover is the state that a daemon leaves to its successor.
type handover struct {
	Program, Dir, CacheDir string
	// The descriptors that stay open. GuardPID is 0 if there is no guard.
	Device, Cache, GuardPipe, GuardPID int

	Init     []byte
	Request  uint64 // the ioctl that asked for the restart
	PausedAt time.Duration
	LogID    btrlog.LogID
	Epoch    btrlog.Epoch
	Tree     *tree
	Counters Counters

	// PageCache is what the kernel was told at the mount's start.
	PageCache PageCache
}

// checkAsSuccessor runs in a trial copy of the new program. It shows that the program starts with
// these arguments, reaches the log, has its keys and understands the handover.
func checkAsSuccessor(ctx context.Context, cfg *Config, asked string) error {
	client, err := cfg.connectToHome(ctx)
	if err != nil {
		return err
	}
	defer client.Close() // Nothing was written.
	info, err := client.Info(ctx, cfg.Log)
	if err != nil {
		return err
	}
	reader, err := client.OpenReader(ctx, cfg.Log)
	if err != nil {
		return err
	}
	// Read checks the keys before the LSN, so the invalid LSN 0 tests them without a request.
	if _, err := reader.Read(ctx, 0, nil); errors.Is(err, btrlog.ErrKey) {
		return err
	}
	if asked != withCheckpoints {
		asked = ""
	}
	_, err = fmt.Println(handoverVersion+asked, info.ID)
	return err
}

// checkSuccessor runs the trial copy of the new program.
func (d *daemon) checkSuccessor(ctx context.Context) error {
	asked := ""
	if d.volume.checkpoints {
		asked = withCheckpoints
	}
	cmd := exec.CommandContext(ctx, d.program, os.Args[1:]...)
	var problem strings.Builder
	cmd.Env, cmd.Stderr, cmd.WaitDelay = append(os.Environ(), envRole+"="+roleCheck+":"+asked), &problem, time.Second
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("a trial run of %s failed: %w: %s", d.program, err, strings.TrimSpace(problem.String()))
	}
	if string(out) != fmt.Sprintln(handoverVersion+asked, d.volume.writer.Info().ID) {
		return fmt.Errorf("%s cannot continue this mount, or its settings name another cluster; "+
			"stop the database and mount again", d.program)
	}
	return nil
}

// restart returns only if it fails, and the daemon then serves as before.
func (d *daemon) restart(ctx context.Context, request uint64) error {
	v := d.volume
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	defer context.AfterFunc(v.ctx, cancel)()
	if !v.hasLease() {
		return errors.New("the log's nodes do not answer")
	}
	if err := d.checkSuccessor(ctx); err != nil {
		return err
	}
	h := handover{
		Program: d.program, Dir: d.cfg.Dir, CacheDir: d.cfg.CacheDir, Device: d.conn.device, Init: d.conn.init,
		Request: request, PausedAt: bootClock(), PageCache: d.conn.fs.pageCache,
	}
	defer d.conn.fs.visitor.dismiss()() // The successor would not know it.
	defer d.conn.serve()
	if !d.conn.pause(pauseTimeout) {
		return fmt.Errorf("requests were still waiting after %v", pauseTimeout)
	}
	// The lock stays held, so nothing is appended after the state is saved. All records must be
	// committed before the exec, or the successor's cache would hold writes that its log lacks.
	v.mu.Lock()
	defer v.mu.Unlock()
	ctx, cancel = context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	if err := cmp.Or(v.writer.Sync(ctx, btrlog.LSN(v.tree.Last)), context.Cause(v.ctx), ctx.Err()); err != nil {
		return err
	}
	own := v.writer.Info()
	h.LogID, h.Epoch = own.ID, own.Epoch
	h.Tree, h.Counters, h.Cache = v.tree, v.counters, int(v.tree.Cache.file.Fd())
	if d.guard != nil {
		h.GuardPipe, h.GuardPID = int(d.guard.pipe.Fd()), d.guard.pid
	}
	return h.exec()
}

func (h *handover) descriptors() []int {
	if h.GuardPID != 0 {
		return []int{h.Device, h.Cache, h.GuardPipe}
	}
	return []int{h.Device, h.Cache}
}

func (h *handover) exec() error {
	fd, err := unix.MemfdCreate("btrlog-handover", 0)
	if err != nil {
		return os.NewSyscallError("memfd_create", err)
	}
	state := os.NewFile(uintptr(fd), "handover")
	defer state.Close()
	if err := gob.NewEncoder(state).Encode(h); err != nil {
		return fmt.Errorf("saving the state: %w", err)
	}
	for _, keep := range h.descriptors() {
		defer syscall.CloseOnExec(keep)
		if _, err := unix.FcntlInt(uintptr(keep), unix.F_SETFD, 0); err != nil {
			return os.NewSyscallError("fcntl", err)
		}
	}
	signal.Ignore(syscall.SIGHUP) // until the new program handles it
	err = syscall.Exec(h.Program, os.Args, append(os.Environ(), fmt.Sprintf("%s=%s:%d", envRole, roleResume, fd)))
	return &os.PathError{Op: "execute", Path: h.Program, Err: err}
}

// resume continues the mount of the previous program.
func (d *daemon) resume(ctx context.Context, descriptor string) error {
	fd, err := strconv.Atoi(descriptor)
	if err != nil {
		return fmt.Errorf("%s is set by the program itself; unset it", envRole)
	}
	var h handover
	state := os.NewFile(uintptr(fd), "handover")
	err = gob.NewDecoder(bufio.NewReader(io.NewSectionReader(state, 0, 1<<62))).Decode(&h)
	if err := errors.Join(err, state.Close()); err != nil {
		return fmt.Errorf("reading the state of the previous daemon: %w", err)
	}
	for _, fd := range h.descriptors() {
		syscall.CloseOnExec(fd)
	}
	d.program, d.cfg.Dir, d.cfg.CacheDir = h.Program, h.Dir, h.CacheDir
	if h.GuardPID != 0 {
		d.guard = watchGuard(h.GuardPID, os.NewFile(uintptr(h.GuardPipe), "guard"))
	}
	// A request to stop should be handled only once the mount works again, so that the database can
	// shut down cleanly.
	asked := ctx
	ctx, cancel := context.WithCancel(context.WithoutCancel(asked))
	defer cancel()
	defer context.AfterFunc(asked, func() { time.AfterFunc(closeTimeout, cancel) })()
	// The old daemon is gone. Waiting is now better than giving up, which would end the database.
	for err = d.reopen(ctx, &h); isPassing(err); err = d.reopen(ctx, &h) {
		d.cfg.Logger.Warn("cannot open the log after the restart; all requests wait", "reason", err)
		if err := retry.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	v := d.volume
	h.Tree.Cache.file, h.Tree.scratch = os.NewFile(uintptr(h.Cache), "cache"), make([]byte, maxPiece)
	h.Counters.Restarts++
	if v.counters = h.Counters; h.Tree.Cache.Partial {
		h.Tree.findOwners()
	}
	v.configure(d.cfg)
	v.sparePast(d.cfg)
	v.takeNote(d.cfg)
	defer context.AfterFunc(ctx, func() { v.fail(context.Cause(ctx)) })()
	if !v.renewLease() {
		return context.Cause(v.ctx)
	}
	if err := d.connect(h.Device, h.PageCache, h.Init); err != nil {
		return err
	}
	d.replyControl(h.Request, nil)
	d.cfg.Logger.Info("restarted", "version", d.cfg.Version,
		"pause", (bootClock() - h.PausedAt).Round(time.Millisecond))
	return nil
}

// reopen takes the log over from the previous daemon, unless another mount has taken it meanwhile.
func (d *daemon) reopen(ctx context.Context, h *handover) (err error) {
	if d.client == nil {
		if d.client, err = d.cfg.connectToHome(ctx); err != nil {
			return err
		}
	}
	reader, err := d.client.OpenReader(ctx, d.cfg.Log)
	if err != nil {
		return err
	}
	info, err := d.client.Info(ctx, d.cfg.Log)
	if err != nil {
		return err
	}
	taken := fmt.Errorf("log %s changed its owner during the restart: %w", d.cfg.Log, btrlog.ErrFenced)
	if info.ID != h.LogID {
		return taken
	}
	s := newFiles(objectsOf(d.client, info, reader), d.cfg.Logger, h.Tree)
	defer func() {
		if err != nil {
			s.fail(err) // This ends the heartbeats, so that the next attempt can succeed.
		}
	}()
	cfg := s.ownership()
	// Another epoch belongs to a failed attempt of this process, or to another mount.
	cfg.Force = info.UserEpoch == h.Epoch
	cfg.Judge = func(_ context.Context, silence time.Duration) (time.Duration, error) {
		if silence < afterUnmount {
			return 0, btrlog.ErrWriterActive
		}
		return afterUnmount, nil
	}
	log, err := own.Acquire(ctx, d.client, cfg)
	if errors.Is(err, btrlog.ErrWriterActive) {
		return taken
	}
	if err != nil {
		return err
	}
	// The cache is valid only if nobody else has appended. Every mount appends before it serves.
	if opened := log.Info(); opened.ID != h.LogID || uint64(opened.Recovered) != h.Tree.Last {
		return taken
	}
	d.volume = newVolume(d.cfg, s, log.Writer)
	return nil
}
