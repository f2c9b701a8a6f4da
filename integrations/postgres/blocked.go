package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// blockedAfter is how long commits are watched before they count as blocked. By then, a
	// receiver that gets no answer to its appends has become silent, which helps to find the cause.
	blockedAfter = stalledAfter + DefaultTakeoverAfter + 750*time.Millisecond
	// commitsBlocked begins each message that says so.
	commitsBlocked = "commits are blocked"
)

// commitSample is the progress of a primary's commits at one moment.
type commitSample struct {
	Flushed, Confirmed LSN // on the primary's disk, and in the slot
	// These fields are complete only if the role is a member of pg_read_all_stats.
	Waiting  []string // identifies each commit that waits for a standby
	Standbys []struct {
		Name    string
		Flushed LSN
	}
}

const sampleQuery = `SET search_path = pg_catalog; SELECT json_build_object(
	'flushed', pg_current_wal_flush_lsn(),
	'confirmed', (SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = '%s'),
	'waiting', (SELECT json_agg(concat_ws(' ', pid, backend_xid, query_start))
		FROM pg_stat_activity WHERE wait_event = 'SyncRep'),
	'standbys', (SELECT json_agg(json_build_object('name', application_name, 'flushed', flush_lsn))
		FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')))`

func (c *conn) sampleCommits(ctx context.Context, slot string) (s commitSample, err error) {
	row, err := c.queryRow(ctx, 1, fmt.Sprintf(sampleQuery, slot))
	if err == nil {
		err = json.Unmarshal([]byte(row[0]), &s)
	}
	return s, err
}

// delay describes WAL or commits that have waited for blockedAfter.
type delay struct {
	first, last commitSample
	waiting     int // the commits that waited all the time
}

// watchCommits returns nil as soon as the WAL and the commits that were waiting at the start have
// been confirmed. The state of a stream cannot tell that, because a receiver keeps its connection
// while it waits. Without a stream from the slot, there is nothing to watch.
func (c *conn) watchCommits(ctx context.Context, view *serverView, slot string) (*delay, error) {
	if view.slotSender().PID == 0 || !view.Slot.Physical {
		return nil, nil
	}
	first, err := c.sampleCommits(ctx, slot)
	if err != nil {
		return nil, err
	}
	waiting := slices.Clone(first.Waiting)
	for last, began := first, time.Now(); last.Confirmed < first.Flushed || len(waiting) > 0; {
		if retry.Sleep(ctx, tickEvery/2) != nil {
			return nil, ctx.Err()
		}
		late := time.Since(began) >= blockedAfter // Only a sample from after the limit can prove a delay.
		if last, err = c.sampleCommits(ctx, slot); err != nil {
			return nil, err
		}
		waiting = slices.DeleteFunc(waiting, func(w string) bool { return !slices.Contains(last.Waiting, w) })
		if late && (last.Confirmed < first.Flushed || len(waiting) > 0) {
			return &delay{first, last, len(waiting)}, nil
		}
	}
	return nil, nil
}

// logState is what is known about the log's side of a delay.
type logState struct {
	*Snapshot
	// problems are the faults of the log, its nodes and its store.
	problems []Finding
}

// explain names the cause of a delay and the next step. It does not set Server.
func (d *delay) explain(ctx context.Context, view *serverView, name string, log logState) Finding {
	f := Finding{Severity: Problem, Check: "commits"}
	names, _ := view.syncNames() // Doctor reports a value that it cannot parse.
	effect := commitsBlocked
	count := ""
	if d.waiting > 0 {
		count = fmt.Sprintf(" (%d waiting)", d.waiting)
	} else if !names.needs(name) {
		effect = "the log is falling behind"
	}
	behind := fmt.Sprintf("%d KiB", (max(d.last.Flushed, d.last.Confirmed)-d.last.Confirmed+1023)>>10)
	var cause string
	switch {
	case d.last.Confirmed >= d.first.Flushed:
		cause, f.Fix = d.blameOthers(names)
	case d.last.Confirmed > d.first.Confirmed:
		f.Severity = Warning
		effect = "the log is slow"
		cause = "WAL has waited for the receiver, which makes progress but is " + behind + " behind"
		f.Fix = "watch it with 'btrlog pg status', and the nodes with 'btrlog top'"
	default:
		cause, f.Fix = log.blame(ctx)
		cause = "the receiver has confirmed none of " + behind + " of WAL; " + cause
	}
	f.Message = fmt.Sprintf("%s%s: for at least %v, %s", effect, count, blockedAfter, cause)
	return f
}

// blameOthers explains commits that wait although the receiver has confirmed them.
func (d *delay) blameOthers(names syncNames) (cause, fix string) {
	var behind []string
	for _, s := range d.last.Standbys {
		if s.Flushed < d.first.Flushed && names.matches(s.Name) {
			behind = append(behind, fmt.Sprintf("%q", s.Name))
		}
	}
	if len(behind) > 0 {
		return "they have waited for standby " + strings.Join(behind, ", ") + ", although the log has their WAL",
			"check that standby and its network"
	}
	return "they have waited although the log has their WAL, so a standby is missing or they use remote_apply",
		"start the standbys in synchronous_standby_names, and do not set synchronous_commit = remote_apply"
}

// blame explains why a connected receiver confirms nothing.
func (log logState) blame(ctx context.Context) (cause, fix string) {
	const checkCluster = "run 'btrlog cluster status'"
	if len(log.problems) > 0 {
		return log.problems[0].Message, log.problems[0].Fix
	}
	silence, err := log.reader.WriterSilence(ctx)
	switch {
	case err != nil:
		return err.Error(), checkCluster
	case silence < DefaultTakeoverAfter:
		return "the nodes hear from it but store nothing, so they are full, or a quota is used up",
			checkCluster + ", and read the messages of the receiver (" + log.info.Opener + "); " +
				"if the cluster is healthy, stop that receiver, so that another one takes over"
	}
	return "the nodes do not hear from it (" + log.info.Opener + ") but answer this host, " +
			"so it is frozen, its appends do not reach them, or their disks are slow",
		"start a receiver on another host, which takes over by itself; " +
			"then check TCP and UDP from the first host to the nodes, and " + checkCluster
}
