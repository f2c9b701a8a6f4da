package proof

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
)

// Inclusion shows that a record is among those that a checkpoint fixes. Write it with
// encoding/json, and read it with [ParseInclusion].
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
	// Progress, if not nil, is called for each copy of a record.
	Progress func(btrlog.Record)
}

// maxFindings limits the differences that an audit names.
const maxFindings = 100

// Audit compares a log with a checkpoint. It checks every copy that the archive may give to a
// reader, and asks the nodes for what they have not archived. It needs no encryption key.
//
// If they differ, the error wraps [ErrMismatch], with one line for each changed, swapped or missing
// record, up to a hundred.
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
	if err != nil {
		return err
	}
	a := audit{tree: t, last: c.Last}
	for found, err := range r.Copies(ctx, cmp.Or(o.From, c.First), c.Last) {
		if err != nil {
			err = a.noteMissing(err)
		} else {
			err = a.compare(found)
			if o.Progress != nil {
				o.Progress(found.Record)
			}
		}
		if err != nil || len(a.missing)+len(a.differing) >= maxFindings {
			return errors.Join(append(a.findings(), err)...)
		}
	}
	return errors.Join(a.findings()...)
}

// audit collects the findings of one call of Audit.
type audit struct {
	tree      *tree
	last      btrlog.LSN
	signed    []tlog.Hash // of one tile
	base      int64       // the leaf of signed[0]
	missing   []error
	differing []difference
}

// difference is a copy of a record that does not have the signed hash.
type difference struct {
	found  leaf
	signed tlog.Hash
	where  string
}

// compare notes a copy that differs. It fails only if the tree cannot be read.
func (a *audit) compare(found btrlog.Copy) (err error) {
	n := int64(found.LSN - a.tree.First)
	if base := n >> tileHeight << tileHeight; a.signed == nil || base != a.base {
		indexes := make([]int64, min(1<<tileHeight, a.tree.size()-base))
		for i := range indexes {
			indexes[i] = tlog.StoredHashIndex(0, base+int64(i))
		}
		if a.signed, err = a.tree.ReadHashes(indexes); err != nil {
			return err
		}
		a.base = base
	}
	where := cmp.Or(found.Object, "a node's copy")
	d := difference{found: leafOf(found.Record), signed: a.signed[n-a.base], where: where}
	if d.found.hash() != d.signed && !slices.Contains(a.differing, d) {
		a.differing = append(a.differing, d)
	}
	return nil
}

// noteMissing notes an error that means missing records. It returns any other error.
func (a *audit) noteMissing(err error) error {
	e, ok := errors.AsType[*btrlog.Error](err)
	if !ok || e.From == 0 {
		return err
	}
	to := min(e.To, a.last)
	why := "they are gone from the archive, or damaged"
	switch e.Kind {
	case btrlog.ErrDataLoss:
	case btrlog.ErrTrimmed:
		why = fmt.Sprintf("they were trimmed; if that was meant, verify from LSN %d", to+1)
		if to == a.last {
			why = "they were trimmed, so only a later checkpoint can be verified against the log"
		}
	case btrlog.ErrNotFound:
		to = a.last
		why = "the log ends before them, as it does after a rollback"
	default:
		return err
	}
	a.missing = append(a.missing, mismatch("LSNs %d to %d are missing: %s", e.From, to, why))
	return nil
}

// findings describes what was noted. A record counts as swapped if its data was signed for another
// LSN that differs too. Its position may or may not have moved with it.
func (a *audit) findings() (all []error) {
	for _, d := range a.differing {
		finding := mismatch("LSN %d is changed", d.found.lsn)
		for _, other := range a.differing {
			for _, position := range []btrlog.Position{d.found.position, other.found.position} {
				moved := leaf{lsn: other.found.lsn, position: position, digest: d.found.digest}
				if moved.hash() == other.signed {
					finding = mismatch("LSN %d is swapped: it has the record of LSN %d", d.found.lsn, other.found.lsn)
				}
			}
		}
		all = append(all, fmt.Errorf("%w, in %s", finding, d.where))
	}
	return append(all, a.missing...)
}
