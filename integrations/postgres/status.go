package postgres

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
)

// Status describes a log and its primary.
type Status struct {
	Log      string   `json:"log"`
	Identity Identity `json:"identity,omitzero"`
	// Timeline, End and EndTime describe the last WAL in the log.
	Timeline Timeline  `json:"timeline"`
	End      LSN       `json:"end"`
	EndTime  time.Time `json:"end_time,omitzero"`
	// Stored, Missing and Restorable refer to Timeline and its ancestors, in LSN order. Restorable
	// leaves out the backups that are damaged or have failed their verification.
	Stored     []Span            `json:"stored"`
	Missing    []Span            `json:"missing"`
	Restorable []RestorableRange `json:"restorable"`
	// Cold is the first [RestoreWindow.Cold]. Restorable leaves out such backups.
	Cold string `json:"cold_storage_class,omitempty"`
	// Abandoned is the stored WAL that does not lead to Timeline.
	Abandoned []Span `json:"abandoned"`
	// Backups counts the base backups of all timelines, whether or not they are usable.
	Backups int `json:"backups"`
	Freshness
	// Cut is the message of Snapshot.Cut, if there is one.
	Cut string `json:"cut,omitempty"`
	// Moved says to which log the server has moved, if it has left this one.
	Moved string `json:"moved,omitempty"`
	// Seal is set while the log waits for a promoted or restored server.
	Seal Seal `json:"seal,omitzero"`
	// Role is empty in the log's home. Otherwise the log is a read-only copy that may be behind,
	// and Home says where its home is.
	Role btrlog.Role `json:"role,omitempty"`
	Home string      `json:"home,omitempty"`
	// Receiver is nil if no receiver has ever streamed, and for a copy, whose writer is the mirror.
	Receiver *WriterStatus `json:"receiver"`
	// Primary is nil if the primary could not be queried. PrimaryError then says why.
	Primary      *PrimaryStatus `json:"primary"`
	PrimaryError string         `json:"primary_error,omitempty"`

	snapshot *Snapshot
	windows  []RestoreWindow
}

// RestorableRange is a range of recovery targets that the base backups and the WAL can reach.
type RestorableRange struct {
	Start     LSN       `json:"start"`
	End       LSN       `json:"end"`
	StartTime time.Time `json:"start_time"`
	EndTime   time.Time `json:"end_time,omitzero"`
}

// WriterStatus describes the latest writer of a log, as the nodes see it.
type WriterStatus struct {
	Opener        string       `json:"opener"`
	Epoch         btrlog.Epoch `json:"epoch"`
	SilentSeconds float64      `json:"silent_seconds"`
	// Active means that the writer has been silent for less than DefaultTakeoverAfter.
	Active bool `json:"active"`
}

// PrimaryStatus describes the replication to a log, as the primary sees it.
type PrimaryStatus struct {
	Address  string   `json:"address"`
	Timeline Timeline `json:"timeline"`
	Flushed  LSN      `json:"flushed"`
	// Diverged says why receivers refuse the primary's timeline, and what to do. If it is set,
	// BehindBytes and BehindSeconds have no meaning.
	Diverged string `json:"diverged,omitempty"`
	// Blocked says why commits do not finish, and what to do. It is empty if they do.
	Blocked string `json:"blocked,omitempty"`
	// BehindBytes is the WAL that the primary has flushed beyond the end of the log.
	BehindBytes int64 `json:"behind_bytes"`
	// BehindSeconds is zero if BehindBytes is zero. Otherwise it is an estimate: the time since the
	// log last received WAL, or the server's flush_lag if that is longer.
	BehindSeconds float64 `json:"behind_seconds"`
	// SyncState is the receiver's sync_state in pg_stat_replication, or "disconnected". It is
	// "unknown" if the role is not a member of pg_read_all_stats.
	SyncState string `json:"sync_state"`
	// Required means that synchronous_standby_names cannot be satisfied without the receiver.
	Required bool `json:"required"`
	// Unprotected names the settings under which commits do not wait for the log, and how to mend
	// them. It is empty if there are none.
	Unprotected string `json:"unprotected,omitempty"`
	// SlotState is the slot's wal_status, or "missing".
	SlotState     string `json:"slot_state"`
	RetainedBytes int64  `json:"retained_bytes"`
}

// ReadStatus needs the object store and a quorum of the log's nodes. It works even if the
// PostgreSQL server is unreachable. If commits are waiting, it watches them for four seconds.
func ReadStatus(ctx context.Context, client *btrlog.Client, source Source) (*Status, error) {
	if err := source.Check(); err != nil {
		return nil, err
	}
	source = source.withDefaults()
	// Ask the server first, so that the time spent on reading the log does not appear as lag.
	var primary observedPrimary
	c, primaryErr := connectBest(ctx, source.DSN, modeControl, host.connectIfPrimary, sync.OnceValue(func() Timeline {
		s, err := OpenSnapshot(ctx, client.AcceptingLag(), source.Log)
		if err != nil {
			return 0 // readLogStatus reports it.
		}
		return s.end.last().Timeline
	}))
	if primaryErr == nil {
		defer c.close()
		primary, primaryErr = observePrimary(ctx, c, source.Slot)
	}
	status, err := readLogStatus(ctx, client, source.Log)
	if err != nil {
		return nil, err
	}
	if err = cmp.Or(primaryErr, status.Identity.Admits(primary.state.Identity)); err == nil {
		err = status.snapshot.checkTimeline(ctx, c, primary.state)
	}
	if err != nil && !errors.Is(err, ErrDiverged) {
		status.PrimaryError = strings.Join(strings.Fields(err.Error()), " ")
		return status, nil
	}
	status.Primary = primary.compare(status, source.Name)
	status.Primary.Unprotected = describe(commitProblems(primary.view, c.host, source))
	if err != nil {
		status.Primary.Diverged = err.Error()
	}
	status.Primary.Blocked = primary.blocked(ctx, status, source.Name)
	return status, nil
}

func readLogStatus(ctx context.Context, client *btrlog.Client, log string) (*Status, error) {
	s, err := OpenSnapshot(ctx, client.AcceptingLag(), log)
	if err != nil {
		return nil, err
	}
	status := &Status{
		Log: log, Seal: s.end.Seal, Identity: s.Identity(), EndTime: s.EndTime(), snapshot: s,
		Stored: []Span{}, Missing: []Span{}, Restorable: []RestorableRange{}, Abandoned: []Span{},
		Role: s.info.Role, Home: s.info.Home,
	}
	if status.Timeline, status.End = s.End(); status.Timeline == 0 {
		return status, nil
	}
	if s.Cut() != nil {
		status.Cut = s.Cut().Error()
	}
	status.Moved = s.describeDeparture()
	if status.Role == btrlog.Writable {
		silence, err := s.reader.WriterSilence(ctx)
		if err != nil {
			return nil, err
		}
		status.Receiver = &WriterStatus{s.info.Opener, s.info.Epoch, silence.Seconds(), silence < DefaultTakeoverAfter}
	}
	stored, missing, err := s.Coverage(ctx, status.Timeline)
	if err != nil {
		return nil, err
	}
	status.Stored, status.Missing = append(status.Stored, stored...), append(status.Missing, missing...)
	if status.Abandoned, err = s.abandoned(ctx, status.Timeline); err != nil {
		return nil, err
	}
	windows, err := s.RestoreWindows(ctx, status.Timeline)
	if err != nil {
		return nil, err
	}
	status.Backups = len(windows)
	status.windows = windows
	if status.Freshness, err = s.freshness(ctx); err != nil {
		return nil, err
	}
	// Of the windows that end at the same LSN, the earliest contains the others.
	slices.SortFunc(windows, func(a, b RestoreWindow) int { return cmp.Compare(a.Backup.End, b.Backup.End) })
	var covered LSN
	for _, w := range windows {
		status.Cold = cmp.Or(status.Cold, w.Cold)
		if w.To > covered && !w.suspect() {
			covered = w.To
			status.Restorable = append(status.Restorable,
				RestorableRange{w.Backup.End, w.To, w.Backup.Finished, w.ToTime})
		}
	}
	return status, nil
}

// abandoned returns the stored WAL that does not lead to a timeline.
func (s *Snapshot) abandoned(ctx context.Context, latest Timeline) ([]Span, error) {
	lineage, err := s.Lineage(latest)
	if err != nil {
		return nil, err
	}
	holes, err := s.holes(ctx)
	if err != nil {
		return nil, err
	}
	spans := []Span{}
	for _, timeline := range s.Timelines() {
		shared, _ := lineage.Find(timeline)
		for _, span := range s.end.stored(Lineage{{timeline, 0, endless}}, holes) {
			if span.Start = max(span.Start, shared.End); span.Start < span.End {
				spans = append(spans, span)
			}
		}
	}
	return spans, nil
}

type observedPrimary struct {
	address string
	state   serverState
	view    *serverView
	delay   *delay
}

func observePrimary(ctx context.Context, c *conn, slot string) (p observedPrimary, err error) {
	p.address = c.host.address
	if p.state, err = c.identify(ctx); err == nil {
		p.view, err = c.view(ctx, slot)
	}
	if err == nil {
		p.delay, err = c.watchCommits(ctx, p.view, slot)
	}
	return p, err
}

// blocked returns the value of PrimaryStatus.Blocked.
func (p observedPrimary) blocked(ctx context.Context, status *Status, name string) string {
	if p.delay != nil {
		if f := p.delay.explain(ctx, p.view, name, logState{Snapshot: status.snapshot}); urgency(f) > 0 {
			return f.Message + "; " + f.Fix
		}
	} else if status.Primary.Required && p.view.slotSender().PID == 0 {
		return commitsBlocked + ": no receiver is streaming; run 'btrlog pg doctor'"
	}
	return ""
}

func (p observedPrimary) compare(log *Status, name string) *PrimaryStatus {
	names, err := p.view.syncNames()
	s := &PrimaryStatus{
		Address: p.address, Timeline: p.state.timeline, Flushed: p.state.flushed,
		BehindBytes: int64(max(p.state.flushed, log.End) - log.End),
		SyncState:   "disconnected", Required: err == nil && names.needs(name), SlotState: "missing",
	}
	if slot := p.view.Slot; slot != nil && slot.State != "" {
		s.SlotState, s.RetainedBytes = slot.State, slot.Retained
	}
	if log.Timeline == 0 { // The log will start at the slot.
		s.BehindBytes = s.RetainedBytes
	}
	sender := p.view.slotSender()
	if sender.PID != 0 {
		s.SyncState = cmp.Or(sender.Sync, "unknown")
	}
	if s.BehindBytes > 0 && !log.EndTime.IsZero() {
		s.BehindSeconds = max(p.view.Now.Sub(log.EndTime).Seconds(), sender.Lag)
	}
	return s
}
