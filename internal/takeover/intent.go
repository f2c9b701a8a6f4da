package takeover

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Client takes logs over for one client of a cluster. It is safe for concurrent use.
type Client struct {
	History HistoryLimits
	Failed  *FailedResumptions

	host    Host
	catalog *meta.Catalog
	opener  string // describes the client in the logs' records

	replacing replacing
	resuming  resuming
}

// New returns a Client with the default limits.
func New(host Host, catalog *meta.Catalog, opener string) *Client {
	return &Client{
		History: HistoryLimits{Shorten: protocol.DefaultHistoryLimit, Refuse: protocol.RefuseHistory},
		Failed:  new(FailedResumptions),
		host:    host,
		catalog: catalog,
		opener:  opener,
	}
}

// Result is the outcome of a successful open.
type Result struct {
	Metadata meta.LogRecord
	Opened   *protocol.OpenResult // nil if the open has passed the log to a successor
	Times    Times
	Link     Link // closed, but it knows the paths to the nodes
	// FirstEpoch is not zero if the open has recorded a loss in an earlier epoch of its own.
	FirstEpoch protocol.Epoch
}

// Write is the intent of a new writer. btrlog.WriterOptions documents the fields.
type Write struct {
	Target
	Kind        string // of the program that opens; see meta.ProgramMark
	NoAppends   bool
	Log         protocol.LogID
	Resumes     protocol.Epoch
	Generation  uint64
	Force       bool
	IfSilentFor time.Duration
	AcceptLoss  *AcceptLoss
}

// Check refuses options that contradict each other or are out of range.
func (w *Write) Check(op, name string) error {
	switch {
	case len(w.Nodes) > 0 && len(w.Replace) > 0:
		return failure.Invalid(op, name, "set Nodes or Replace, not both")
	case w.Resumes != 0 && w.Log == 0:
		return failure.Invalid(op, name, "Resumes needs Log, because a new log of the same name repeats the epochs")
	case w.IfSilentFor < 0:
		return failure.Invalid(op, name, "IfSilentFor is %v; it must not be negative", w.IfSilentFor)
	case w.WriteQuorum < 0:
		return failure.Invalid(op, name, "the write quorum is %d; it must not be negative", w.WriteQuorum)
	}
	return nil
}

// Write takes over a log for a new writer. With AcceptLoss, that may take a second open.
func (c *Client) Write(ctx context.Context, op, name string, w *Write) (*Result, error) {
	began := c.host.Now()
	p := c.planWrite(op, name, w)
	res, err := c.openAsUser(ctx, p)
	if err != nil || w.AcceptLoss == nil {
		return res, err
	}
	c.warnLoss(res)
	return c.giveUpLastRecords(ctx, p, res, began)
}

// CheckWrite makes the checks with which Write begins, and returns the log's record.
func (c *Client) CheckWrite(ctx context.Context, op, name string, w *Write) (*meta.LogRecord, error) {
	p := c.planWrite(op, name, w)
	log, err := c.check(ctx, &p)
	if err != nil {
		return nil, err
	}
	return &log.Record, nil
}

func (c *Client) planWrite(op, name string, w *Write) plan {
	return plan{
		op:         op,
		name:       name,
		to:         w.Target,
		admit:      func(rec *meta.LogRecord) error { return c.admitWriter(w, rec) },
		generation: w.Generation,
		resumes:    w.Resumes,
		log:        w.Log,
		silence:    w.IfSilentFor,
		consent:    w.AcceptLoss,
	}
}

// admitWriter keeps a client that may not append from fencing one that may. An open without appends
// and without a kind is an operator's, and is for any log.
func (c *Client) admitWriter(w *Write, rec *meta.LogRecord) error {
	if w.Log != 0 && rec.ID != w.Log {
		return &failure.Error{Kind: failure.ErrNotFound, Err: meta.ErrReplaced}
	}
	if w.Resumes != 0 {
		if err := c.admitResumption(w.Resumes, rec); err != nil {
			return err
		}
	}
	switch {
	case w.NoAppends && w.Generation != 0: // it is an owner's, and must not lock another program out
		return cmp.Or(rec.AdmitOpen(w.Kind), rec.AdmitGeneration(w.Generation, w.Force))
	case w.NoAppends && w.Kind == "":
		return nil
	case w.NoAppends:
		return rec.AdmitOpen(w.Kind)
	}
	if err := rec.AdmitAppends(w.Kind); err != nil || meta.IsMirror(w.Kind) { // it appends stored bytes
		return err
	}
	return cmp.Or(rec.AdmitGeneration(w.Generation, w.Force), c.host.CheckKeys(rec))
}

// Place records the nodes of a log that was just created. Only an open can do that (P7).
func (c *Client) Place(ctx context.Context, op string, rec *meta.LogRecord, kind string, to Target) error {
	p := c.planWrite(op, rec.Name, &Write{Target: to, Kind: kind, Log: rec.ID})
	p.purpose = meta.ForReopen
	_, _, err := c.open(ctx, p)
	return err
}

// Reopen moves a live writer to a new epoch (P11). The writer must still own the log, of which rec
// is a record. It keeps a working epoch unless a write quorum of the target replies.
func (c *Client) Reopen(ctx context.Context, op string, rec *meta.LogRecord, to Target, live Live) (*Result, error) {
	if err := c.Reachable(ctx, op, rec, to); err != nil {
		return nil, err
	}
	res, _, err := c.open(ctx, plan{op: op, name: rec.Name, purpose: meta.ForReopen, to: to, live: live})
	return res, err
}

// Move opens a log as maintenance, if its writer has been silent for so long. A writer that is
// alive takes the log back (P16).
func (c *Client) Move(ctx context.Context, op, name string, to Target, silence time.Duration) (*Result, error) {
	to.ChosenBy = ByCluster
	res, _, err := c.open(ctx, plan{op: op, name: name, purpose: meta.ForMaintenance, to: to, silence: silence})
	if !isFenced(err) {
		return res, err
	}
	if log, unread := c.catalog.Load(ctx, name); unread != nil || log.Record.Purpose() != meta.ForReopen {
		return nil, err
	}
	return nil, &failure.Error{Kind: failure.ErrWriterActive, Log: name, Retryable: true,
		Err: errors.New("the writer took the log back during the move")}
}

func isFenced(err error) bool {
	kind, _, _ := failure.KindOf(err)
	return errors.Is(kind, failure.ErrFenced)
}
