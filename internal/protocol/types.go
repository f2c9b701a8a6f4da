// Package protocol implements BtrLog's replication protocol as pure state machines. It uses no
// clock, goroutine, socket, file or random number. A driver passes an input and the current time to
// a machine and carries out the resulting outputs. Production code, the simulator and the tests all
// drive the same machines.
//
//	client                                                   log node
//	Opener (takeover)  -- Open, Fetch, Append, Activate -->
//	Writer (appends)   -- Append, Watermark, Activate ---->  Gate --> Shard --> writes, replies
//	Merge  (hot reads) -- Read --------------------------->
//
// A machine must be used by only one goroutine at a time.
//
// # Notation
//
//	N     number of nodes in a log's ensemble
//	Qw    write quorum
//	Qr    read quorum, N − Qw + 1
//	W     window: the maximum number of uncommitted LSNs
//	cLSN  watermark: all LSNs up to it are committed
//	B     highest LSN that a takeover knows to be committed before it repairs anything
//	R     first LSN that a takeover rewrites; the start of its epoch
//	T     tail: the last LSN that a takeover recovers
//
// A copy is one node's replica of a record. A fact is "on record" if the log's metadata record in
// the object store contains it.
//
// # Invariants
//
// The code cites these invariants by tag. They summarize rules P1 to P15 of docs/PROTOCOL.md.
//
//   - A node's promise never decreases. The node refuses messages from lower epochs (PR1).
//   - A node sends a reply only after the writes of the same step are durable (PR2; see Out).
//   - A copy of LSN x with label e is void if and only if the history has a later epoch that starts
//     at or below x (PR3; History.Void, P8).
//   - Promises, "absent" replies and acks count only from incarnations in the recorded ensemble
//     (PR4).
//   - B never decreases. It is the maximum over two sets of values: start − 1 for each history
//     entry, and the LSNs that nodes report as committed. A reported LSN does not count if a read
//     quorum refutes it (PR5; P5, LY4).
//   - Once assigned, an LSN is spent. Either its record commits unchanged, or the outcome is
//     unknown. The writer never reuses the LSN for another record (PR6; P10).
package protocol

import (
	"errors"
	"fmt"
	"math"
	"sort"
)

// LogID identifies a log. IDs are never reused, so a log that is deleted and created again gets a
// new one. Zero means no log.
type LogID uint64

func (id LogID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// Epoch is a number that orders the successive writers of a log; the paper calls it the write
// token. An open increments the epoch in the log's metadata by compare-and-swap. Zero means no
// epoch. The label of a copy is the epoch in which the copy was last written.
type Epoch uint64

// Nonce distinguishes two opens that acquired the same epoch number in different object stores.
// Each open draws a random nonce and stores it with the epoch in the log's metadata. Zero means
// none.
type Nonce uint64

// Maintenance reports whether the open has declared itself to be maintenance (P16). Such opens have
// even nonces. A node checks each nonce against the metadata, so the mark cannot be forged for the
// open of another client.
func (n Nonce) Maintenance() bool { return n != 0 && n&1 == 0 }

// LSN is the number of a record in its log: 1, 2, 3 … without holes. Zero is "before the first".
type LSN uint64

// MaxLSN is the highest possible LSN. The unused values above it keep LSN arithmetic from wrapping.
const MaxLSN LSN = math.MaxInt64

// NodeID is the operator's name for a log node. Unlike the Incarnation, it survives a wiped disk.
type NodeID string

// Incarnation is the random identity that a node's data directory gets when it is initialised.
// Wiping the disk creates a new incarnation (P4). Zero means "any" and is used by requests such as
// Open, whose sender may not know the incarnation yet.
type Incarnation uint64

func (i Incarnation) String() string { return fmt.Sprintf("%016x", uint64(i)) }

// Time is a monotonic time in nanoseconds, supplied by the driver. Only differences between times
// are meaningful.
type Time int64

// Millisecond is the unit in which the timeouts of this package are written.
const Millisecond Time = 1e6

// HistoryEntry says that the writer of Epoch began at Start. From Start upward, copies with older
// labels are void.
type HistoryEntry struct {
	Epoch Epoch `json:"epoch"`
	Start LSN   `json:"start"`
}

// History lists the epochs of a log and their start LSNs, in ascending order of epoch. It is part
// of the log's metadata. Start LSNs never decrease (PR5).
type History []HistoryEntry

// Void reports whether a copy of lsn with the given label is void. A copy is void if a later
// recorded epoch starts at or below lsn (P8). Start LSNs never decrease, so only the first entry
// after the label needs checking.
//
// The label itself need not be in the history. A copy with an unrecorded label comes from a repair
// and is valid until a later epoch voids it.
func (h History) Void(label Epoch, lsn LSN) bool { return lsn >= h.VoidFrom(label) }

// VoidFrom returns the lowest LSN at which copies with the given label are void, or MaxLSN+1 if
// there is none.
func (h History) VoidFrom(label Epoch) LSN {
	if i := sort.Search(len(h), func(i int) bool { return h[i].Epoch > label }); i < len(h) {
		return h[i].Start
	}
	return MaxLSN + 1
}

// Last returns the newest entry, or a zero entry if the log has never been opened.
func (h History) Last() HistoryEntry {
	if len(h) == 0 {
		return HistoryEntry{}
	}
	return h[len(h)-1]
}

// At returns the entry of the epoch that contains lsn, or a zero entry if lsn precedes all entries.
func (h History) At(lsn LSN) HistoryEntry {
	for i := len(h) - 1; i >= 0; i-- { // most lookups hit the newest entry
		if h[i].Start <= lsn {
			return h[i]
		}
	}
	return HistoryEntry{}
}

// Add returns a copy of h with (e, start) added. The new entry replaces an older one with the same
// start, because the new entry voids every copy that the older one voids. Reopening a log without
// appending therefore does not grow its history.
//
// Add fails if the entry is out of order, which indicates a bug or damaged metadata.
func (h History) Add(e Epoch, start LSN) (History, error) {
	last := h.Last()
	if e <= last.Epoch || start < last.Start || start == 0 {
		return nil, fmt.Errorf("history: entry (epoch %d, start %d) after (epoch %d, start %d)",
			e, start, last.Epoch, last.Start)
	}
	out := make(History, 0, len(h)+1)
	out = append(out, h...)
	if len(out) > 0 && out[len(out)-1].Start == start {
		out = out[:len(out)-1]
	}
	return append(out, HistoryEntry{e, start}), nil
}

// Validate returns an error if an entry is out of range or out of order.
func (h History) Validate() error {
	for i := range h {
		if h[i].Epoch == 0 || h[i].Start == 0 || h[i].Start > MaxLSN {
			return fmt.Errorf("history: entry %d is (epoch %d, start %d)", i, h[i].Epoch, h[i].Start)
		}
		if i > 0 && (h[i].Epoch <= h[i-1].Epoch || h[i].Start < h[i-1].Start) {
			return fmt.Errorf("history: entry %d (epoch %d, start %d) does not follow (epoch %d, start %d)",
				i, h[i].Epoch, h[i].Start, h[i-1].Epoch, h[i-1].Start)
		}
	}
	return nil
}

// Member is one node of an ensemble at one incarnation.
type Member struct {
	Node        NodeID      `json:"node"`
	Incarnation Incarnation `json:"incarnation"`
	Zone        string      `json:"zone,omitempty"`
}

// Ensemble is the immutable list of the nodes of a log.
type Ensemble []Member

// Index returns the position of the member with incarnation inc, or −1. The incarnation alone
// identifies a node, so the source address of an ack does not matter (PR4).
func (e Ensemble) Index(inc Incarnation) int {
	for i := range e {
		if e[i].Incarnation == inc {
			return i
		}
	}
	return -1
}

// Names returns the names of the members, in order.
func (e Ensemble) Names() []string {
	names := make([]string, len(e))
	for i, m := range e {
		names[i] = string(m.Node)
	}
	return names
}

// Equal reports whether e and o have the same nodes and incarnations in the same order.
func (e Ensemble) Equal(o Ensemble) bool {
	if len(e) != len(o) {
		return false
	}
	for i := range e {
		if e[i].Incarnation != o[i].Incarnation || e[i].Node != o[i].Node {
			return false
		}
	}
	return true
}

// Extent is a run of LSNs [From, To], both inclusive, under one label.
type Extent struct {
	From, To LSN
	Label    Epoch
}

// Range is a run of LSNs [From, To], both inclusive.
type Range struct{ From, To LSN }

// Answer is the state of one LSN according to one node (P3).
type Answer uint8

const (
	// Unknown means that the node cannot tell. It has hit an I/O error or a bad checksum, or it is
	// still starting. Unknown never counts as Absent.
	Unknown Answer = iota
	// Present means that the node stores a non-void copy. The node also reports the copy's label.
	Present
	// Archived means that the LSN is at or below the node's archived-through.
	Archived
	// Absent means that the node is certain that it has no non-void copy.
	Absent
)

func (a Answer) String() string {
	return [...]string{"unknown", "present", "archived", "absent"}[a&3]
}

// Status is the outcome that a reply carries.
type Status uint8

const (
	// StatusOK means that the request was applied and its effect is durable.
	StatusOK Status = iota
	// StatusFenced means that the node has promised a higher epoch, given in the reply's Promised
	// field. Nothing was stored.
	StatusFenced
	// StatusNotActivated means that the node has not activated the message's epoch. Send Activate
	// and retry. Nothing was stored.
	StatusNotActivated
	// StatusNotPromised means that the node has not promised the epoch of a recovery read or
	// repair. Send Open first.
	StatusNotPromised
	// StatusWrongIncarnation means that the message was addressed to another incarnation. Either
	// the node's disk was replaced, or the address has passed from one node to another.
	StatusWrongIncarnation
	// StatusOverloaded means that a queue is full. Retry later. Nothing was stored.
	StatusOverloaded
	// StatusNoSpace means that the node's disk budget is used up. The node recovers by itself when
	// space is freed. Nothing was stored.
	StatusNoSpace
	// StatusDeleted means that the log was deleted. Nothing was stored.
	StatusDeleted
	// StatusBad means that the message contradicts itself or the node's state. It indicates a bug
	// or corruption at the sender.
	StatusBad
	// StatusUnavailable means that the node is starting, is stopping, or cannot read the log's
	// metadata. A node also uses it to abstain from an open after losing data (D6). Nothing was
	// stored.
	StatusUnavailable
	// StatusNotOnRecord means that the metadata in the node's object store does not show this open
	// or deletion. The sender uses a different store, or a copy of the store. Nothing was stored.
	StatusNotOnRecord
	// StatusConflict means that the node stores different bytes under this LSN and label, so two
	// processes are writing with the same token. Nothing was stored.
	StatusConflict
	// StatusEnd is one more than the highest valid Status.
	StatusEnd
)

var statusNames [StatusEnd]string = [...]string{
	"ok", "fenced", "not-activated", "not-promised", "wrong-incarnation", "overloaded", "no-space", "deleted",
	"bad", "unavailable", "not-on-record", "conflict",
}

func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return fmt.Sprintf("status(%d)", uint8(s))
}

// Explain is like String but adds an explanation if the name alone would be unclear to users.
func (s Status) Explain() string {
	switch s {
	case StatusNoSpace:
		return s.String() + ": its disk budget is used up, or its disk is full; " +
			"it accepts appends again once its records are archived"
	case StatusNotOnRecord:
		return s.String() + ": this open is not on record in its object store; client and node use different stores, " +
			"or one is a copy of the other"
	case StatusConflict:
		return s.String() + ": it stores different bytes under the same LSN and epoch"
	}
	return s.String()
}

// Limits of the protocol. limits_test.go checks that they are consistent with each other.
const (
	// MaxRecordBytes is the largest payload of one record.
	MaxRecordBytes = 8 << 20
	// MaxBatchRecords is the maximum number of records in one Append, and thus in one batch.
	MaxBatchRecords = 4096
	// MaxBlockBytes bounds the record block of one Append. It is enough for the largest record or
	// batch, including framing.
	MaxBlockBytes = MaxRecordBytes + MaxBatchRecords*RecordOverhead
	// MaxWindow bounds the window W of a log.
	MaxWindow = 1 << 16
	// DefaultWindow is the default window of a log, in LSNs.
	DefaultWindow = 1024
	// DefaultSegmentBytes is the default segment size of a log.
	DefaultSegmentBytes = 16 << 20
	// MinSegmentBytes and MaxSegmentBytes bound a log's segment size.
	MinSegmentBytes = 64 << 10
	MaxSegmentBytes = 256 << 20
	// MaxEnsemble bounds the number of nodes in an ensemble.
	MaxEnsemble = 15
	// MaxHistory bounds the number of history entries in a message or in a log's metadata.
	MaxHistory = 1 << 16
	// MaxExtents bounds the number of extents in an OpenReply. A node that has more sends the
	// lowest ones and lowers OpenReply.Through.
	MaxExtents = 1 << 14
	// MaxLogs bounds the number of logs in a shard. MaxBlankLogs bounds how many of those logs have
	// never had a writer on that shard. A request to open or delete an unknown log takes up memory
	// and disk space permanently. The limits are needed because anyone who can send a datagram can
	// make such a request.
	MaxLogs      = 1 << 20
	MaxBlankLogs = 1 << 16
	// MaxNameBytes bounds the length of a log's name.
	MaxNameBytes = 128
)

// ErrBadMessage is wrapped by all errors from decoding record blocks and node state.
var ErrBadMessage = errors.New("bad message")
