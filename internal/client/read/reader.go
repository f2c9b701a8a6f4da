// Package read finds a log's committed records on its nodes and in the archive. It also trims,
// which needs the position of the last trimmed record. It never fences a writer.
package read

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/cache"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// chunkBytes is how much Scan and Follow request from a node at a time. It is also the size of
	// a coldChunk.
	chunkBytes = 1 << 20
	// chunkRecords limits the number of records in one request, and in a coldChunk.
	chunkRecords = 4096
	// retryPause is the delay after an unsuccessful round of requests.
	retryPause = 25 * time.Millisecond
)

// Reader is the inner form of btrlog.Reader.
type Reader struct {
	client *conn.Conn
	name   string
	id     protocol.LogID
	cold   *archive.Reader

	positions   bool // see LogOptions.Positions
	archiveOnly bool // see OpenArchiveReader

	cache *cache.Cache // for Read
	known knowledge
	lease lease
	walks walks

	keyErr    error              // why this client may not read record data; see checkKeys
	decrypter *encrypt.Decrypter // for Read; nil if the client has no keys

	mu        sync.Mutex
	merge     protocol.Merge
	listing   protocol.Listing
	revision  int64       // revision of the metadata that merge uses
	loadedAt  time.Time   // when the metadata was read
	prefer    int         // index of the member to ask first
	anyLost   atomic.Bool // the metadata lists lost ranges
	busy      bool        // the latest reply reported overload
	overQuota error       // see takeRefusal
	sources   sources

	trimMark   protocol.Mark // from the same metadata as the trim point in merge
	archiveEnd protocol.LSN  // the highest result of archiveTail
	sighted    protocol.LSN  // the highest LSN that a reply has listed since countUnannounced

	refreshing *refresh // the one that is under way
	refreshed  *refresh // the last one that has ended
	unseen     *refresh // one whose result tryReload did not wait for

	hotRecords, coldRecords atomic.Uint64
	latency                 atomic.Int64 // duration of the last successful read from a node
	// awaited is since when calls of Await have waited in vain, or nil.
	awaited atomic.Pointer[time.Time]
	vouched atomic.Pointer[verdict] // the last verdict that a copy is in order, or nil

	opening atomic.Pointer[conn.Opening] // see replay

	metadata *meta.LogRecord // the metadata that merge uses; guarded by mu, and never modified
}

// Record is the inner form of btrlog.Record, which documents the fields.
type Record struct {
	LSN      protocol.LSN
	Epoch    protocol.Epoch
	Position protocol.Position
	Data     []byte
	More     bool
}

// Cache is the transport's handler of a writer that keeps recent records in memory.
type Cache interface {
	// Holds reports whether Cached would find record x.
	Holds(x protocol.LSN) bool
	// Cached appends record x to dst if the record is committed and still in the writer's memory.
	Cached(x protocol.LSN, dst []byte) ([]byte, bool)
}

// ReaderStats is the inner form of btrlog.ReaderStats, which documents the exported fields.
type ReaderStats struct {
	HotRecords  uint64
	ColdRecords uint64
}

// Stats implements btrlog.Reader.Stats.
func (r *Reader) Stats() ReaderStats {
	return ReaderStats{HotRecords: r.hotRecords.Load(), ColdRecords: r.coldRecords.Load()}
}

// Open implements btrlog.Client.OpenReader.
func Open(ctx context.Context, c *conn.Conn, name string) (*Reader, error) {
	const op = "open reader"
	if c.Closed() {
		return nil, failure.Closed(op, name)
	}
	ctx, done := c.StepsContext(ctx, op, name)
	defer done()
	r, err := afterOpening(ctx, c, name)
	if r == nil && err == nil {
		r, err = Load(ctx, c, name)
	}
	if err == nil {
		err = c.RequireRecords(ctx, name, r.id)
	}
	if err != nil {
		return nil, c.Finish(op, name, err)
	}
	if len(c.Config.Nodes) > 0 {
		c.FollowOrders() // a follower or a standby must outlive the nodes that it was given
	}
	return r, nil
}

// Load returns a reader as a step of another call, which words the error.
func Load(ctx context.Context, c *conn.Conn, name string) (*Reader, error) {
	moment := Before(c, name)
	log, err := c.Catalog.Load(ctx, name)
	if err != nil {
		return nil, err
	}
	return NewAt(ctx, c, &log.Record, moment)
}

// New is like Load, for a caller that has just read or written the metadata.
func New(ctx context.Context, c *conn.Conn, rec *meta.LogRecord) (*Reader, error) {
	return NewAt(ctx, c, rec, Before(c, rec.Name))
}

// NewAt is like New, for metadata that may be as old as the given moment.
func NewAt(ctx context.Context, c *conn.Conn, rec *meta.LogRecord, m Moment) (*Reader, error) {
	a, err := c.ArchiveOf(c.Requests.Archive.Wrap(c.Store), rec.ID, &c.Directories)
	if err != nil {
		return nil, err
	}
	r := &Reader{client: c, name: rec.Name, id: rec.ID, cold: a.Reader(rec.ID), positions: rec.Options.Positions,
		listing: protocol.Listing{Lag: protocol.Time(c.ListingLag())}}
	r.cache, r.lease.began = m.cache, m.at
	r.learn(m, nil)
	r.keyErr, r.decrypter = c.CheckKeys(rec), c.Decrypter(rec.ID)
	// Readers of different logs, and those of different clients, begin at different nodes.
	r.prefer = int(uint16(r.id) + uint16(c.Transport.Spread()))
	if err := r.adopt(ctx, rec); err != nil {
		return nil, err
	}
	r.loadedAt = c.Transport.Began().Add(time.Duration(m.at))
	return r, nil
}

// reload rereads the log's metadata.
func (r *Reader) reload(ctx context.Context) error {
	moment := momentOf(r.client, r.cache)
	err := r.load(ctx)
	if err == nil || isDeleted(err) {
		r.learn(moment, err)
	}
	return err
}

func (r *Reader) load(ctx context.Context) error {
	log, err := r.client.Catalog.Load(ctx, r.name)
	if err != nil {
		return err
	}
	if log.Record.ID != r.id {
		return &failure.Error{
			Kind: failure.ErrNotFound,
			Log:  r.name,
			Err:  fmt.Errorf("the log %v was deleted, and its name now belongs to another log", r.id),
		}
	}
	return r.adopt(ctx, &log.Record)
}

func (r *Reader) adopt(ctx context.Context, rec *meta.LogRecord) error {
	v := protocol.ReadView{Qw: rec.Options.Qw, History: rec.History, TrimBefore: rec.TrimBefore, Lost: rec.LostRanges()}
	v.Memory = rec.Options.Durability == meta.Memory
	if rec.Ensemble != "" {
		e, err := r.client.Catalog.LoadEnsemble(ctx, rec.Ensemble)
		if err != nil {
			return err
		}
		v.Ensemble = e
	}
	r.client.NoteTrim(r.id, rec.TrimBefore)
	r.mu.Lock()
	defer r.mu.Unlock()
	if v.History.Last() != r.merge.View().History.Last() {
		r.cache.Empty() // an open may have given records up
	}
	// Concurrent reloads must not replace newer metadata with older metadata. Tail needs an
	// ensemble that is at least as recent as the start of its call.
	if rec.Revision >= r.revision {
		r.merge.SetView(v)
		r.trimMark = rec.TrimMark
		r.metadata = rec
		r.anyLost.Store(len(v.Lost) > 0)
		if rec.Revision > r.revision {
			r.known.changes.Add(1)
		}
		r.revision, r.loadedAt = rec.Revision, time.Now()
	}
	return nil
}

// Name implements btrlog.Reader.Name.
func (r *Reader) Name() string { return r.name }

// ID implements btrlog.Reader.ID.
func (r *Reader) ID() protocol.LogID { return r.id }

// Committed implements btrlog.Reader.Committed.
func (r *Reader) Committed() protocol.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.archiveOnly {
		return r.archiveEnd
	}
	return r.merge.Known()
}

// View returns the metadata as the reader last read it.
func (r *Reader) View() protocol.ReadView {
	r.mu.Lock()
	defer r.mu.Unlock()
	return *r.merge.View()
}

// Metadata returns the log's record and its nodes as the reader last read them.
func (r *Reader) Metadata() (*meta.LogRecord, protocol.Ensemble) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.metadata, r.merge.View().Ensemble
}

// Counted tells the reader that the records up to x are committed, whatever the nodes know.
func (r *Reader) Counted(x protocol.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.merge.Counted(x)
}

// AskArchived asks the nodes how far the log is archived. Trimmed records count as archived.
func (r *Reader) AskArchived(ctx context.Context) protocol.LSN {
	through, _ := r.askArchived(ctx)
	return through
}

func (r *Reader) trimmed(op string, from protocol.LSN, before protocol.LSN) error {
	return &failure.Error{Kind: failure.ErrTrimmed, Op: op, Log: r.name, From: from, To: before - 1}
}

// coldWatermark returns a watermark that lets the archive serve records above an object's own
// watermark (P8). The epoch of the returned watermark is always covered by the reader's history.
func (r *Reader) coldWatermark() archive.Watermark {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, e := r.merge.Watermark()
	if e == 0 {
		return archive.Watermark{}
	}
	return archive.Watermark{LSN: c, Epoch: e, History: r.merge.View().History}
}

// fetchResult is the result of fetch. If it is zero, the LSN is not committed yet.
type fetchResult struct {
	records []protocol.Record // consecutive records, starting at the requested LSN
	cold    protocol.LSN      // if not zero, the caller should read the archive up to this LSN

	committed protocol.LSN // what the sender of the records claims; it proves nothing
}

// fetch returns committed records starting at from. It asks the preferred node first, then the
// others. Copies on a lagging node are validated against the highest known watermark (P8).
//
// A non-nil miss means that the caller has already tried the archive. If the record is archived but
// not listed yet, fetch pauses and then directs the caller to the archive again.
func (r *Reader) fetch(
	ctx context.Context, op string, from, to protocol.LSN, maxBytes uint32, miss *coldMiss,
) (fetchResult, error) {
	to = min(to, from+chunkRecords-1)
	var before []protocol.NodeID
	limit := conn.AskTimeout
	for quota := (conn.Pacer{Left: r.client.Config.Timeout}); ; {
		if before := r.client.TrimmedBefore(r.id); from < before {
			return fetchResult{}, r.trimmed(op, from, before)
		}
		if err := r.lost(ctx, op, from); err != nil {
			return fetchResult{}, err
		}
		if r.archiveOnly {
			return r.archiveRound(ctx, op, from, miss)
		}
		began := time.Now()
		f, silent, err := r.round(ctx, op, from, r.IntactThrough(from, to), maxBytes, miss, limit)
		limit = grown(limit, began)
		if errors.Is(err, errUnlisted) {
			return fetchResult{cold: min(to, r.archived())}, r.awaitListing(ctx, op, from, miss)
		}
		refusal := r.takeRefusal()
		if err != nil || silent == nil {
			return f, err
		}
		if refusal != nil {
			if !quota.Wait(ctx, failure.RetryAfter(refusal)) {
				return fetchResult{}, failure.Wrap(op, r.name, refusal)
			}
			continue
		}
		if retry.Sleep(ctx, retryPause) != nil {
			if before != nil {
				silent = before // the last round was cut short
			}
			e := failure.Waited(op, r.name, ctx, "waiting for enough nodes to answer a read of LSN %d", from)
			e.From, e.To = from, from
			e.Kind = r.unavailable()
			for _, n := range silent {
				e.Missing = append(e.Missing, string(n))
			}
			return fetchResult{}, e
		}
		if ctx.Err() == nil {
			before = silent
		}
	}
}

// round makes one attempt for fetch. If the caller should retry, round returns a non-nil list of
// the nodes that did not reply.
func (r *Reader) round(
	ctx context.Context, op string, from, to protocol.LSN, maxBytes uint32, miss *coldMiss, limit time.Duration,
) (fetchResult, []protocol.NodeID, error) {
	v := r.View()
	n := len(v.Ensemble)
	if n == 0 { // the log had never been opened; check whether that has changed
		if err := r.reload(ctx); err != nil {
			return fetchResult{}, nil, err
		}
		return fetchResult{}, nil, nil
	}
	if from == to || maxBytes == 1 {
		if f, ok := r.acceptReply(r.askQuickly(ctx, v.Ensemble, from), from, miss); ok {
			return f, nil, nil
		}
	}
	q := r.inquire(ctx, v.Ensemble, protocol.Read{Log: r.id, From: from, To: to, MaxBytes: maxBytes}, limit)
	var f fetchResult
	accept := func(reply *protocol.ReadReply) (ok bool) {
		f, ok = r.acceptReply(reply, from, miss)
		return ok
	}
	// The other nodes must confirm or deny a watermark that came without its record.
	claims := func(reply *protocol.ReadReply) bool { return reply != nil && reply.CLSN >= from }
	ok := q.hedge(v.Qr(), accept, func() bool {
		return r.Committed() >= from || !slices.ContainsFunc(q.replies,
			claims)
	})
	if q.close(); ok {
		return f, nil, nil
	}
	replies, replied := q.replies, q.replied()
	if r.Committed() < from {
		if replied >= v.Qr() {
			return fetchResult{}, nil, nil
		}
		if replied == 0 && miss == nil && ctx.Err() == nil {
			// An archived object proves that records up to its watermark are committed, even if no
			// node is reachable (A3).
			return fetchResult{cold: protocol.MaxLSN}, nil, nil
		}
		// The log may have moved to other nodes.
		if err := r.tryReload(ctx); err != nil {
			return fetchResult{}, nil, err
		}
		return fetchResult{}, missing(v.Ensemble, replies), nil
	}
	return r.searchCopies(ctx, op, from, to, miss, limit)
}

func missing(e protocol.Ensemble, replies []*protocol.ReadReply) []protocol.NodeID {
	out := []protocol.NodeID{}
	for i, m := range e {
		if replies[i] == nil {
			out = append(out, m.Node)
		}
	}
	return out
}

// acceptReply reports whether a reply contains the requested records or shows that they are
// archived.
func (r *Reader) acceptReply(reply *protocol.ReadReply, from protocol.LSN, miss *coldMiss) (fetchResult, bool) {
	if reply == nil {
		return fetchResult{}, false
	}
	r.mu.Lock()
	at, n := r.merge.Prefix(reply, from)
	r.mu.Unlock()
	if n > 0 {
		return fetchResult{records: reply.Records[at : at+n], committed: reply.CLSN}, true
	}
	if miss == nil && reply.ArchivedThrough >= from {
		return fetchResult{cold: reply.ArchivedThrough}, true
	}
	return fetchResult{}, false
}

// searchCopies finds a committed record that no node returned in an ordinary read.
//
// It first rereads the metadata, because the log may have been trimmed or moved. It then examines
// the raw copies on every node, and finally directs the caller to the archive. If the archive also
// lacks the record, searchCopies reports data loss, unless a silent node could still have a copy.
func (r *Reader) searchCopies(
	ctx context.Context, op string, from, to protocol.LSN, miss *coldMiss, limit time.Duration,
) (fetchResult, []protocol.NodeID, error) {
	before := r.View().Ensemble
	// Read the metadata after learning the watermark, so that the history covers the watermark's
	// epoch (P8).
	reload := r.reload
	if r.coldWatermark().LSN >= from && miss == nil {
		reload = r.tryReload // the history does already, and this attempt declares nothing lost
	}
	if err := reload(ctx); err != nil {
		return fetchResult{}, nil, err
	}
	v := r.View()
	if !v.Ensemble.Equal(before) {
		return fetchResult{}, []protocol.NodeID{}, nil // the ensemble has changed; retry
	}
	if from < v.TrimBefore {
		return fetchResult{}, nil, r.trimmed(op, from, v.TrimBefore)
	}
	if _, ok := r.LostAt(from); ok {
		return fetchResult{}, []protocol.NodeID{}, nil // the retry reports the recorded loss
	}
	q := r.inquire(ctx, v.Ensemble, protocol.Read{Log: r.id, From: from, To: to, MaxBytes: chunkBytes, Raw: true},
		limit)
	q.askAll(func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return q.replied() >= v.Qr() && r.merge.Raw(from, q.replies) != nil
	})
	q.close()
	replies := q.replies
	r.mu.Lock()
	if !r.merge.View().Ensemble.Equal(v.Ensemble) {
		r.mu.Unlock()
		return fetchResult{}, []protocol.NodeID{}, nil // a concurrent call found a new ensemble; retry
	}
	copies := r.merge.RawRun(from, to, replies, nil)
	c := r.merge.Known()
	lost, silent := r.merge.Lost(from, replies)
	r.mu.Unlock()
	if len(copies) > 0 {
		return fetchResult{records: copies}, nil, nil
	}
	if miss == nil {
		return fetchResult{cold: min(to, c)}, nil, nil // the caller comes back if the archive lacks it
	}
	archived := from <= r.archived()
	if archived && !miss.final() {
		return fetchResult{}, nil, errUnlisted // the nodes dropped their copies after archiving
	}
	if !lost {
		return fetchResult{}, append([]protocol.NodeID{}, silent...), nil
	}
	end := min(to, c)
	if next := protocol.NextHeld(from, replies); next != 0 {
		end = min(end, next-1)
	}
	if miss.Next > from {
		end = min(end, miss.Next-1)
	}
	// Listings omit unreadable objects, such as truncated ones. The message must therefore not
	// claim that no object exists.
	why := errors.New("neither the log's nodes nor any readable archived object has a copy")
	if archived {
		why = fmt.Errorf("the log's nodes have archived it and dropped their copies, but no listed object has it, "+
			"although the listing lag (%v) has passed", r.client.ListingLag())
	}
	if miss.Cause != nil && !archive.Lost(miss.Cause) {
		return fetchResult{}, nil, miss.Cause
	} else if miss.Cause != nil {
		why = fmt.Errorf("the log's nodes have no copy, and the archived copy cannot be read: %w", miss.Cause)
	}
	return fetchResult{}, nil, &failure.Error{Kind: failure.ErrDataLoss, Op: op, Log: r.name, From: from, To: end,
		Err: why}
}

// served records that the archive has supplied the committed record x.
func (r *Reader) served(x protocol.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.merge.Served(x)
}

// takeRefusal returns the quota refusal that asked for the shortest wait, and clears it. It returns
// nil if there was none.
func (r *Reader) takeRefusal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	refusal := r.overQuota
	r.overQuota = nil
	return refusal
}

// unavailable returns the error kind for a read that got too few usable replies.
func (r *Reader) unavailable() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busy {
		return failure.ErrOverloaded
	}
	return failure.ErrUnavailable
}

func (r *Reader) preferred(n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.prefer % n
}

// SetPreferred makes the reader ask member i of the ensemble first.
func (r *Reader) SetPreferred(i int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.prefer = i
}
