// Package txn has what the coordinator of transactions and their participants tell each other. A
// participant is a partition, or a shard of consumer groups. Much of this is also stored; see
// integrations/kafka/FORMAT.md.
//
// Older clients use one epoch for many transactions. So the coordinator gives each transaction a
// serial, by which every message here may be late or repeated without harm.
package txn

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// Producer is how a client names itself.
type Producer struct {
	ID    int64 `json:"id"`
	Epoch int16 `json:"epoch"`
}

// Place is a partition, or with a topic of zero a shard of groups. It names a topic by its id, so a
// new topic of the same name is another place.
type Place struct {
	Topic [16]byte
	Index int32
}

// IsShard reports whether the place is a shard of groups.
func (p Place) IsShard() bool { return p.Topic == [16]byte{} }

// MarshalText returns TOPIC/INDEX.
func (p Place) MarshalText() ([]byte, error) {
	text := hex.AppendEncode(make([]byte, 0, 40), p.Topic[:])
	return strconv.AppendInt(append(text, '/'), int64(p.Index), 10), nil
}

// UnmarshalText is the inverse of MarshalText.
func (p *Place) UnmarshalText(text []byte) error {
	topic, number, _ := bytes.Cut(text, []byte("/"))
	index, err := strconv.ParseUint(string(number), 10, 31)
	if err != nil || len(topic) != hex.EncodedLen(len(p.Topic)) {
		return fmt.Errorf("%.80q is no partition", text)
	}
	p.Index = int32(index)
	_, err = hex.Decode(p.Topic[:], topic)
	return err
}

// Offset is what a transaction commits for a consumer group.
type Offset struct {
	Group     string `json:"group"`
	Partition Place  `json:"partition"`
	Offset    int64  `json:"offset"`
	Epoch     int32  `json:"epoch"`
	Metadata  []byte `json:"metadata,omitempty"`
}

// Share is what one participant has of a transaction.
type Share struct {
	Records int64    `json:"records,omitempty"`
	End     int64    `json:"end,omitempty"` // the offset behind the last of them
	Offsets []Offset `json:"offsets,omitempty"`
}

// Decision is the outcome of a transaction. Each marker repeats it, so that one marker can tell
// whether a transaction is whole after the coordinator's record is lost.
type Decision struct {
	Serial int64 `json:"serial"`
	// Producer has the lowest epoch that may write afterwards.
	Producer Producer `json:"producer"`
	// Commit rises from each commit to the next, and is 0 for an abort.
	Commit  int64 `json:"commit,omitempty"`
	Records int64 `json:"records,omitempty"` // in all partitions
	Shards  int64 `json:"shards,omitempty"`  // a bit for each that has offsets
}

// Commits reports whether the transaction takes effect.
func (d Decision) Commits() bool { return d.Commit != 0 }

// Gap is what a participant has lost, in offsets or LSNs. It is zero once the coordinator has
// settled the transactions there.
type Gap struct {
	From int64 `json:"from"`
	End  int64 `json:"end"`
}

// Trace is what is left of a transaction at a participant.
type Trace struct {
	// Decision has only the serial and the producer while the transaction is open.
	Decision Decision `json:"decision"`
	Open     bool     `json:"open,omitempty"`
	// First and End enclose the records and the marker.
	First   int64 `json:"first,omitempty"`
	End     int64 `json:"end,omitempty"`
	Records int64 `json:"records,omitempty"`
	// Revoked means that an earlier recovery has taken the commit back. Fixed means that none can.
	Revoked bool `json:"revoked,omitempty"`
	Fixed   bool `json:"fixed,omitempty"`
}

// Survey is a participant's evidence for a recovery.
type Survey struct {
	Gap Gap `json:"gap,omitzero"`
	// Traces has the open transactions, and the commits after the one that was asked about.
	Traces []Trace `json:"traces,omitempty"`
	// Folded is the last commit that may have taken effect here without leaving a trace.
	Folded int64 `json:"folded,omitempty"`
	// Revoked has the commits that earlier recoveries have taken back here, and the serials of the
	// open transactions that they have aborted. Both come from one counter. It is in order, and
	// includes those before the commit that was asked about.
	Revoked []int64 `json:"revoked,omitempty"`
}

// HasUndone reports whether an earlier recovery has aborted a transaction's part.
func (s Survey) HasUndone(d Decision) bool {
	_, hasCommit := slices.BinarySearch(s.Revoked, d.Commit)
	_, hasSerial := slices.BinarySearch(s.Revoked, d.Serial)
	return hasCommit || hasSerial
}

// Redo is an offset that a shard may have lost, and its commit.
type Redo struct {
	Offset Offset `json:"offset"`
	Commit int64  `json:"commit"`
}

// Repair is what a recovery asks of a participant, beside markers.
type Repair struct {
	// Abandon has the open transactions that are about to be aborted for lack of a decision.
	Abandon []Decision `json:"abandon,omitempty"`
	Revoke  []Trace    `json:"revoke,omitempty"`
	Redo    []Redo     `json:"redo,omitempty"`
	Settled Gap        `json:"settled,omitzero"`
}

// Participant returns from each call only when what it has done or seen is committed.
type Participant interface {
	// Vote fails while the participant has a gap.
	Vote(ctx context.Context, serial int64) (Share, error)
	Mark(context.Context, Decision) error
	Survey(ctx context.Context, afterCommit int64) (Survey, error)
	Repair(context.Context, Repair) error
	// Unfinished returns the serials of the open transactions, and whether there is a gap.
	Unfinished() (serials []int64, hasGap bool)
}

// Order is one call of a Participant. Exactly one field is set.
type Order struct {
	Vote   *int64    `json:"vote,omitempty"`
	Mark   *Decision `json:"mark,omitempty"`
	Survey *int64    `json:"survey,omitempty"`
	Repair *Repair   `json:"repair,omitempty"`
}

// Answer is the result of an Order. It is zero for a partition that was deleted.
type Answer struct {
	Share  Share  `json:"share,omitzero"`
	Survey Survey `json:"survey,omitzero"`
}

// CarryOut makes the call.
func (o Order) CarryOut(ctx context.Context, p Participant) (a Answer, err error) {
	switch {
	case o.Vote != nil:
		a.Share, err = p.Vote(ctx, *o.Vote)
	case o.Mark != nil:
		err = p.Mark(ctx, *o.Mark)
	case o.Survey != nil:
		a.Survey, err = p.Survey(ctx, *o.Survey)
	case o.Repair != nil:
		err = p.Repair(ctx, *o.Repair)
	default:
		err = errors.New("the order is from a later release; upgrade this gateway")
	}
	return a, err
}

// ErrUnsettled means that a participant has a gap.
var ErrUnsettled = errors.New("a log has lost records, and its transactions are not settled yet")

// Enlistment asks for the serial under which a producer may write to some places.
type Enlistment struct {
	Name     string   `json:"name"` // the transactional id, with its tenant
	Producer Producer `json:"producer"`
	Places   []Place  `json:"places"`
	// VerifyOnly is for an older client, which must have added the places itself.
	VerifyOnly bool `json:"verify_only,omitempty"`
}
