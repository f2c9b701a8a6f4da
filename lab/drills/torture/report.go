//go:build linux

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// Pass criteria of a run.
const (
	maxUnknownShare = 0.05 // of the appends outside of fault windows
	minAppends      = 100  // acknowledged appends per log
	minReads        = 100  // completed reads per log
	// allowed gap after a node kill, or twice the longest control gap if that is larger
	killGapFloor = 50 * time.Millisecond
	checkLimit   = 2 * time.Minute // porcupine's time per log
	// porcupine's time per log with a planted error; refuting is slower than confirming
	plantLimit = 5 * time.Second
)

// row is one kind of fault in the table.
type row struct {
	Kind    kind    `json:"kind"`
	Windows int     `json:"windows"`
	Appends int     `json:"appends"`
	Unknown int     `json:"unknown"`
	Failed  int     `json:"failed"`
	Reads   int     `json:"reads"` // answered point reads and tails
	NoReply int     `json:"reads_without_answer"`
	GapMs   float64 `json:"longest_gap_ms"`
	// CheapGapMs is the gap of the logs with the cheap profile, which pause whenever a node fails.
	CheapGapMs float64 `json:"longest_gap_of_cheap_logs_ms"`
	// WakeMs and DiskMs are the probe's longest wake-up delay and synced write in these windows.
	WakeMs float64 `json:"longest_wake_up_ms"`
	DiskMs float64 `json:"longest_forced_write_ms"`
	P50Us  int64   `json:"append_p50_us"`
	P99Us  int64   `json:"append_p99_us"`

	latency []int64
}

// result is what a run prints.
type result struct {
	Seed       uint64        `json:"seed"`
	Secure     bool          `json:"secure"`
	Duration   time.Duration `json:"duration_ns"`
	Logs       int           `json:"logs"`
	Operations int           `json:"operations"`
	Checked    int           `json:"operations_checked_by_porcupine"`
	Planted    int           `json:"planted_lies_rejected"`
	Appends    int           `json:"appends"`
	Acked      int           `json:"acknowledged"`
	Unknown    int           `json:"unknown"`
	Failed     int           `json:"failed"`
	Followed   int           `json:"records_followed"`
	Scanned    int           `json:"records_in_the_end"`
	Ended      int           `json:"writers_ended"`
	activity
	Judged judged `json:"assessments_judged"`
	// UnknownOutside is the share of appends with an unknown outcome that began in no fault window.
	UnknownOutside float64       `json:"unknown_outside_windows"`
	Frames         fabric.Counts `json:"frames"`
	Rows           []*row        `json:"kinds"`
	Violations     []string      `json:"violations"`
	Faults         []fault       `json:"faults"`
}

// evaluate checks the histories and computes the statistics of the windows.
func evaluate(p plan, windows []window, logs []*activeLog, clients [][]history.Event, stalls []stall) *result {
	r := &result{Seed: p.Seed, Duration: p.Duration, Logs: len(logs), Faults: p.Faults}
	merged := history.Merge(clients)
	byName := make(map[string]*history.Log)
	for _, l := range merged {
		byName[l.Name] = l
		for _, problem := range l.Check() {
			r.violate("%s: %s", l.Name, problem)
		}
		verdict, n := l.Linearizable(checkLimit)
		r.Checked += n
		switch verdict {
		case porcupine.Illegal:
			r.violate("%s: not linearizable", l.Name)
		case porcupine.Unknown:
			r.violate("%s: porcupine has not decided about %d operations within %v", l.Name, n, checkLimit)
		}
	}
	r.plant(merged)
	for _, l := range logs {
		if byName[l.Name] == nil {
			r.violate("%s has no history", l.Name)
			continue
		}
		r.count(byName[l.Name])
	}
	r.rows(windows, byName, stalls)
	r.outside(windows, merged)
	r.demands()
	return r
}

// plant verifies that the checker rejects this run's histories once an error is planted in them.
func (r *result) plant(logs []*history.Log) {
	for _, l := range logs {
		lie, ok := l.Plant()
		if !ok {
			continue
		}
		switch verdict, _ := lie.Linearizable(plantLimit); verdict {
		case porcupine.Illegal:
			r.Planted++
		case porcupine.Ok:
			r.violate("%s: a planted lie passes the check", l.Name)
		}
	}
	if r.Planted == 0 {
		r.violate("no history in which a lie could be planted: the checker has not shown that it can fail")
	}
}

func (r *result) violate(format string, args ...any) {
	r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
}

func (r *result) count(l *history.Log) {
	acked, reads := 0, 0
	for _, o := range l.Ops {
		r.Operations++
		switch {
		case o.Op == history.Append:
			r.Appends++
			switch o.Out {
			case history.OK:
				acked++
			case history.Failed:
				r.Failed++
			default:
				r.Unknown++
			}
		case o.Op == history.Read && (o.Out == history.OK || o.Out == history.Absent):
			reads++
		}
	}
	r.Acked += acked
	r.Ended += len(l.Ends)
	for _, f := range l.Follows {
		r.Followed += len(f)
	}
	for _, f := range l.Finals {
		r.Scanned += max(0, len(f)-1)
	}
	if acked < minAppends || reads < minReads {
		r.violate("%s: only %d acknowledged appends and %d answered reads; %d and %d are demanded",
			l.Name, acked, reads, minAppends, minReads)
	}
}

// rows sums the windows of each kind.
func (r *result) rows(windows []window, logs map[string]*history.Log, stalls []stall) {
	byKind := make(map[kind]*row)
	order := []kind{control}
	for _, k := range kinds {
		order = append(order, k.kind)
	}
	acks := make(map[string][]int64)
	for name, l := range logs {
		for _, o := range l.Ops {
			if o.Op == history.Append && o.Out == history.OK {
				acks[name] = append(acks[name], o.Ret)
			}
		}
		slices.Sort(acks[name])
	}
	for i := range windows {
		w := &windows[i]
		k := byKind[w.Kind]
		if k == nil {
			k = &row{Kind: w.Kind}
			byKind[w.Kind] = k
		}
		k.Windows++
		wake, disk := worst(stalls, w)
		k.WakeMs, k.DiskMs = max(k.WakeMs, ms(wake)), max(k.DiskMs, ms(disk))
		for _, a := range w.Logs {
			l := logs[a.Name]
			if l == nil {
				continue
			}
			k.add(w, l)
			gap, n := longestGap(w, acks[a.Name], a.Stopped)
			if a.Profile == btrlog.SurviveZoneAndNodeCheap {
				k.CheapGapMs = max(k.CheapGapMs, ms(gap))
			} else {
				k.GapMs = max(k.GapMs, ms(gap))
			}
			if w.Kind == control && n == 0 {
				r.violate("%s: no append was acknowledged in the control window before fault %d: "+
					"what is healed must serve", a.Name, i/2+1)
			}
		}
	}
	for _, kind := range order {
		if k := byKind[kind]; k != nil {
			slices.Sort(k.latency)
			k.P50Us, k.P99Us = stats.AtSorted(k.latency, 0.5)/1000, stats.AtSorted(k.latency, 0.99)/1000
			r.Rows = append(r.Rows, k)
		}
	}
}

func (k *row) add(w *window, l *history.Log) {
	first, _ := slices.BinarySearchFunc(l.Ops, w.Start, func(o history.Operation, t int64) int {
		return cmp.Compare(o.Call, t)
	})
	for _, o := range l.Ops[first:] {
		if o.Call >= w.End {
			return
		}
		answered := o.Out == history.OK || o.Out == history.Absent
		switch {
		case o.Op == history.Append:
			k.Appends++
			switch o.Out {
			case history.OK:
				k.latency = append(k.latency, o.Ret-o.Call)
			case history.Failed:
				k.Failed++
			default:
				k.Unknown++
			}
		case o.Op != history.Read && o.Op != history.Tail:
		case answered:
			k.Reads++
		default:
			k.NoReply++
		}
	}
}

// longestGap returns the longest gap between acks that overlaps w, and the number of acks in w. For
// a fault window the whole gap counts. For a control window only the part inside it counts, because
// the rest belongs to the adjacent faults. The last gap ends when the workload stopped.
func longestGap(w *window, acks []int64, stopped int64) (gap time.Duration, n int) {
	from := w.Start
	if w.Kind == control {
		from = 0
	}
	for i, t := range acks {
		if t < w.Start {
			if w.Kind != control {
				from = t
			}
			continue
		}
		if w.Kind == control && t > w.End {
			break
		}
		if i == 0 || from == 0 {
			from = t // ignore the time before the first ack, or before a control window
		}
		gap = max(gap, time.Duration(t-from))
		from = t
		if t > w.End {
			return gap, n
		}
		n++
	}
	end := w.End
	if stopped != 0 {
		end = min(end, stopped)
	}
	if from == 0 {
		return 0, n
	}
	return max(gap, time.Duration(end-from)), n
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// outside computes the share of unknown outcomes that no fault explains.
func (r *result) outside(windows []window, logs []*history.Log) {
	total, unknown := 0, 0
	for _, l := range logs {
		for _, o := range l.Ops {
			if o.Op != history.Append || slices.ContainsFunc(windows, func(w window) bool {
				return w.Kind != control && o.Call >= w.Start && o.Call < w.End
			}) {
				continue
			}
			total++
			if o.Out == history.Unknown {
				unknown++
			}
		}
	}
	if total > 0 {
		r.UnknownOutside = float64(unknown) / float64(total)
	}
}

func (r *result) demands() {
	if r.UnknownOutside > maxUnknownShare {
		r.violate("%.1f %% of the appends outside of fault windows have an unknown outcome; at most %.0f %% may",
			100*r.UnknownOutside, 100*maxUnknownShare)
	}
	var base, kill *row
	for _, k := range r.Rows {
		switch k.Kind {
		case control:
			base = k
		case nodeKill:
			kill = k
		case renewal, caRotation:
			if k.Failed+k.Unknown > 0 {
				r.violate("%s: %d appends failed and %d have an unknown outcome", k.Kind, k.Failed, k.Unknown)
			}
		}
	}
	if base == nil || kill == nil {
		return // the run was too short to include this fault
	}
	if kill.Failed+kill.Unknown > 0 {
		r.violate("node-kill: %d appends failed and %d have an unknown outcome, with two of three nodes left",
			kill.Failed, kill.Unknown)
	}
	if limit := max(float64(killGapFloor.Milliseconds()), 2*base.GapMs); kill.GapMs > limit {
		r.violate("node-kill: a gap of %.1f ms between acknowledgements; at most %.1f ms are allowed, "+
			"the control's longest is %.1f ms", kill.GapMs, limit, base.GapMs)
	}
}

// covers fails a long run that has not exercised everything that its plan was meant to.
func (r *result) covers(p plan) {
	if p.Duration < longRun {
		return
	}
	for _, k := range p.Kinds {
		if !slices.ContainsFunc(r.Rows, func(w *row) bool { return w.Kind == k }) {
			r.violate("the fault %s never happened", k)
		}
	}
	moves := slices.ContainsFunc(p.Kinds, kind.moves)
	if moves && r.ByWriters == 0 {
		r.violate("no writer ever moved its log")
	}
	if moves && r.ByMaintenance == 0 {
		r.violate("maintenance never moved a log")
	}
	if r.Forwarded == 0 {
		r.violate("no message was ever forwarded")
	}
	r.coversAssessment(p)
}

func (r *result) print(w io.Writer) {
	fmt.Fprintf(w, "\n%-19s %7s %8s %7s %6s %8s %8s %11s %11s %9s %9s   %s\n",
		"kind", "windows", "appends", "unknown", "failed", "reads", "no reply",
		"longest gap", "cheap logs", "p50", "p99", "machine: wake-up, forced write")
	for _, k := range r.Rows {
		fmt.Fprintf(w, "%-19s %7d %8d %7d %6d %8d %8d %8.1f ms %8.1f ms %6.2f ms %6.2f ms   %.1f ms, %.1f ms\n",
			k.Kind, k.Windows, k.Appends, k.Unknown, k.Failed, k.Reads,
			k.NoReply, k.GapMs, k.CheapGapMs,
			float64(k.P50Us)/1000, float64(k.P99Us)/1000, k.WakeMs, k.DiskMs)
	}
	fmt.Fprintf(w, "\n%d logs, %d operations, %d of them checked by porcupine, %d histories with a planted lie "+
		"rejected\n", r.Logs, r.Operations, r.Checked, r.Planted)
	fmt.Fprintf(w, "%d appends: %d acknowledged, %d unknown, %d failed\n", r.Appends, r.Acked, r.Unknown, r.Failed)
	fmt.Fprintf(w, "%d records followed, %d read in the end; unknown outside of fault windows: %.2f %%\n",
		r.Followed, r.Scanned, 100*r.UnknownOutside)
	fmt.Fprintf(w, "moves: %d by writers, %d by maintenance; %d forwarded packets; %d handovers between shards\n",
		r.ByWriters, r.ByMaintenance, r.Forwarded, r.Handovers)
	fmt.Fprintf(w, "%d writers ended; %d of %d logs were found at their profile in the end\n",
		r.Ended, r.AtProfile, r.Logs)
	fmt.Fprintf(w, "assessments judged with a log down: %d statuses (%d more could not tell), %d scrapes; "+
		"with a log committing: %d statuses, %d scrapes\n", r.Judged.DownByCommand, r.Judged.CannotTell,
		r.Judged.DownByMetric, r.Judged.UpByCommand, r.Judged.UpByMetric)
	fmt.Fprintf(w, "frames: %d, lost %d, cut %d, duplicated %d, reordered %d, overflow %d\n",
		r.Frames.Sent, r.Frames.Lost, r.Frames.Cut, r.Frames.Duplicated,
		r.Frames.Reordered, r.Frames.Overflow)
	for _, v := range r.Violations {
		fmt.Fprintln(w, violation.Word+":", v)
	}
	mode := ""
	if r.Secure {
		mode = "secure, "
	}
	fmt.Fprintf(w, "torture: %sseed %d, %d faults, %d violations\n", mode, r.Seed, len(r.Faults), len(r.Violations))
}

func (r *result) printJSON(w io.Writer) error {
	if r.Violations == nil {
		r.Violations = []string{}
	}
	out := json.NewEncoder(w)
	out.SetIndent("", "  ")
	return out.Encode(r)
}
