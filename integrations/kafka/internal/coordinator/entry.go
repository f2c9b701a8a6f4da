package coordinator

import (
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// phase is how far a producer's latest transaction has come.
type phase string

const (
	unknown  phase = ""
	idle     phase = "idle" // the producer has had none
	ongoing  phase = "ongoing"
	decided  phase = "decided" // some markers may be missing
	finished phase = "finished"
	// lost means that later records of the entry may be gone, so that its epoch proves nothing.
	lost phase = "lost"
)

// cause says why a producer has got its present epoch.
type cause string

const (
	byRival cause = ""     // another instance has taken over, or a transaction has begun since
	byInit  cause = "init" // it has asked for one
	byEnd   cause = "end"  // it has ended a transaction
	byAbort cause = "abort"
)

// Entry is all that is known of a transactional id. A stored one never changes.
type Entry struct {
	Tenant   string       `json:"tenant,omitempty"`
	Producer txn.Producer `json:"producer"`
	// Previous is what the client still calls itself if it has missed a reply, or the abort of its
	// transaction by a timeout or an operator.
	Previous txn.Producer `json:"previous,omitzero"`
	Cause    cause        `json:"cause,omitempty"`
	Timeout  int32        `json:"timeout_ms"`
	Changed  int64        `json:"changed"`

	Phase  phase       `json:"phase"`
	Began  int64       `json:"began,omitempty"`
	Places []txn.Place `json:"places,omitempty"`
	// Shares has one for each place, while a commit is decided.
	Shares []txn.Share `json:"shares,omitempty"`
	// Decision has only the serial while the transaction is ongoing.
	Decision txn.Decision `json:"decision,omitzero"`
}

// States are the results of State, and the others that Kafka knows.
var States = []string{
	"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "PrepareEpochFence",
}

// State returns Kafka's name for the phase.
func (e *Entry) State() string {
	outcome := "Abort"
	if e.Decision.Commits() {
		outcome = "Commit"
	}
	switch e.Phase {
	case ongoing:
		return "Ongoing"
	case decided:
		return "Prepare" + outcome
	case finished:
		return "Complete" + outcome
	}
	return "Empty"
}

func (e *Entry) isActive() bool { return e.Phase == ongoing || e.Phase == decided }

func (e *Entry) isOverdue(now time.Time) bool {
	return e.Phase == ongoing && now.UnixMilli()-e.Began > int64(e.Timeout)
}

// wasJust reports whether p is the present producer, before its last change of epoch.
func (e *Entry) wasJust(p txn.Producer) bool { return e.Cause != byRival && p == e.Previous }

// admit returns nil if p is the present producer.
func (e *Entry) admit(p txn.Producer) error {
	switch {
	case e.Phase == lost:
		return kerr.ProducerFenced
	case e.Phase == unknown, p.ID != e.Producer.ID && p.ID != e.Previous.ID:
		return kerr.InvalidProducerIDMapping
	case p != e.Producer:
		return kerr.ProducerFenced
	}
	return nil
}

// raise begins the producer's next epoch. The highest is only for markers, so the producer then
// gets another id.
func (e *Entry) raise(why cause, newID func() int64) error {
	e.Previous = e.Producer
	e.Cause = why
	e.Producer.Epoch++
	if e.Producer.Epoch < math.MaxInt16 {
		return nil
	}
	return e.renumber(newID)
}

func (e *Entry) renumber(newID func() int64) error {
	e.Producer = txn.Producer{ID: newID()}
	if e.Producer.ID < 0 {
		return kerr.CoordinatorLoadInProgress
	}
	return nil
}

// decide ends the transaction. It is aborted, unless the caller adds a commit.
func (e *Entry) decide() {
	e.Phase = decided
	e.Decision = txn.Decision{Serial: e.Decision.Serial, Producer: e.Producer}
}

// fence follows decide. It shuts out whatever is still on its way from the transaction.
func (e *Entry) fence(why cause, newID func() int64) error {
	e.Decision.Producer.Epoch++
	return e.raise(why, newID)
}

// addCommit follows decide.
func (e *Entry) addCommit(number int64, votes []txn.Answer) {
	e.Decision.Commit = number
	for i, vote := range votes {
		e.Shares = append(e.Shares, vote.Share)
		e.Decision.Records += vote.Share.Records
		if len(vote.Share.Offsets) > 0 {
			e.Decision.Shards |= 1 << e.Places[i].Index
		}
	}
}
