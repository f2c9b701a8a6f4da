package contested

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

var (
	errReplaced  = errors.New("the log has replaced a record")
	errUndecided = errors.New("too few of the log's nodes have answered")
)

// saved is a contested record, with what has been heard of its LSN.
type saved struct {
	lsn   protocol.LSN
	label protocol.Epoch
	sum   [sha256.Size]byte

	answers      int  // from the log's other nodes
	unarchived   int  // those answers whose node cannot have dropped its copy
	hasSuccessor bool // there is a copy from a later epoch
	isRewritten  bool // such a copy is valid, and has the same bytes
	differs      bool // such a copy has other bytes
	isArchived   bool // the archive has the contested record itself
}

// evidence is what the other nodes and the archive have at the LSNs of some contested records.
type evidence struct {
	installed *protocol.Activate
	records   []*saved // in order, and at least one
}

func (ev evidence) lsns() protocol.Range {
	return protocol.Range{From: ev.records[0].lsn, To: ev.records[len(ev.records)-1].lsn}
}

func (ev evidence) find(lsn protocol.LSN) *saved {
	i, found := slices.BinarySearchFunc(ev.records, lsn, func(r *saved, lsn protocol.LSN) int {
		return cmp.Compare(r.lsn, lsn)
	})
	if !found {
		return nil
	}
	return ev.records[i]
}

// noteReply takes a node's reply to a raw read.
func (ev evidence) noteReply(reply *protocol.ReadReply) {
	if reply.Activated > ev.installed.Epoch {
		return // the log may have moved on since its metadata was read
	}

	for _, theirs := range reply.Records {
		// A copy of an epoch that is not installed may never become part of the log.
		isValid := theirs.Label <= ev.installed.Epoch && !ev.installed.History.Void(theirs.Label, theirs.LSN)
		if r := ev.find(theirs.LSN); r != nil && theirs.Label > r.label {
			r.noteCopy(theirs.Data, isValid)
		}
	}

	for _, r := range ev.records {
		isDamaged := slices.ContainsFunc(reply.Damaged, func(d protocol.Range) bool {
			return d.From <= r.lsn && r.lsn <= d.To
		})
		if r.lsn < reply.From || r.lsn > reply.Through || isDamaged {
			continue
		}
		r.answers++
		if r.lsn > reply.ArchivedThrough {
			r.unarchived++
		}
	}
}

func (ev evidence) noteArchived(theirs archive.Record) {
	switch r := ev.find(theirs.LSN); {
	case r == nil:
	case theirs.Label > r.label:
		r.noteCopy(theirs.Data, true)
	case sha256.Sum256(theirs.Data) == r.sum:
		r.isArchived = true
	}
}

// noteCopy takes a copy from a later epoch. Any opener must have found a committed record (P5), so
// other bytes count against the log even if the copy is not valid.
func (r *saved) noteCopy(data []byte, isValid bool) {
	r.hasSuccessor = true
	if sha256.Sum256(data) != r.sum {
		r.differs = true
	} else if isValid {
		r.isRewritten = true
	}
}

// verdict returns nil if the log has all the records, and otherwise errReplaced or errUndecided.
func (ev evidence) verdict() (err error) {
	settings := &ev.installed.Settings
	readQuorum := len(settings.Peers) - int(settings.Qw) + 1
	for _, r := range ev.records {
		// The installed epoch has put all that it took over from its start on a write quorum (P6).
		mustBeRewritten := ev.installed.Epoch > r.label && r.lsn >= ev.installed.Start

		switch {
		case r.differs:
			return errReplaced
		case r.isRewritten:
		case mustBeRewritten && !r.hasSuccessor && r.unarchived >= readQuorum:
			return errReplaced
		case r.isArchived && r.answers >= readQuorum && r.unarchived < r.answers:
			// The others rely on the earlier epoch's object, and have dropped their copies.
		default:
			err = errUndecided
		}
	}
	return err
}
