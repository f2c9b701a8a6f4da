// Package pairs names the state of a log and its copy in another cluster. The mirror, its commands,
// the status and the nodes' findings all go by [Classify], so they cannot disagree. Only a pair
// that is [Following] is protected.
//
// It computes only from its arguments. proof.go says which records of a copy are in doubt, and
// claims.go which words of a mirror are believed.
package pairs

import (
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Side is what one cluster has under a log's name.
type Side struct {
	Cluster string          // its id
	Log     *meta.LogRecord // never nil; its ID is zero if the cluster has no such log
	// End is the log's last LSN. It counts only with HasEnd.
	End    protocol.LSN
	HasEnd bool
}

// Pair is all that is known about one name in two clusters.
type Pair struct {
	// Source is the side from which records would flow. It is nil if only the copy's cluster was
	// read, as in a disaster. Claim and Now then stand in for it.
	Source *Side
	Copy   Side
	Note   *meta.CopyNote // the one beside the copy, or nil if it was not read

	// SourceDeletion is about the copy's id, and CopyDeletion about the original's. Each matters
	// only if the two sides have different ids.
	SourceDeletion, CopyDeletion meta.Deletion

	Claim Claim
	Now   time.Time
}

// Classify returns the cause of a pair's state.
func Classify(p *Pair) Cause {
	switch {
	case p.Source == nil:
		return p.byClaim()
	case p.Source.Log.ID != p.Copy.Log.ID:
		return p.ofDifferentLogs()
	case p.Source.Log.ID == 0:
		return Unrelated
	case p.Source.Log.Role.Kind != meta.Writable:
		return p.withoutHomeAtSource()
	case p.Copy.Log.Role.Kind != meta.Copy:
		return p.withoutCopy()
	}
	return p.ofHomeAndCopy()
}

// followsSource reports whether the copy's side names the source as the log's home.
func (p *Pair) followsSource() bool { return p.Copy.Log.Role.Cluster == p.Source.Cluster }

// IsOutranked reports whether a log can be written, although another cluster has deleted it in a
// later term (MR21).
func IsOutranked(log *meta.LogRecord, elsewhere meta.Deletion) bool {
	return log.Role.Kind == meta.Writable && elsewhere.Outranks(log.Role)
}

func (p *Pair) ofDifferentLogs() Cause {
	original := p.Source.Log
	isHome := original.ID != 0 && original.Role.Kind == meta.Writable && original.Mark.Kind != meta.MirrorMark
	switch {
	case IsOutranked(p.Copy.Log, p.SourceDeletion), IsOutranked(original, p.CopyDeletion):
		return DeletedElsewhere
	case p.followsSource():
		return p.withoutOriginal(isHome)
	case !isHome:
		return Unrelated
	case p.Copy.Log.ID != 0:
		return NameTaken
	case p.CopyDeletion.Deleted:
		return CopyDeleted
	}
	return NoCopy
}

// withoutOriginal judges a log whose source lacks its id. Only a deletion at the true home may
// reach it (MR17). A source that has sealed the log has an epoch of a later term.
func (p *Pair) withoutOriginal(nameReused bool) Cause {
	role := p.Copy.Log.Role
	deletion := p.SourceDeletion
	hadLeft := p.Note != nil && p.Note.Left
	if deletion.Epoch != 0 {
		hadLeft = deletion.Term() != role.Term
	}
	switch {
	case !deletion.Deleted:
		return SourceLacks
	case role.Kind != meta.Copy:
		return HomeDeleted
	case hadLeft:
		return SourceDeleted
	case nameReused:
		return NameOfOrphan
	}
	return Orphan
}

func (p *Pair) withoutHomeAtSource() Cause {
	from, to := p.Source.Log.Role, p.Copy.Log.Role
	leadsHere := from.Cluster == p.Copy.Cluster
	switch {
	case to.Kind == meta.Writable:
		return Unrelated // the mirror of the other direction has it
	case from.Kind == meta.Promoting, from.Kind == meta.Sealed && leadsHere:
		return Unfinished
	case to.Kind != meta.Copy, !p.followsSource():
		return Unrelated
	case leadsHere:
		return Homeless
	}
	return SourceMoved
}

func (p *Pair) withoutCopy() Cause {
	from, to := p.Source.Log.Role, p.Copy.Log.Role
	switch {
	case to.Kind == meta.Writable && to.Term == from.Term:
		return TwoEqualHomes
	case to.Kind == meta.Writable:
		return TwoHomes
	case to.Kind == meta.Promoting:
		return Unfinished
	case to.Term > from.Term:
		return NewerHome
	}
	return LeftBehind
}

func (p *Pair) ofHomeAndCopy() Cause {
	original, replica := p.Source.Log, p.Copy.Log
	_, hasSurplus := Surplus(original, replica, p.Copy.End)
	ahead := p.Source.HasEnd && LastRecord(replica, max(p.Source.End+1, original.TrimBefore), p.Copy.End) != 0
	switch {
	case replica.Role.Term > original.Role.Term:
		return NewerHome
	case replica.Role.Term == original.Role.Term && !p.followsSource():
		return OtherHome
	case p.Copy.HasEnd && hasSurplus:
		return GivenUp
	case p.Copy.HasEnd && ahead, p.differs():
		return Differs
	case Lacks(original, replica):
		return Incomplete
	}
	return p.wholeness()
}

// differs reports whether the copy still has a record that was found to differ.
func (p *Pair) differs() bool {
	return p.Note != nil && p.Note.Differs && LastRecord(p.Copy.Log, p.Note.Doubt.From, p.Note.Doubt.To) != 0
}

// wholeness judges a copy by its own role and note.
func (p *Pair) wholeness() Cause {
	role := p.Copy.Log.Role
	note := p.Note
	switch {
	case role.Broken != "":
		return OfBreakage(role.Broken)
	case note == nil || note.Source != role.Cluster || note.Term != role.Term || note.Doubt != protocol.Range{}:
		return Unproved
	}
	return Proved
}

// OfBreakage returns the cause that a copy's role shows by itself, or "" for a whole copy.
func OfBreakage(b meta.Breakage) Cause {
	switch b {
	case meta.Seeding:
		return NewCopy
	case meta.LostPlace:
		return LostPlace
	case meta.Incomplete:
		return Incomplete
	}
	return ""
}
