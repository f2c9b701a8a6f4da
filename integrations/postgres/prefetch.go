package postgres

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// PostgreSQL starts one process for each WAL file. A background process, the prefetcher, reads the
// following segments with one scan. Its directory is called a run:
//
//	.btrlog-prefetch/<key>.<log id>.<random>/lock            locked while the prefetcher lives
//	                                        /<segment>       complete
//	                                        /<segment>.next  the one that is being written
//
// These rules make it safe:
//
//  1. A run contains only complete segments, which never change. It never says that a file is
//     missing, so it cannot end a recovery.
//  2. A run is valid only while it is locked. Its files are therefore never used after a power cut,
//     and need no sync.
//  3. Anybody may remove a run at any time. Its prefetcher then exits.
const (
	prefetchDir = ".btrlog-prefetch"
	runLock     = "lock"
	nextSuffix  = ".next"

	// prefetchStall is how long Take waits for a file that does not grow.
	prefetchStall = 5 * time.Second
	// prefetchIdle is how long a prefetcher waits for its files to be taken.
	prefetchIdle = time.Minute
)

// Prefetch reads WAL segments before a recovery asks for them. The process that reads a segment is
// not the one that later takes it.
type Prefetch struct {
	// Path is the destination of GetWAL. The prefetched files are kept beside it.
	Path string
	// Source identifies the cluster and the log. Files from another Source, or with other Options,
	// are never used.
	Source  string
	Options WALOptions
	// MaxBytes limits the disk space. It is rounded up to whole segments. Zero disables
	// prefetching.
	MaxBytes int64
}

func (p Prefetch) dir() string { return filepath.Join(filepath.Dir(p.Path), prefetchDir) }

func (p Prefetch) key() string {
	sum := sha256.Sum256(fmt.Append(nil, p.Source, p.Options))
	return fmt.Sprintf("%x.", sum[:12])
}

// wanted reports whether to prefetch. It returns false in the data directory of a server that is
// not in recovery. The caller there is pg_rewind, which fails if files come and go while it works.
func (p Prefetch) wanted() bool {
	has := func(name string) bool { return pathExists(filepath.Join(filepath.Dir(p.Path), "..", name)) }
	recovering := has("postmaster.pid") && (has("recovery.signal") || has("standby.signal"))
	return p.MaxBytes > 0 && (recovering || !has(controlFile))
}

// runs returns the usable runs, and removes the abandoned ones.
func (p Prefetch) runs() (runs []string) {
	for _, name := range namesIn(p.dir()) {
		if run := filepath.Join(p.dir(), name); !runIsLocked(run) {
			removeRun(run)
		} else if strings.HasPrefix(name, p.key()) && p.MaxBytes > 0 {
			runs = append(runs, run)
		}
	}
	return runs
}

func runIsLocked(run string) bool {
	f, err := os.Open(filepath.Join(run, runLock))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// removeRun ignores errors, because the next call of Take tries again.
func removeRun(run string) {
	_ = os.RemoveAll(run)
	_ = os.Remove(filepath.Dir(run))
}

// Take moves a prefetched segment to Path, and reports whether it did. It waits if the segment is
// being written. It needs no connection.
func (p Prefetch) Take(ctx context.Context, name string) bool {
	return slices.ContainsFunc(p.runs(), func(run string) bool {
		return segmentNamePattern.MatchString(name) && p.takeFrom(ctx, run, name)
	})
}

func (p Prefetch) takeFrom(ctx context.Context, run, name string) bool {
	for _, skipped := range namesIn(run) { // These would take up the space for the wanted segment.
		if len(skipped) == len(name) && skipped[:8] == name[:8] && skipped < name {
			_ = os.Remove(filepath.Join(run, skipped))
		}
	}
	file := filepath.Join(run, name)
	for size, grew := int64(0), time.Now(); ; {
		next, err := os.Stat(file + nextSuffix)
		if err != nil {
			break
		}
		if next.Size() > size {
			size, grew = next.Size(), time.Now()
		}
		if time.Since(grew) > prefetchStall || !runIsLocked(run) || retry.Sleep(ctx, 2*time.Millisecond) != nil {
			return false
		}
	}
	// After a failed check, GetWAL reports the reason.
	return checkSegment(name, file, p.Path) == nil && os.Rename(file, p.Path) == nil
}

// following returns the complete segments after the named one. The span may be empty.
func (p Prefetch) following(s *Snapshot, name string) Span {
	span, err := s.servedFrom(name, p.Options)
	if err != nil {
		return Span{}
	}
	return Span{span.Timeline, span.Start + LSN(s.Identity().SegmentBytes), s.Identity().SegmentStart(span.End)}
}

// Start launches a prefetcher for the segments after the named one, if a prefetcher is needed. Call
// it after GetWAL has succeeded. The command callback receives a run directory, and must return a
// command that calls Fill with that directory.
func (p Prefetch) Start(s *Snapshot, name string, command func(run string) *exec.Cmd) error {
	span := p.following(s, name)
	if span.Start >= span.End || !p.wanted() {
		return nil
	}
	first, stem := s.Identity().SegmentName(span.Timeline, span.Start), p.key()+s.info.ID.String()+"."
	for _, run := range p.runs() {
		file := filepath.Join(run, first)
		if strings.HasPrefix(filepath.Base(run), stem) && (pathExists(file+nextSuffix) || pathExists(file)) {
			return nil
		}
		removeRun(run)
	}
	run := filepath.Join(p.dir(), stem+rand.Text())
	err := launchPrefetcher(run, first, command(run))
	if err != nil {
		removeRun(run)
	}
	return err
}

// launchPrefetcher prepares the run itself. Otherwise the next request could arrive before the
// prefetcher is ready, and start another prefetcher in its place.
func launchPrefetcher(run, first string, cmd *exec.Cmd) error {
	if err := os.MkdirAll(run, 0o700); err != nil {
		return err
	}
	lock, err := createNew(filepath.Join(run, runLock))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(run, first+nextSuffix), nil, 0o600); err != nil {
		return err
	}
	cmd.ExtraFiles = append(cmd.ExtraFiles, lock)
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }()
	return nil
}

// Fill is the body of a prefetcher. It removes the run directory when all files are taken or no
// longer wanted. Its errors need no attention, because GetWAL will encounter and report the same
// problem.
func (p Prefetch) Fill(ctx context.Context, s *Snapshot, name, run string) error {
	if !strings.HasPrefix(run, filepath.Join(p.dir(), p.key()+s.info.ID.String())) {
		return fmt.Errorf("%s was not prepared for log %q", run, s.info.Name)
	}
	defer removeRun(run)
	w := &runWriter{Prefetch: p, ctx: ctx, run: run, id: s.Identity(), rest: p.following(s, name)}
	buffer := bufio.NewWriterSize(w, writeBufferBytes)
	err := cmp.Or(s.ReadWAL(ctx, w.rest, buffer), buffer.Flush())
	if w.file != nil {
		_ = w.file.Close() // The file is incomplete.
	}
	_ = os.Remove(w.segment() + nextSuffix) // This ends the wait in Take.
	if errors.Is(err, errUnwanted) {
		return err
	}
	return cmp.Or(err, w.awaitBelow(1))
}

var errUnwanted = errors.New("nobody takes the prefetched files")

// runWriter cuts a stream of WAL into the files of a run.
type runWriter struct {
	Prefetch
	ctx  context.Context
	run  string
	id   Identity
	rest Span
	file *os.File // nil between segments
}

func (w *runWriter) segment() string {
	return filepath.Join(w.run, w.id.SegmentName(w.rest.Timeline, w.rest.Start))
}

func (w *runWriter) Write(wal []byte) (written int, err error) {
	for written < len(wal) {
		if w.file == nil {
			if err := w.awaitBelow(w.MaxBytes); err != nil {
				return written, err
			}
			if w.file, err = os.OpenFile(w.segment()+nextSuffix, os.O_WRONLY, 0); err != nil {
				return written, err
			}
		}
		room := int(w.id.SegmentBytes - int64(w.rest.Start-w.id.SegmentStart(w.rest.Start)))
		n, err := w.file.Write(wal[written:min(len(wal), written+room)])
		written, w.rest.Start = written+n, w.rest.Start+LSN(n)
		if err == nil && n == room {
			err = w.publish()
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// publish announces the next segment before it completes the current one. In the other order, a
// fast recovery would find neither file and replace this prefetcher.
func (w *runWriter) publish() error {
	f := w.file
	w.file = nil
	if err := cmp.Or(f.Close(), os.WriteFile(w.segment()+nextSuffix, nil, 0o600)); err != nil {
		return err
	}
	return os.Rename(f.Name(), strings.TrimSuffix(f.Name(), nextSuffix))
}

// awaitBelow waits until the run's complete segments take less than the given space.
func (w *runWriter) awaitBelow(limit int64) error {
	for before, changed := 0, time.Now(); ; {
		names := namesIn(w.run)
		if !slices.Contains(names, runLock) || !w.wanted() {
			return errUnwanted
		}
		ready := len(slices.DeleteFunc(names, func(name string) bool { return !segmentNamePattern.MatchString(name) }))
		if int64(ready)*w.id.SegmentBytes < limit {
			return nil
		}
		if ready != before {
			before, changed = ready, time.Now()
		}
		idle := time.Since(changed)
		if idle > prefetchIdle || retry.Sleep(w.ctx, min(2*time.Millisecond+idle/4, tickEvery)) != nil {
			return errUnwanted
		}
	}
}
