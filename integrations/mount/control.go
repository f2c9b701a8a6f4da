package mount

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

// Commands reach the daemon as ioctls on the mounted directory. They therefore need no socket, and
// work wherever the mount is visible. The reply is a controlReply in JSON.
const (
	controlSize       = 4096
	controlStatus     = 2<<30 | controlSize<<16 | 0xb7<<8 | 1 // _IOR(0xb7, 1, char[4096])
	controlRestart    = controlStatus + 1
	controlReplace    = controlStatus + 2 | 1<<30 // _IOWR; the argument is a JSON object
	controlCheckpoint = controlStatus + 3
	controlArchive    = controlStatus + 4

	// replaceTimeout limits the copying of records to new nodes, and the wait for a checkpoint.
	replaceTimeout = 5 * time.Minute
)

// Status describes a running mount.
type Status struct {
	Log     string   `json:"log"`
	Epoch   uint64   `json:"epoch"`
	Nodes   []string `json:"nodes"`
	PID     int      `json:"pid"`
	Version string   `json:"version"`
	// Serving is false while the mount has no lease. During that time, requests wait.
	Serving bool `json:"serving"`
	// Waiting says which requests wait, and for what. It is empty if none are known to.
	Waiting string `json:"waiting,omitempty"`
	// StoreError is why the mount's work with the object store fails, until that succeeds again.
	StoreError string `json:"store_error,omitempty"`
	// FailedFile is the start of the path of the first file whose write-back has failed. Such files
	// fail until the next mount.
	FailedFile string `json:"failed_file,omitempty"`
	// FileBytes is the size of all files, each rounded up to 4 KiB, or to 64 KiB in a log without
	// checkpoints. MaxBytes is the limit on FileBytes.
	FileBytes int64 `json:"file_bytes"`
	MaxBytes  int64 `json:"max_bytes"`
	// LogBytes is the size of the records that the mount still keeps, from FirstLSN to LastLSN.
	LogBytes     int64  `json:"log_bytes"`
	KeepBytes    int64  `json:"keep_bytes"`
	FirstLSN     uint64 `json:"first_lsn"`
	LastLSN      uint64 `json:"last_lsn"`
	CommittedLSN uint64 `json:"committed_lsn"`
	HistoryFiles int    `json:"history_files"`
	// Holds is what the mount treats the log as. A daemon of release 0.7.0 leaves it empty.
	Holds Contents `json:"holds,omitempty"`
	// KeepsAll means that all removed files stay, because no mount has chosen KeepBytes.
	KeepsAll bool `json:"keeps_all,omitempty"`
	// HistorySince is a time after which every removed file is under .history. Zero means always.
	HistorySince time.Time `json:"history_since,omitzero"`
	ReadOnly     bool      `json:"read_only"`
	SyncWrites   bool      `json:"sync_writes"`
	// Mappings is false if the kernel refuses shared mappings.
	Mappings  bool      `json:"mappings"`
	PageCache PageCache `json:"page_cache,omitempty"`
	// Stored is nil for a log without checkpoints.
	Stored *StoredStatus `json:"stored,omitempty"`
	Counters
}

// StoredStatus describes the checkpoints of a mount, and its cache.
type StoredStatus struct {
	// Last is the time of the last checkpoint, and ChunkBytes the size of its chunks.
	Last       time.Time `json:"last,omitzero"`
	ChunkBytes int64     `json:"chunk_bytes"`
	// Archived is whether the last checkpoint would survive the loss of all nodes. It is nil if the
	// daemon does not tell. LastArchived is the time of the newest checkpoint that is known to, if
	// the mount still keeps it.
	Archived     *bool     `json:"archived,omitempty"`
	LastArchived time.Time `json:"last_archived,omitzero"`
	// TailBytes is what a new host would replay. Running means that a checkpoint is being written.
	TailBytes int64 `json:"tail_bytes"`
	Running   bool  `json:"running"`
	// Oldest is the earliest time for Config.At. It is zero until a checkpoint begins the log.
	Oldest    time.Time `json:"oldest,omitzero"`
	KeepForMS int64     `json:"keep_for_ms"`
	// CachedBytes of the files are in the cache, and DirtyBytes of those in no checkpoint.
	// UsedBytes is the room that they take there, and CacheBytes its limit, or 0.
	CachedBytes int64 `json:"cached_bytes"`
	DirtyBytes  int64 `json:"dirty_bytes"`
	UsedBytes   int64 `json:"used_bytes"`
	CacheBytes  int64 `json:"cache_bytes"`
	// Cramped means that the cache's disk has long left it much less room than it needs. It is set
	// only with [Config.ShareCache].
	Cramped bool `json:"cramped,omitempty"`
}

// Counters holds totals since the directory was mounted. A restart of the daemon does not reset
// them.
type Counters struct {
	// AppendedBytes is the size of all appended records. CarriedBytes is the part that was appended
	// again so that the log could be trimmed.
	AppendedBytes int64 `json:"appended_bytes"`
	CarriedBytes  int64 `json:"carried_bytes"`
	Restarts      int   `json:"restarts"`
	// UploadedBytes is the size of the objects of all Checkpoints, and FetchedBytes what was read
	// of them.
	Checkpoints   int   `json:"checkpoints"`
	UploadedBytes int64 `json:"uploaded_bytes"`
	FetchedBytes  int64 `json:"fetched_bytes"`
}

type controlReply struct {
	Status Status `json:"status"`
	Error  string `json:"error,omitempty"`
}

// ReadStatus asks the daemon that serves dir for its status.
func ReadStatus(ctx context.Context, dir string) (Status, error) {
	ctx = retry.HideCause(ctx)
	return ask(ctx, dir, controlStatus, nil)
}

// Restart makes the daemon that serves dir execute its program again, and returns the status of the
// new daemon. Open files stay valid. If the daemon refuses, it continues to serve. Only root and
// the daemon's user may restart it. Ending ctx does not cancel the restart.
func Restart(ctx context.Context, dir string) (Status, error) {
	ctx = retry.HideCause(ctx)
	return ask(ctx, dir, controlRestart, nil)
}

// ReplaceNodes moves the log that is mounted at dir to other nodes, like [btrlog.Writer.Reopen].
// The map says which new node replaces each old one. Writes wait during the move. The daemon
// abandons the move after five minutes. As with [Restart], only root and the daemon's user may
// request the move, and ending ctx does not cancel it.
func ReplaceNodes(ctx context.Context, dir string, nodes map[string]string) (Status, error) {
	ctx = retry.HideCause(ctx)
	argument, _ := json.Marshal(nodes) // Strings always encode.
	return ask(ctx, dir, controlReplace, argument)
}

// Checkpoint makes the daemon that serves dir take a checkpoint, and waits for it at most five
// minutes. The rules of [Restart] apply.
func Checkpoint(ctx context.Context, dir string) (Status, error) {
	ctx = retry.HideCause(ctx)
	return ask(ctx, dir, controlCheckpoint, nil)
}

// ArchivedCheckpoint is like [Checkpoint], and then waits at most three more minutes until the
// checkpoint is safe in the bucket: until it would survive the loss of all nodes.
func ArchivedCheckpoint(ctx context.Context, dir string) (Status, error) {
	ctx = retry.HideCause(ctx)
	s, err := Checkpoint(ctx, dir)
	if err != nil {
		return s, err
	}
	return ask(ctx, dir, controlArchive, nil)
}

func ask(ctx context.Context, dir string, command uintptr, argument []byte) (Status, error) {
	var reply controlReply
	done := make(chan error, 1)
	go func() { done <- ioctl(dir, command, argument, &reply) }()
	select {
	case <-ctx.Done():
		return Status{}, fmt.Errorf("waiting for the daemon of %s: %w", dir, context.Cause(ctx))
	case err := <-done:
		switch {
		case isDisconnected(err):
			return Status{}, fmt.Errorf("the daemon of %s has ended; mount the log again", dir)
		case errors.Is(err, syscall.ENOTTY), errors.Is(err, syscall.ENOSYS):
			return Status{}, fmt.Errorf("no log is mounted at %s; a standby mounts only when it takes over", dir)
		case err == nil && reply.Error != "":
			err = errors.New(reply.Error)
		}
		return reply.Status, err
	}
}

func ioctl(dir string, command uintptr, argument []byte, reply *controlReply) error {
	fd, err := syscall.Open(dir, syscall.O_RDONLY|syscall.O_DIRECTORY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	defer syscall.Close(fd)
	buf := make([]byte, controlSize)
	copy(buf, argument)
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), command, uintptr(unsafe.Pointer(&buf[0])))
	if errno != 0 {
		return errno
	}
	return decodeControl(buf, reply)
}

func decodeControl(message []byte, v any) error {
	return json.NewDecoder(bytes.NewReader(message)).Decode(v)
}

func (d *daemon) control(in *fuse.IoctlIn, argument []byte) {
	switch {
	case in.NodeId != rootIno || in.Cmd != controlStatus && in.Cmd != controlRestart && in.Cmd != controlReplace &&
		in.Cmd != controlCheckpoint && in.Cmd != controlArchive:
		d.conn.reply(make([]byte, outHeaderSize), in.Unique, syscall.ENOTTY)
	case in.Cmd == controlStatus:
		d.replyControl(in.Unique, nil)
	case in.Uid != 0 && int(in.Uid) != os.Geteuid():
		d.replyControl(in.Unique, errors.New("only root and the daemon's user may control it"))
	case d.cfg.NoControl:
		d.replyControl(in.Unique, errors.New("this mount only tells its status"))
	case d.volume.writer == nil:
		d.replyControl(in.Unique, errors.New("the mount is read-only"))
	case in.Cmd == controlCheckpoint:
		d.replyControl(in.Unique, d.volume.checkpointNow(in.Pid))
	case in.Cmd == controlArchive:
		d.replyControl(in.Unique, d.volume.archiveLastCheckpoint(in.Pid))
	case in.Cmd == controlReplace:
		d.replyControl(in.Unique, d.replaceNodes(argument))
	default:
		select {
		case d.restarts <- in.Unique:
		default:
			d.replyControl(in.Unique, errors.New("the daemon is starting, restarting or stopping; try again later"))
		}
	}
}

func (d *daemon) replaceNodes(argument []byte) error {
	var to btrlog.ReopenOptions
	if err := decodeControl(argument, &to.Replace); err != nil {
		return fmt.Errorf("reading the list of nodes: %w", err)
	}
	ctx, cancel := objstore.WithStallTimeout(d.volume.ctx, replaceTimeout)
	defer cancel()
	err := d.volume.writer.Reopen(ctx, to)
	if e := (*btrlog.Error)(nil); errors.As(err, &e) && e.Kind == btrlog.ErrUnavailable && e.Unknown {
		return fmt.Errorf("writes may wait until a replacement succeeds, so try again: %w", err)
	}
	return err
}

func (d *daemon) replyControl(unique uint64, err error) {
	reply := controlReply{Status: d.status()}
	if err != nil {
		reply.Error = clipped(err.Error())
	}
	text, _ := json.Marshal(reply) // These types always encode.
	message := make([]byte, outHeaderSize+int(unsafe.Sizeof(fuse.IoctlOut{})))
	d.conn.reply(append(message, text...), unique, 0)
}

// clipped shortens a message, so that two of them fit in a reply beside the status.
func clipped(message string) string {
	const maxEncodedBytes = controlSize / 4
	for characters := maxEncodedBytes; ; characters /= 2 {
		message = fmt.Sprintf("%.*s", characters, message)
		encoded, _ := json.Marshal(message) // Strings always encode.
		if len(encoded) <= maxEncodedBytes {
			return message
		}
	}
}

func (d *daemon) status() Status {
	v := d.volume
	info := btrlog.WriterInfo{Log: d.cfg.Log, Committed: v.reader.Committed()}
	if v.writer != nil {
		info = v.writer.Info()
	}
	var nodes []string
	for _, n := range info.Nodes {
		nodes = append(nodes, n.Name)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	t := v.tree
	return Status{
		Log: info.Log, Epoch: uint64(info.Epoch), Nodes: nodes, PID: os.Getpid(), Version: d.cfg.Version,
		Serving: v.hasLease() && v.ctx.Err() == nil, FileBytes: t.Cache.used(), MaxBytes: v.settings.MaxSize,
		LogBytes: t.Position - t.Marks[0].Position, FirstLSN: t.Marks[0].LSN, LastLSN: t.Last,
		CommittedLSN: uint64(info.Committed), HistoryFiles: t.History.Count, KeepBytes: v.keep, Counters: v.counters,
		HistorySince: timeOf(t.History.Since), ReadOnly: v.writer == nil, SyncWrites: v.settings.SyncWrites,
		Mappings: d.conn.hasMappings(), PageCache: cmp.Or(d.conn.fs.pageCache, CacheNothing), Stored: v.storedStatus(),
		Waiting: v.whyRequestsWait(), StoreError: clipped(v.trouble.describe()),
		FailedFile: fmt.Sprintf("%.80s", d.conn.fs.failedFile), KeepsAll: v.keepsAll(), Holds: v.contents(),
	}
}

func timeOf(nanos int64) time.Time {
	if nanos == 0 {
		return time.Time{}
	}
	return time.Unix(0, nanos).UTC()
}

// storedStatus is called under mu.
func (v *volume) storedStatus() *StoredStatus {
	if !v.checkpoints {
		return nil
	}
	t, last := v.tree, v.tree.lastCheckpoint()
	s := &StoredStatus{
		Last: timeOf(last.Checkpoint.Time), TailBytes: t.Position - last.Position, Running: v.uploading.Load(),
		Oldest: timeOf(t.Marks[0].Checkpoint.Time), KeepForMS: v.settings.KeepFor.Milliseconds(),
		CachedBytes: t.Cache.placed, DirtyBytes: min(int64(t.Cache.pinned)*extentSize, t.Cache.placed),
		UsedBytes: t.Cache.held(), CacheBytes: v.settings.CacheSize, Cramped: t.Cache.isCramped(),
	}
	archived := v.lastArchivedCheckpoint()
	safe := last.Done != 0 && archived.Done == last.Done
	s.Archived = &safe
	s.LastArchived = timeOf(archived.Checkpoint.Time)
	for _, k := range t.Chunks {
		s.ChunkBytes += int64(k.Size)
	}
	return s
}
