// Package pebblewal keeps the write-ahead log (WAL) of a Pebble database in a BtrLog log. A synced
// write returns when a quorum of log nodes has it. All other files stay on the local disk.
//
// Pass the result of [Open] to Pebble as Options.FS. If the host is lost, restore a checkpoint of
// the database on another host and open it in the same way. Pebble then replays every WAL file
// that was written since the checkpoint. The log keeps those files until you call [FS.Trim].
//
// Ingested tables, excises and writes with DisableWAL are not in the WAL, so a checkpoint from
// before one of them is refused. An ingestion works only within [FS.Ingest].
package pebblewal

// Invariants:
//
//  1. The log holds one WAL file after another, in ascending order of their numbers. A file is one
//     create record and the write records that follow it.
//  2. Removing a file is not logged. Each Open shows all untrimmed files again, and Pebble replays
//     those that its directory lacks. Recovery from an old checkpoint is thus an ordinary open.
//  3. Trim cuts only at a create record, and never removes the newest file.
//  4. A create record names the previous file. If that file is trimmed, it is still listed, but
//     opening it fails. Pebble tries to open that file only if the directory needs records that
//     were trimmed. Without this rule, Pebble would skip the gap silently.
//  5. The origin is the latest file that follows local WAL files: the log's first file, or one that
//     begins with an odd number of empty write records. If a directory may lack those local writes,
//     a file just before the origin is listed and fails in the same way.
//  6. A pair of empty write records notes a change that the log cannot repeat; see unlogged.go.

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

var (
	// ErrStale means that the directory lacks something that the log does not hold: WAL files that
	// were trimmed, writes from before the database used the log, or an ingestion. pebble.Open
	// returns it. Restore a newer checkpoint.
	ErrStale = errors.New("the directory is older than the log")
	// ErrWrongLog means that the directory belongs to another log, or that the log holds something
	// other than a Pebble WAL. Check the log's name.
	ErrWrongLog = errors.New("wrong log")
	// ErrFormerHost means that another host has opened the database since this directory was last
	// used. That host may be serving, so Open does not fence it.
	ErrFormerHost = errors.New("another host has taken the database over")
)

// Kind is the kind of a btrlog.Mark for Pebble's WAL. Open refuses a log of another kind.
const Kind = "pebble"

// Options configures Open.
type Options struct {
	// Base holds all files except the WAL. Nil means vfs.Default.
	Base vfs.FS
	// Writer configures the takeover. By default, Open fences the previous writer at once.
	Writer btrlog.WriterOptions
	// Timeout is how long a write or sync keeps trying while no quorum replies. It is rounded up to
	// a multiple of the client's Config.Timeout. When it expires, the call returns an error that
	// Pebble treats as fatal. Zero means 5 minutes.
	Timeout time.Duration
	// KeepAhead opens a directory that would fail with ErrAhead, and keeps its writes. All earlier
	// checkpoints are useless from then on, so take a new one at once.
	KeepAhead bool
	// AllowGap opens a checkpoint from before an ingestion, an excise or writes with DisableWAL.
	// The database lacks those changes, and has all other writes. Set it for one open, if no later
	// checkpoint is left, and take a new one at once.
	AllowGap bool
}

// FS is a file system for one Pebble database. It is safe for concurrent use.
type FS struct {
	vfs.FS // Options.Base

	dir     string // in the form that PathDir returns
	log     string
	id      btrlog.LogID
	timeout time.Duration
	writer  *btrlog.Writer
	taken   atomic.Bool // the takeover is complete
	done    chan struct{}
	end     func() // closes done, once
	reader  *btrlog.Reader
	writing atomic.Bool // a file is open for writing

	origin   uint64        // a file's number; zero if that file is trimmed
	resumes  bool          // the next file is a new origin
	unmarked *btrlog.LogID // for the marker, if that waits until Pebble has accepted the directory

	unbridged *openGap // nil unless the index has ended at a gap; only Open uses it
	keepAhead bool     // from the Options
	replaying bool     // Pebble has opened a file of the log; mu guards it

	admission sync.Mutex // guards opening, and the index while that is not nil
	opening   *opening   // nil once the database's directory is admitted
	dataDir   string     // that directory
	standIns  []uint64   // those that Open has found, in ascending order
	allowGap  bool       // from the Options

	ingesting      atomic.Int64  // the running calls of Ingest
	ingestedTables atomic.Uint64 // only grows
	walDisabled    atomic.Bool   // pebble.Options.DisableWAL

	order   sync.Mutex // keeps a note of a change within the newest file, and guards these:
	current *walFile   // the last file that this FS has created
	skipped bool       // AllowGap has left a change out, which is a change too

	mu    sync.Mutex // guards the rest, and the fields of the files; never held during I/O
	files []*walFile // in the order of the log
	gap   *walFile   // stands for the writes before the origin, if the directory may lack them

	changed     change            // the last unlogged change
	checkpoints map[string]change // those that have begun but have no label yet, by directory
}

// walFile is the index entry of one WAL file.
type walFile struct {
	number      uint64
	first, last btrlog.LSN // its create record and its last record; zero if the file is trimmed
	head        btrlog.LSN // its first record with data, if Open has found one
	size        int64
	removed     bool
	bridge      bool // see gaps.go

	empties      uint64 // its empty write records; FS.order guards it
	formerOrigin uint64 // the origin before it; only the index uses it
}

func (w *walFile) trimmed() bool { return w.first == 0 }

// The first byte of a record is its kind. Numbers are little-endian and have 8 bytes.
const (
	kindCreate = 'C' // the file's number, then the previous file's number or zero
	kindWrite  = 'W' // the file's number, then the bytes that are appended to it

	headerBytes = 9
	createBytes = headerBytes + 8
)

// Open takes over the named log and returns a file system for the database in dir. If
// pebble.Options.WALDir is set, dir must be that directory instead. The log must exist and must
// have no automatic retention. Open reads the whole untrimmed log once, and ctx limits only this
// call. Close the database first, then the FS, and then the client.
//
// Open returns ErrWrongLog, ErrFormerHost, the errors of btrlog.Client.OpenWriter and
// btrlog.Reader.Scan, and those of the base file system. If the directory is too old, Open fences
// nobody, and pebble.Open returns ErrStale.
func Open(ctx context.Context, client *btrlog.Client, log, dir string, o Options) (*FS, error) {
	// The checks precede the takeover. Otherwise a mistyped name would fence another program.
	p, err := prepare(ctx, client, log, dir, o)
	if err != nil {
		return nil, err
	}
	if err := p.rehearse(ctx); err != nil {
		return nil, err
	}
	// A standby fences no host that is alive.
	if p.marked && o.Writer.IfSilentFor == 0 && p.fs.superseded(p.directory) {
		return nil, p.fs.errorf("%w since %s was last used, and opening that would fence it; to move the database "+
			"here, restore the newest checkpoint; if this directory is all that is left, remove %s",
			ErrFormerHost, dir, p.fs.PathJoin(dir, markerName))
	}
	if err := p.checkAge(ctx, p.directory); errors.Is(err, ErrStale) {
		return p.fs, nil // see admission.go
	} else if err != nil {
		return nil, err
	}
	return p.takeOver(ctx)
}

// OpenOwned is like [Open] for a log that [own.Run] or [own.Acquire] has taken over, as the kind
// [Kind]. That gives a database standbys and heartbeats. Restore the newest checkpoint after the
// takeover, and then call OpenOwned once, before anything is appended. It ignores Options.Writer,
// and closes the log if it fails.
func OpenOwned(ctx context.Context, client *btrlog.Client, log *own.Log, dir string, o Options) (*FS, error) {
	p, err := prepare(ctx, client, log.Info().Log, dir, o)
	if err != nil {
		return nil, errors.Join(err, log.Close(ctx))
	}
	return p.finish(ctx, log.Writer)
}

// opening is an FS that Pebble has not begun to use.
type opening struct {
	client    *btrlog.Client
	options   btrlog.WriterOptions
	directory directory

	fs      *FS
	info    btrlog.LogInfo
	marked  bool       // the directory has the log's marker
	local   []uint64   // the numbers of the WAL files in the directory
	indexed btrlog.LSN // the last record that the index has
}

// prepare checks the log's settings and the directory's marker.
func prepare(ctx context.Context, client *btrlog.Client, log, dir string, o Options) (p *opening, err error) {
	base := cmp.Or(o.Base, vfs.Default)
	fs := &FS{
		FS: base, log: log, timeout: cmp.Or(o.Timeout, 5*time.Minute), keepAhead: o.KeepAhead, allowGap: o.AllowGap,
		done: make(chan struct{}), checkpoints: map[string]change{},
	}
	p = &opening{fs: fs, client: client, options: o.Writer}
	fs.dir, fs.opening, fs.end = fs.canonical(dir), p, sync.OnceFunc(func() { close(fs.done) })
	if p.info, err = client.Info(ctx, log); errors.Is(err, btrlog.ErrNotFound) {
		return nil, fmt.Errorf("pebblewal: %w; check the name and the cluster; for a new database, run: "+
			"btrlog log create --kind %s %s", err, Kind, log)
	} else if err != nil {
		return nil, err
	}
	fs.id = p.info.ID
	if err := own.CheckRetention(p.info); err != nil {
		return nil, err
	}
	if p.marked, err = fs.checkMarker(p.info.ID); err != nil {
		return nil, err
	}
	if p.local, fs.standIns, err = fs.localFiles(); err != nil {
		return nil, err
	}
	if p.directory, err = fs.survey(fs.dir); err != nil {
		return nil, err
	}
	if fs.reader, err = client.OpenReader(ctx, log); err != nil {
		return nil, err
	}
	return p, nil
}

// rehearse indexes the log, and checks that the directory's WAL files fit its records.
func (p *opening) rehearse(ctx context.Context) error {
	if p.info.Epoch == 0 {
		return nil
	}
	tail, err := own.Tail(ctx, p.fs.reader)
	if err == nil {
		err = p.fs.index(ctx, 0, tail)
	}
	// A directory that is known to belong here need not wait for what a takeover may mend.
	if errors.Is(err, btrlog.ErrUndecided) || p.marked && own.IsOutage(err) {
		p.fs.forgetIndex()
		return nil
	} else if err != nil {
		return err
	}
	p.indexed = tail
	if p.marked {
		return p.fs.checkReturn(p.local)
	}
	return p.fs.checkCopies(ctx, p.local)
}

func (p *opening) takeOver(ctx context.Context) (*FS, error) {
	writer, err := p.client.As(btrlog.Mark{Kind: Kind}).OpenWriter(ctx, p.fs.log, p.options)
	if err != nil {
		return nil, err
	}
	return p.finish(ctx, writer)
}

// finish completes the index after the takeover. Before it, the index would miss the old writer's
// last commits.
func (p *opening) finish(ctx context.Context, writer *btrlog.Writer) (*FS, error) {
	fs := p.fs
	fs.writer = writer
	err := fs.index(ctx, p.indexed, writer.Info().Recovered)
	if err == nil {
		err = fs.bridge()
	}
	if err == nil {
		err = fs.adopt(ctx, p.info.ID, p.marked && !fs.superseded(p.directory), p.local)
	}
	if err == nil {
		err = writer.Declare(ctx, btrlog.Declaration{})
	}
	if err != nil {
		fs.end()
		return nil, errors.Join(err, writer.Close(ctx))
	}
	fs.taken.Store(true)
	go fs.watchFence()
	return fs, nil
}

// watchFence lets an idle host learn that it was fenced. It sends no heartbeats, which would keep a
// standby from replacing an application that hangs.
func (fs *FS) watchFence() {
	defer fs.end()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-fs.writer.Done():
			return
		case <-ticker.C:
			// A fence ends the writer, and an outage may pass.
			_ = fs.writer.Confirm(context.Background())
		}
	}
}

// adopt joins the directory to the log (invariant 5).
func (fs *FS) adopt(ctx context.Context, id btrlog.LogID, marked bool, local []uint64) error {
	fs.resumes = fs.continuesLog(local)
	if marked {
		return fs.checkReturn(local)
	}
	if err := fs.checkCopies(ctx, local); err != nil { // The first check may have been incomplete.
		return err
	}
	complete, err := fs.reachesOrigin(ctx, local)
	if err != nil {
		return err
	}
	if complete || fs.resumes {
		return fs.writeMarker(id)
	}
	// With a marker, a second attempt would accept the directory.
	fs.gap, fs.unmarked = &walFile{number: fs.origin - 1}, &id
	return fs.mkdirSynced(fs.dir)
}

func (fs *FS) errorf(format string, a ...any) error {
	return fmt.Errorf("pebblewal: log %q: %w", fs.log, fmt.Errorf(format, a...))
}

func (fs *FS) forgetIndex() { fs.files, fs.origin, fs.unbridged, fs.changed = nil, 0, nil, change{} }

// index finds the files in the records up to end. An earlier call may have read those up to done.
func (fs *FS) index(ctx context.Context, done, end btrlog.LSN) error {
	if end == done {
		return nil
	}
	var current *walFile
	var from btrlog.LSN
	if done != 0 && done < end && fs.unbridged == nil {
		current, from = fs.files[len(fs.files)-1], done+1
	} else { // A log with memory durability can lose committed records.
		fs.forgetIndex()
	}
	if end == 0 {
		return nil
	}
	for rec, err := range fs.reader.CrossingGaps(fs.noteGap).Scan(ctx, from, end) {
		if errors.Is(err, btrlog.ErrTrimmed) && from != 0 { // by the old writer, since the earlier call
			return fs.index(ctx, 0, end)
		} else if err != nil {
			return err
		}
		if fs.leavesOut(rec.Data, current) {
			continue
		}
		var kind byte
		var number uint64
		if len(rec.Data) >= headerBytes {
			kind, number = rec.Data[0], binary.LittleEndian.Uint64(rec.Data[1:])
		}
		switch {
		case kind == kindCreate && len(rec.Data) == createBytes:
			previous := binary.LittleEndian.Uint64(rec.Data[headerBytes:])
			if current == nil && previous != 0 {
				fs.files = append(fs.files, &walFile{number: previous})
			} else if current == nil {
				fs.origin = number
			}
			current = &walFile{number: number, first: rec.LSN, last: rec.LSN, bridge: isBridge(number, previous)}
			fs.files = append(fs.files, current)
		case kind == kindWrite && current == nil:
			// Someone else trimmed the log within this file. The next create record names it.
		case kind == kindWrite && number == current.number:
			if len(rec.Data) == headerBytes {
				fs.indexEmpty(current)
			} else if current.head == 0 {
				current.head = rec.LSN
			}
			current.last = rec.LSN
			current.size += int64(len(rec.Data) - headerBytes)
		default:
			return fs.errorf("%w: record %d is not part of a Pebble WAL; give the database its own log, or give "+
				"up records that were appended by mistake with 'btrlog log discard --from %[2]d %[3]s'",
				ErrWrongLog, rec.LSN, fs.log)
		}
	}
	if current == nil && fs.unbridged == nil {
		return fs.errorf("%w: its newest WAL file was trimmed, but not by FS.Trim", btrlog.ErrTrimmed)
	}
	return nil
}

// markerName is a local file that holds the ID of the directory's log. With a different log, the
// database would open without its unflushed writes. A checkpoint has no marker.
const markerName = "BTRLOG"

func (fs *FS) checkMarker(id btrlog.LogID) (exists bool, err error) {
	path := fs.PathJoin(fs.dir, markerName)
	text, err := fs.readLocal(path, math.MaxInt64)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if have := strings.TrimSpace(string(text)); have != id.String() {
		return false, fs.errorf("%w: it has the ID %s, but %s names the ID %s; open that log; "+
			"only if it is gone for good, remove the file, which gives up the unflushed writes",
			ErrWrongLog, id, path, have)
	}
	return true, nil
}

func (fs *FS) writeMarker(id btrlog.LogID) error {
	// Pebble syncs only the nearest parent of a directory that already exists.
	if err := fs.mkdirSynced(fs.dir); err != nil {
		return err
	}
	// If a crash kept the log's first file but not the marker, the directory would look stale.
	return fs.writeLocal(fs.PathJoin(fs.dir, markerName), fmt.Appendln(nil, id))
}

// writeLocal durably replaces a local file. A crash leaves the old or the new content.
func (fs *FS) writeLocal(path string, content []byte) error {
	draft := fs.PathJoin(fs.PathDir(path), markerName+".new")
	f, err := fs.FS.Create(draft, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := fs.FS.Rename(draft, path); err != nil {
		return err
	}
	return fs.syncDir(fs.PathDir(path))
}

// mkdirSynced durably creates a directory and its missing parents.
func (fs *FS) mkdirSynced(dir string) error {
	parent := fs.PathDir(dir)
	if _, err := fs.FS.Stat(dir); !errors.Is(err, os.ErrNotExist) || parent == dir {
		return nil // Any other problem shows when the marker is created.
	}
	if err := fs.mkdirSynced(parent); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return fs.syncDir(parent)
}

func (fs *FS) syncDir(dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Needed returns the LSN of the first record that the database directory still needs. A checkpoint
// that starts after this call needs no earlier record either. The result stays valid after a
// restart, so it can be stored with the checkpoint.
func (fs *FS) Needed() btrlog.LSN {
	if !fs.taken.Load() {
		return 1
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	needed := btrlog.LSN(1)
	for _, w := range fs.files {
		if !w.trimmed() {
			if needed = w.first; !w.removed {
				break
			}
		}
	}
	return needed
}

// Trim permanently removes the WAL files that lie wholly below the given LSN. Choose the oldest
// checkpoint that you may still want to restore, and pass the value that Needed returned just
// before you took that checkpoint. Store the checkpoint safely before you trim, or losing the host
// will also lose the trimmed writes.
//
// Trim never removes a file that Pebble still uses or that a btrlog.Hold keeps. It can fail like
// btrlog.Writer.Trim, and it is safe to repeat the call.
func (fs *FS) Trim(ctx context.Context, before btrlog.LSN) error {
	if !fs.taken.Load() {
		return fs.notTaken()
	}
	cut, err := own.Trim(ctx, fs.writer, min(before, fs.Needed()), fs.fileStart)
	if cut == 0 {
		return err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	// Invariant 4 needs the last trimmed file, in case another directory is opened with this FS.
	if i := slices.IndexFunc(fs.files, func(w *walFile) bool { return w.first == cut }); i > 0 {
		fs.files = slices.Delete(fs.files, 0, i-1)
		fs.files[0] = &walFile{number: fs.files[0].number, removed: fs.files[0].removed}
	}
	return nil
}

// fileStart returns the last create record that is not above an LSN, or zero (invariant 3).
func (fs *FS) fileStart(lsn btrlog.LSN) (start btrlog.LSN) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, w := range fs.files {
		if w.first <= lsn {
			start = w.first
		}
	}
	return start
}

// Heartbeat prevents a standby from taking over an idle database, provided that the standby uses
// btrlog.WriterOptions.IfSilentFor. See btrlog.Writer.Heartbeat.
func (fs *FS) Heartbeat() {
	if fs.taken.Load() {
		fs.writer.Heartbeat()
	}
}

// Done returns a channel that is closed when the FS is closed or learns that it was fenced. Your
// application must then stop serving reads, because Pebble answers them without consulting the log.
// The FS asks the nodes each second.
func (fs *FS) Done() <-chan struct{} { return fs.done }

// Close commits what was written and releases the log. It returns the same errors as
// btrlog.Writer.Close.
func (fs *FS) Close(ctx context.Context) error {
	fs.admission.Lock()
	defer fs.admission.Unlock()
	defer fs.end()
	if !fs.taken.Load() {
		return nil
	}
	return fs.writer.Close(ctx)
}

func (fs *FS) notTaken() error {
	return fs.errorf("%w, so the log was not taken over; restore a newer checkpoint", ErrStale)
}
