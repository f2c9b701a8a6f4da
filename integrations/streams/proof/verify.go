package proof

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
)

// Inclusion shows that a record is among those that a checkpoint fixes.
type Inclusion struct {
	LSN      btrlog.LSN      `json:"lsn"`
	Position btrlog.Position `json:"position"`
	// Data is the record as it is stored, so that of an encrypted log stays encrypted.
	Data []byte           `json:"data"`
	Path tlog.RecordProof `json:"path"`
}

// Verify needs only the checkpoint for which the proof was made. It returns nil or [ErrMismatch].
func (p Inclusion) Verify(c Checkpoint) error {
	hash := leafOf(btrlog.Record{LSN: p.LSN, Position: p.Position, Data: p.Data}).hash()
	if tlog.CheckRecord(p.Path, c.size(), c.Root, int64(p.LSN-c.First), hash) != nil {
		return mismatch("the checkpoint does not have this record at LSN %d, or the proof was made for another", p.LSN)
	}
	return nil
}

// Prove returns the proof for a record, which may come from [btrlog.Reader.ScanStored] or, after a
// trim, from a copy.
func Prove(ctx context.Context, client *btrlog.Client, c Checkpoint, r btrlog.Record) (Inclusion, error) {
	p := Inclusion{LSN: r.LSN, Position: r.Position, Data: r.Data}
	if err := c.covers(r.LSN); err != nil {
		return p, err
	}
	t, err := treeFor(ctx, client, c)
	if err == nil {
		p.Path, err = tlog.ProveRecord(c.size(), int64(r.LSN-c.First), t)
	}
	if err == nil && p.Verify(c) != nil {
		err = mismatch("LSN %d was signed with other bytes or another position", r.LSN)
	}
	return p, err
}

func (c Checkpoint) covers(lsn btrlog.LSN) error {
	if lsn < c.First || lsn > c.Last {
		return fmt.Errorf("%w: the checkpoint has the LSNs %d to %d, and not %d", btrlog.ErrInvalid, c.First, c.Last,
			lsn)
	}
	return nil
}

// AuditOptions configures [Audit].
type AuditOptions struct {
	// From is the first LSN that must be there. Zero means the checkpoint's first. A trim is not
	// signed, so only the auditor can say which one was meant.
	From btrlog.LSN
	// ArchiveOnly reads without the nodes. A record that is not archived yet is then missing.
	ArchiveOnly bool
	// Progress, if not nil, is called for each record.
	Progress func(btrlog.Record)
}

// maxFindings limits the differences that an audit names.
const maxFindings = 100

// Audit compares a log with a checkpoint. It needs no encryption key. If they differ, the error
// wraps [ErrMismatch], with one line for each changed, swapped or missing record, up to a hundred.
func Audit(ctx context.Context, client *btrlog.Client, c Checkpoint, o AuditOptions) error {
	if err := c.covers(o.From); err != nil && o.From != 0 {
		return err
	}
	t, err := treeFor(ctx, client, c)
	if err != nil {
		return err
	}
	open := client.OpenReader
	if o.ArchiveOnly {
		open = client.OpenArchiveReader
	}
	r, err := open(ctx, c.Log)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && r.ID() != c.ID {
		return mismatch("all records are missing: log %s was deleted", c.Log)
	}
	a := audit{tree: t, next: cmp.Or(o.From, c.First), last: c.Last, progress: o.Progress}
	for err == nil && a.next <= a.last && !a.enough() {
		err = a.skipMissing(a.compare(r))
	}
	return errors.Join(append(a.findings(), err)...)
}

type audit struct {
	tree       *tree
	next, last btrlog.LSN
	progress   func(btrlog.Record)
	missing    []error
	differing  []difference
}

type difference struct {
	found  leaf
	signed tlog.Hash
}

func (a *audit) enough() bool { return len(a.missing)+len(a.differing) >= maxFindings }

func (a *audit) compare(r *btrlog.Reader) error {
	var signed []tlog.Hash
	for record, err := range r.ScanStored(a.tree.ctx, a.next, a.last) {
		if err == nil && len(signed) == 0 {
			indexes := make([]int64, min(4<<tileHeight, a.last+1-a.next))
			for i := range indexes {
				indexes[i] = tlog.StoredHashIndex(0, int64(a.next-a.tree.First)+int64(i))
			}
			signed, err = a.tree.ReadHashes(indexes)
		}
		if err != nil || a.enough() {
			return err
		}
		if l := leafOf(record); l.hash() != signed[0] {
			a.differing = append(a.differing, difference{l, signed[0]})
		}
		if a.next, signed = a.next+1, signed[1:]; a.progress != nil {
			a.progress(record)
		}
	}
	return nil
}

func (a *audit) skipMissing(err error) error {
	e, ok := errors.AsType[*btrlog.Error](err)
	if !ok {
		return err
	}
	to, why := min(max(e.To, a.next), a.last), "they are gone from the archive, or damaged"
	switch e.Kind {
	case btrlog.ErrDataLoss:
	case btrlog.ErrTrimmed:
		why = fmt.Sprintf("they were trimmed; if that was meant, verify from LSN %d", to+1)
	case btrlog.ErrNotFound:
		to, why = a.last, "the log ends before them, as it does after a rollback"
	default:
		return err
	}
	a.missing, a.next = append(a.missing, mismatch("LSNs %d to %d are missing: %s", a.next, to, why)), to+1
	return nil
}

func (a *audit) findings() (all []error) {
	for _, d := range a.differing {
		finding := mismatch("LSN %d is changed", d.found.lsn)
		for _, other := range a.differing {
			for _, position := range []btrlog.Position{d.found.position, other.found.position} {
				if (leaf{other.found.lsn, position, d.found.digest}).hash() == other.signed {
					finding = mismatch("LSN %d is swapped: it has the record of LSN %d", d.found.lsn, other.found.lsn)
				}
			}
		}
		all = append(all, finding)
	}
	return append(all, a.missing...)
}
