package homes

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file chooses a log's home from the clusters' answers. It sends no request.

const findOp = "find the home"

// version names a log, and says how often it has changed its home.
type version struct {
	id   protocol.LogID
	term uint64
}

func versionOf(r *meta.LogRecord) version { return version{id: r.ID, term: r.Role.Term} }

// answer is what one cluster says about a name.
type answer struct {
	member  *member
	silence error           // why the cluster has not answered; the rest is then zero
	cluster string          // the cluster's id, as a role spells it
	record  *meta.LogRecord // nil if no log has the name
	// tombstone is nil unless the last log of that name was deleted.
	tombstone *meta.LogRecord
	// deletions has the logs of that name that the cluster is known to have deleted, with the terms
	// of those deletions.
	deletions []version
}

// take notes the cluster's last record of the name.
func (a *answer) take(last *meta.LogRecord) {
	if last.State != meta.Deleted {
		a.record = last
		return
	}
	a.tombstone = last
	a.deletions = append(a.deletions, version{id: last.ID, term: meta.TermOf(last.Epoch)})
}

// outranks reports whether the cluster has deleted a log in a later term than the given one.
func (a answer) outranks(v version) bool {
	return slices.ContainsFunc(a.deletions, func(d version) bool { return d.id == v.id && d.term > v.term })
}

func (a answer) isWritable() bool { return a.record != nil && a.record.Role.Kind == meta.Writable }

type answers []answer

func (all answers) silences() (reasons []error) {
	for _, a := range all {
		if a.silence != nil {
			reasons = append(reasons, a.silence)
		}
	}
	return reasons
}

// from returns the answer of the cluster with an id, or nil.
func (all answers) from(cluster string) *answer {
	for i, a := range all {
		if a.silence == nil && a.cluster == cluster {
			return &all[i]
		}
	}
	return nil
}

// isLeftover reports whether a record is only the copy or the former home of a deleted log. Those
// stay for hours, and must neither pass for the log nor block its name meanwhile.
func (all answers) isLeftover(r *meta.LogRecord) bool {
	if slices.ContainsFunc(all, func(a answer) bool { return a.outranks(versionOf(r)) }) {
		return true
	}
	if r.Role.Kind == meta.Writable {
		return false
	}
	home := all.from(r.Role.Cluster)
	gone := home != nil && (home.tombstone != nil || home.record != nil && home.record.ID != r.ID)
	return gone || r.Role.Orphan
}

// holders returns the answers that have the log.
func (all answers) holders() answers {
	return slices.DeleteFunc(slices.Clone(all), func(a answer) bool {
		return a.record == nil || all.isLeftover(a.record)
	})
}

// newest returns the answer with the highest term, and among those a writable one.
func (all answers) newest() answer {
	best := all[0]
	for _, a := range all[1:] {
		higher := a.record.Role.Term > best.record.Role.Term
		equal := a.record.Role.Term == best.record.Role.Term
		if higher || equal && a.isWritable() && !best.isWritable() {
			best = a
		}
	}
	return best
}

// choose returns the answer of the log's home, or nil if no answering cluster has the log. Earlier
// searches have seen the log at the version known, which may be zero.
func (all answers) choose(name string, known version) (*answer, error) {
	holders := all.holders()
	if len(holders) == 0 {
		return nil, nil
	}
	best := holders.newest()
	for _, other := range holders {
		err := checkRivals(name, best, other)
		if err != nil {
			return nil, err
		}
	}
	if !best.isWritable() {
		return nil, all.explainReadOnly(name, best)
	}
	// If all clusters answer, the higher term is gone for good, as after a restore.
	silences := all.silences()
	if len(silences) > 0 && known.id == best.record.ID && known.term > best.record.Role.Term {
		return nil, unheard(findOp, name, silences, "cluster "+best.member.Name+" is only its former home")
	}
	return &best, nil
}

// checkRivals refuses two records of which neither gives way to the other.
func checkRivals(name string, best, other answer) error {
	first, second := best.member.Name, other.member.Name
	switch {
	case best.member == other.member:
		return nil
	case best.cluster == other.cluster:
		return failure.Invalid(findOp, name, "the clusters %s and %s have the same id, so they are one cluster, "+
			"or one was restored from the other's bucket; list only one of them", first, second)
	case best.record.ID != other.record.ID:
		return failure.Invalid(findOp, name, "the clusters %s and %s have different logs of that name, with the ids "+
			"%v and %v; look at each in its own cluster, and save and delete the wrong one",
			first, second, best.record.ID, other.record.ID)
	case other.isWritable() && versionOf(other.record) == versionOf(best.record):
		return failure.Invalid(findOp, name, "the clusters %s and %s both let it be written, and neither is its "+
			"newer home; see 'btrlog mirror status'", first, second)
	}
	return nil
}

// explainReadOnly says why a log has no home, if its newest record is read-only.
func (all answers) explainReadOnly(name string, newest answer) error {
	role := newest.record.Role
	silences := all.silences()
	cause := newest.member.named(role.ReadOnly())
	passing := &failure.Error{Kind: failure.ErrUnavailable, Op: findOp, Log: name, Retryable: true}
	switch {
	case role.Kind == meta.Promoting:
		passing.Err = cause
	case all.from(role.Cluster) != nil:
		passing.Err = fmt.Errorf("%w in cluster %s, and its home %s has not opened it; if no switch is under way, "+
			"see 'btrlog mirror status'", meta.ErrReadOnly, newest.member.Name, all.from(role.Cluster).member.Name)
	case len(silences) > 0:
		return unheard(findOp, name, silences, "cluster "+newest.member.Name+" is not its home")
	default:
		return failure.Invalid(findOp, name, "%w; this client does not list that cluster", cause)
	}
	return passing
}
