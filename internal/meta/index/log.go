package index

import (
	"time"
	"unique"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Log is what the healer and a survey need from the record of a live log. It is immutable. Its
// exported fields are part of the stored index.
type Log struct {
	Name     string
	Version  meta.Version
	ID       protocol.LogID
	Ensemble string // empty before the first open
	Goal     placement.Goal
	Qw       int
	Memory   bool // the nodes acknowledge records before they are on disk

	Epoch   protocol.Epoch
	Opener  string // the last one that was not maintenance
	History protocol.History
	// Resizing means that Goal is that of a pending resize. ByUser means that the owner of Epoch is
	// not maintenance. Moving means that it is maintenance, or a writer that reopens its own log.
	Resizing, ByUser, Moving bool

	TrimBefore protocol.LSN
	Lost       []protocol.Range
	Holds      []meta.Hold
	Mark       meta.ProgramMark
	UpdatedMS  int64 // since 1970

	// Role is the kind of the log's role, and Source the cluster that a living copy follows. An
	// index that release 0.4.0 has stored lacks both, and so lacks HasRole.
	Role    meta.RoleKind
	Source  string
	HasRole bool

	members protocol.Ensemble
	err     error
	change  uint64
}

// Summarize returns a Log without its members.
func Summarize(log *meta.Log) *Log {
	r := &log.Record
	source := ""
	if r.Role.Kind == meta.Copy && !r.Role.Orphan {
		source = r.Role.Cluster
	}
	return &Log{
		Name:     r.Name,
		Version:  meta.VersionOf(log.ETag),
		ID:       r.ID,
		Ensemble: r.Ensemble,
		Goal:     r.Goal(),
		Qw:       r.Options.Qw,
		Memory:   r.Options.Durability == meta.Memory,

		Epoch:    r.Epoch,
		Opener:   r.LastUser().Opener,
		History:  r.History,
		Resizing: r.Wanted != placement.Goal{},
		ByUser:   r.UserEpoch() == r.Epoch,
		Moving:   r.Purpose() != meta.ForUser,

		TrimBefore: r.TrimBefore,
		Lost:       r.LostRanges().Ranges(),
		Holds:      r.Holds,
		Mark:       r.Mark,
		UpdatedMS:  r.Updated.UnixMilli(),

		Role:    r.Role.Kind,
		Source:  source,
		HasRole: true,
	}
}

// Members returns the recorded ensemble, which the caller must not change.
func (l *Log) Members() protocol.Ensemble { return l.members }

// Err returns why the log's metadata is unusable, or nil. With an error, only Name is set.
func (l *Log) Err() error { return l.err }

// Updated returns the time of the record's last write, by the writer's clock.
func (l *Log) Updated() time.Time { return time.UnixMilli(l.UpdatedMS) }

// ChangedAfter reports whether the index read this version after Changes had returned the given
// number.
func (l *Log) ChangedAfter(changes uint64) bool { return l.change > changes }

// share makes the log use one copy of the strings that many logs have in common.
func (l *Log) share() {
	l.Ensemble = unique.Make(l.Ensemble).Value()
	l.Opener = unique.Make(l.Opener).Value()
	l.Source = unique.Make(l.Source).Value()
}
