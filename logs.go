package btrlog

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/homes"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// LSN is a log sequence number. The records of a log are numbered consecutively from 1. Zero is the
// place before the first record.
type LSN uint64

// Epoch is a number that orders the successive writers of a log. Each OpenWriter or Reopen acquires
// a higher epoch.
type Epoch uint64

// LogID identifies a log permanently. A log that is deleted and created again gets a new ID.
type LogID uint64

// String returns the ID as 16 hexadecimal digits.
func (id LogID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// Position is a number that the application attaches to a record, such as a timestamp or an offset
// in another stream. Positions never decrease within a log. See [LogOptions.Positions].
type Position uint64

// Size limits.
const (
	// MaxRecordBytes (8 MiB) limits the size of a record, and the total size of a batch.
	// Positions and EncryptionOverhead count towards it.
	MaxRecordBytes = protocol.MaxRecordBytes
	// MaxBatchRecords (4096) limits the number of records in a batch. A batch must also fit in
	// LogOptions.Window, which defaults to 1024.
	MaxBatchRecords = protocol.MaxBatchRecords
	// MaxNameBytes limits the length of a log's name.
	MaxNameBytes = protocol.MaxNameBytes
)

// EpochStart is one entry in a log's history. It records an epoch and the LSN at which that epoch
// began.
type EpochStart struct {
	Epoch Epoch
	Start LSN
}

// LogInfo is a log's metadata. To find the end of the log, use [Reader.Tail].
type LogInfo struct {
	Name  string
	ID    LogID
	Epoch Epoch // the highest epoch acquired; zero before the first open
	// UserEpoch is like Epoch, but leaves out the opens of MoveLog.
	UserEpoch Epoch
	Opener    string // Config.Opener of the client that has UserEpoch
	Nodes     []NodeInfo
	// History lists the epochs in which the log was written. When the list grows long, fully
	// archived epochs are dropped.
	History []EpochStart
	Options LogOptions
	// Resizing, if not nil, is the change that UpdateLog has asked for and that is still pending.
	Resizing   *Resize
	KeyRing    string // the ID of the KeyRing that encrypts the log; empty if it is not encrypted
	TrimBefore LSN    // LSNs below it are trimmed; at least 1
	// Lost lists the untrimmed ranges that were declared lost with AcceptLoss, in ascending order.
	Lost    []LostRange
	Created time.Time
	Updated time.Time
	Holds   []Hold // sorted by name
	Mark    Mark   // zero if any program may open the log
	// Declared is what the log itself says. [Client.Belongings] finds out what counts.
	Declared Declaration
	// TrimmedPosition is the last known position below TrimBefore, in a log with positions.
	TrimmedPosition Position
	// Generation is the highest [WriterOptions.Generation] with which the log was opened, or zero.
	Generation uint64
	// Role is Writable unless the log's home is another cluster. Home then describes that cluster.
	Role Role
	Home string
}

// LostRange is an inclusive range of LSNs that was declared lost with [AcceptLoss].
type LostRange struct {
	From, To LSN
	// Epoch and At are the epoch and time of the open that declared the loss.
	Epoch Epoch
	At    time.Time
	// Skipped is true if the range was skipped because the end of the log was unknown. The range
	// may or may not have contained acknowledged records. [Client.Discard] can set it too. No later
	// record builds on such a range, because it was the end of the log.
	Skipped bool
}

func lostRanges(lost []meta.LostRange) []LostRange {
	var out []LostRange
	for _, l := range lost {
		out = append(out,
			LostRange{From: LSN(l.From), To: LSN(l.To), Epoch: Epoch(l.Epoch), At: l.At, Skipped: l.Skipped})
	}
	return out
}

// logInfo converts the results of a call that returns a log's metadata.
func logInfo(l client.Log, err error) (LogInfo, error) {
	r := l.Record
	if r == nil {
		return LogInfo{Name: l.Name}, public(err)
	}
	out := LogInfo{
		Name:       r.Name,
		ID:         LogID(r.ID),
		Epoch:      Epoch(r.Epoch),
		UserEpoch:  Epoch(r.UserEpoch()),
		Opener:     r.LastUser().Opener,
		Generation: r.Generation,
		Options:    logOptions(r.Options),
		TrimBefore: LSN(r.TrimBefore),
		Lost:       lostRanges(r.Lost),
		Holds:      holdsOf(r),
		Mark:       Mark(r.Mark),
		Declared:   declarationOf(r.Declared),
		Created:    r.Created,
		Updated:    r.Updated,
	}
	out.Role = Role(r.Role.Kind)
	out.Home = r.Role.Home
	out.TrimmedPosition = Position(r.TrimMark.Position)
	if g := r.Wanted; g != (placement.Goal{}) {
		out.Resizing = &Resize{Profile(g.Survive.String()), g.N, g.Qw, g.Zones}
	}
	if r.Options.KeyRing != 0 {
		out.KeyRing = r.Options.KeyRing.String()
	}
	for _, h := range r.History {
		out.History = append(out.History, EpochStart{Epoch(h.Epoch), LSN(h.Start)})
	}
	if len(l.Nodes) > 0 {
		out.Nodes = memberInfo(l.Nodes)
	}
	for i := range l.Replaced.All() {
		out.Nodes[i].Replaced = true
	}
	return out, public(err)
}

// Create creates an empty log. The name may contain letters, digits, '.', '_' and '-'. Its length
// is limited to [MaxNameBytes]. Unless o.Nodes is set, Create assigns no nodes and only checks that
// enough are registered. The first [Client.OpenWriter] then chooses the nodes and spreads them
// across zones. If [Config.Keys] is set, the log is encrypted.
//
// Create can fail with [ErrExists], [ErrInvalid], [ErrUnavailable] or [ErrClosed]. One cause of
// ErrUnavailable is that too few nodes are registered. A failed call may still have created the log
// if its error has Error.Unknown set, or if you set o.Nodes. Use [Client.Info] to find out.
func (c *Client) Create(ctx context.Context, name string, o LogOptions) (LogInfo, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.homeOfNew(ctx, name)
	if err != nil {
		return LogInfo{}, err
	}
	shape := Resize{o.Survive, o.Replicas, o.WriteQuorum, o.Zones}
	return logInfo(c.inner.Create(ctx, name, o.options(), *shape.inner(), o.Nodes, meta.ProgramMark(c.mark)))
}

// Info returns a log's metadata. It also reads the metadata of the log's nodes to set
// [NodeInfo.Replaced]. It can fail with [ErrNotFound], [ErrUnavailable] or [ErrClosed].
func (c *Client) Info(ctx context.Context, name string) (LogInfo, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return LogInfo{}, err
	}
	return logInfo(c.inner.Info(ctx, name))
}

// Logs iterates over the logs whose names start with prefix, sorted by name. If a log's metadata is
// unusable, Logs yields the log's name with an error and continues. If the object store is
// unavailable, the iteration ends with [ErrUnavailable].
//
// [Config.Timeout] limits the wait for each log. Time spent in the caller's loop body does not
// count.
func (c *Client) Logs(ctx context.Context, prefix string) iter.Seq2[LogInfo, error] {
	ctx = retry.HideCause(ctx)
	list := c.inner.Logs
	if c.several != nil {
		list = c.several.Logs
	}
	return func(yield func(LogInfo, error) bool) {
		for l, err := range list(ctx, prefix) {
			if !yield(logInfo(l, err)) {
				return
			}
		}
	}
}

// Activity is one node's report of the logs that were used.
type Activity struct {
	// Logs names the logs that the node has seen opened or appended to, as far as the client may
	// read them. The appends may not be committed yet.
	Logs []string
	// Opened names those of them that may have been opened.
	Opened []string
	// Cursor is for the next call.
	Cursor string
	// Complete is false if the node cannot tell what has happened since the given cursor. That is
	// so for an empty cursor, after the node's restart, and after 65,536 further entries.
	Complete bool
}

// Activity returns the logs that one node has seen used since the call that returned the cursor.
// With it, a program can follow any number of logs and ask nothing about the idle ones. Every
// commit shows at a write quorum of its log's nodes, and a read that follows those reports finds
// it. Changes of the metadata alone, such as trims, do not show.
//
// A call sends one request to the node, and does not retry. It can fail with [ErrUnavailable] or
// [ErrClosed].
func (c *Client) Activity(ctx context.Context, node, cursor string) (Activity, error) {
	ctx = retry.HideCause(ctx)
	if c.several != nil {
		return Activity{}, public(homes.Refuse("query activity"))
	}
	ctx, done := c.inner.CallContext(ctx)
	defer done()
	a, err := c.inner.Transport.AskActivity(ctx, protocol.NodeID(node), cursor)
	if err != nil {
		return Activity{}, public(c.inner.Finish("query activity", "", err))
	}
	return Activity{Logs: a.Logs, Opened: a.Opened, Cursor: a.Cursor, Complete: a.Complete}, nil
}

// UpdateLog changes a log's options and returns the updated metadata. It does not interrupt the
// writer.
//
// The change takes effect gradually, without a restart. The log's nodes take turns rereading the
// options, one node every ten minutes. With three replicas, all nodes therefore have the new
// options within half an hour. The writer rereads FlushAge whenever it closes a segment that has
// reached that age, but at most once every ten minutes.
//
// A resize also happens in the background, usually within a second. [LogInfo.Resizing] is nil once
// it is complete. If the cluster lacks the nodes for it, UpdateLog changes nothing and says what is
// missing. To choose the nodes yourself, use [WriterOptions.Nodes] or [Writer.Reopen]. No other
// option can change after the log is created.
//
// UpdateLog can fail with [ErrNotFound], [ErrInvalid], [ErrUnavailable] or [ErrClosed].
func (c *Client) UpdateLog(ctx context.Context, name string, u LogUpdate) (LogInfo, error) {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return LogInfo{}, err
	}
	change := func(r *meta.Options) {
		o, added := logOptions(*r), r.AddedOptions
		u.apply(&o)
		*r = o.options()
		r.AddedOptions = added // options does not convert all of them
	}
	return logInfo(c.inner.UpdateLog(ctx, client.Update{Name: name, ID: protocol.LogID(u.Log), Kind: c.mark.Kind,
		Resize: u.Resize.inner(), Change: change, DryRun: u.DryRun}))
}

// MoveLog moves a log whose writer is silent to other nodes, without taking the log from that
// writer (P16). If the writer turns out to be alive, it reopens the log by itself and continues
// with the same LSNs. Its caller sees no error.
//
// The nodes call MoveLog to replace a failed or draining node, so programs rarely need it. It does
// not need the keys of an encrypted log. The errors are those of [Client.OpenWriter]. After
// [ErrWriterActive], the writer has the log: it was not silent, or it took the log back during the
// move. It is safe to repeat the call.
func (c *Client) MoveLog(ctx context.Context, name string, to MoveOptions) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	o := takeover.Write{IfSilentFor: to.IfSilentFor}
	o.Nodes, o.WriteQuorum = to.Nodes, to.WriteQuorum
	return public(write.MoveLog(ctx, c.inner.Client, name, o))
}

// Trim is like [Writer.Trim], but does not need a writer and does not fence the current one. It
// first finds the end of the log, so it can also fail like [Reader.Tail]. A [Mark] may forbid it.
//
// It trims the log that has the name when the call begins. If you have read the log to choose the
// LSN, use [Client.TrimLog].
func (c *Client) Trim(ctx context.Context, name string, before LSN) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	return public(read.Trim(ctx, c.inner.Conn, protocol.LSN(before), c.trimmer(LogInfo{Name: name}, Terms{})))
}

// TrimPosition is like [Writer.TrimPosition], but does not need a writer and does not fence the
// log's current writer.
func (c *Client) TrimPosition(ctx context.Context, name string, before Position) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	by := c.trimmer(LogInfo{Name: name}, Terms{})
	_, err = read.TrimPosition(ctx, c.inner.Conn, protocol.Position(before), by, nil)
	return public(err)
}

// Delete permanently removes a log. It fences the writer, records the deletion in the metadata, and
// asks the nodes to drop their copies. An unreachable node keeps its copy, but the writer can no
// longer commit. The nodes delete the archived objects in the background, and those beside the
// log; see [Client.Sweep]. The name can be reused for a new, unrelated log.
//
// Delete returns [ErrNotFound] if the log does not exist. If Delete returns [ErrUnavailable], the
// writer may already be fenced, but the log still exists. If Error.Unknown is also set, the log may
// or may not exist. A [Role] or a [Hold] may forbid it.
//
// It deletes the log that has the name when the call begins. To repeat a call safely, or if you
// have read the log to decide on its deletion, use [Client.DeleteLog].
func (c *Client) Delete(ctx context.Context, name string) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	return public(c.inner.Delete(ctx, c.deletion(LogInfo{Name: name}, Terms{}), false))
}

// DeleteUnchanged is like [Client.Delete], but returns [ErrFenced] and changes nothing if the log
// has been opened or replaced since info was read. If the writer of that time could not append, as
// with [WriterOptions.NoAppends], the log thus still ends where it did.
func (c *Client) DeleteUnchanged(ctx context.Context, info LogInfo) error {
	ctx = retry.HideCause(ctx)
	return c.DeleteLog(ctx, info, Terms{Unchanged: true})
}

// Discard gives up the end of a log, such as records that another program has appended by mistake.
// It records the LSNs from r.From to r.To as lost, as [AcceptLoss] would, and so ends the writer.
// That cannot be undone. The next record gets the LSN after r.To, which may lie beyond the present
// end. Discard ignores r.Epoch and r.At, and needs the right to trim.
//
// It returns [ErrInvalid] and discards nothing if id is not the log's, if the log has records
// behind r.To, or if it ends before r.From − 1. A [Mark] may forbid it, and so does a [Hold] that
// keeps one of the records. It can also fail like [Client.OpenWriter], and is safe to repeat.
func (c *Client) Discard(ctx context.Context, name string, id LogID, r LostRange) error {
	ctx = retry.HideCause(ctx)
	return c.DiscardLog(ctx, LogInfo{Name: name, ID: id}, r, Terms{})
}

// Mark says which program owns a log. It protects that program from mistakes, such as an append to
// the wrong log. It is no access control: anybody may name any kind.
//
// Only a client of the same kind can open a marked log for appends, trim it, or give it a retention
// limit; see [Client.As]. Others get [ErrWrongKind]. Anybody can still read the log, hold it, move
// it, delete it, and open it with [WriterOptions.NoAppends].
type Mark struct {
	// Kind names the format of the records, such as "mount". It has up to 64 lower-case letters,
	// digits, '.' and '-'.
	Kind string
	// Label is the owner's own name for the log, such as a topic and a partition. It is only shown
	// to operators, and has at most 512 bytes. It is not encrypted, so Create gives an encrypted
	// log no label.
	Label string
	// Trimmable means that the owner does not mind where the log begins. Anybody may then trim it,
	// or set a retention limit.
	Trimmable bool
}

// String returns the kind and the label, or "none".
func (m Mark) String() string { return meta.ProgramMark(m).String() }

// As returns a client that acts as a program of the mark's kind. It can use the logs of that kind,
// and those without a mark. Both clients share one connection, so closing either closes both.
//
// The logs that it creates get the mark. [Writer.Declare] gives it to a log that has none.
func (c *Client) As(m Mark) *Client {
	acting := *c
	acting.mark = m
	return &acting
}

// SetMark replaces the mark of an existing log, and the zero Mark removes it. It fences nobody, and
// needs the right to delete the log, or to append to one without a mark. If id is not zero, it must
// be the log's.
//
// It returns [ErrWrongKind] if the log is marked with another kind; remove that mark first.
//
// SetMark returns [ErrInvalid] if the log has a retention limit and the mark is not Trimmable. It
// can also fail like [Client.UpdateLog], and is safe to repeat.
func (c *Client) SetMark(ctx context.Context, name string, id LogID, m Mark) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	return public(c.inner.Change(ctx, "mark", name, func(ctx context.Context) (meta.Log, error) {
		return c.inner.Catalog.SetMark(ctx, name, protocol.LogID(id), meta.ProgramMark(m))
	}))
}
