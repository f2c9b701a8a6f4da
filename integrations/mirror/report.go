package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
	"github.com/btrlog/btrlog/retry"
)

const (
	// maxBehind is how many logs a report names.
	maxBehind = 1000
	// maxProblemBytes limits the text of a log's problem in a report.
	maxProblemBytes = 600
	// noticeableLag is the lag from which a report names a log.
	noticeableLag = 2 * time.Second
)

// recall reads the previous leader's report, so that a restart does not forget the lag.
func (l *leader) recall(ctx context.Context, id btrlog.LogID) {
	previous, err := limited(ctx, func(ctx context.Context) (meta.MirrorReport, error) {
		return l.to.catalog.LoadMirrorReport(ctx, protocol.LogID(id))
	})
	if err != nil || previous.Source != l.from.id { // the lag is then unknown until each log was checked
		return
	}
	l.table.earlier = &previous
	l.started = earlier(l.started, previous.Covered)
	if !slices.Equal(previous.Logs, l.cfg.Logs) {
		l.log.Warn("the previous mirror of this name chose other logs; to run both, give one another name",
			"previous", previous.Logs, "now", l.cfg.Logs)
	}
}

// recalled returns the time that a report gives for a log, or zero. The report may be nil.
func recalled(r *meta.MirrorReport, name string) time.Time {
	if r == nil || !choice(r.Logs).has(name) {
		return time.Time{}
	}
	if log, found := find(r, name); found {
		return log.Covered
	}
	return r.Others
}

func find(r *meta.MirrorReport, name string) (meta.MirroredLog, bool) {
	i := slices.IndexFunc(r.Behind, func(log meta.MirroredLog) bool { return log.Name == name })
	if i < 0 {
		return meta.MirroredLog{}, false
	}
	return r.Behind[i], true
}

func (l *leader) keepReporting(ctx context.Context, id btrlog.LogID) {
	// The first reports come sooner, because an operator looks right after the start.
	longest := min(meta.MirrorReportEvery, l.cfg.ScanEvery)
	for pause := longest / 16; retry.Sleep(ctx, pause) == nil; pause = min(2*pause, longest) {
		_, err := limited(ctx, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, l.to.catalog.StoreMirrorReport(ctx, protocol.LogID(id), l.report())
		})
		if err != nil {
			l.warn(ctx, "report", "cannot store the mirror's report", err)
		}
	}
}

func (l *leader) report() meta.MirrorReport {
	host, _ := os.Hostname() // it is only shown
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.table
	r := meta.MirrorReport{
		Name:    l.cfg.Name,
		Holder:  fmt.Sprintf("%s, process %d", host, os.Getpid()),
		Source:  l.from.id,
		Home:    l.from.home,
		Logs:    l.cfg.Logs,
		Written: time.Now(),
		Copies:  t.followed,
		Others:  t.coverage.all(),
	}
	if t.scanned {
		t.addLogs(&r)
	} else {
		t.addEarlier(&r)
	}
	r.Covered = cmp.Or(r.Others, l.started)
	for _, log := range r.Behind {
		r.Covered = earlier(r.Covered, cmp.Or(log.Covered, l.started))
	}
	return r
}

// addEarlier repeats the previous report, which is all that is known before the first scan.
func (t *table) addEarlier(r *meta.MirrorReport) {
	r.Others = time.Time{}
	if before := t.earlier; before != nil && slices.Equal(before.Logs, r.Logs) {
		r.Copies = before.Copies
		r.Broken = before.Broken
		r.Split = before.Split
		r.Behind = before.Behind
		r.Others = before.Others
	}
}

func (t *table) addLogs(r *meta.MirrorReport) {
	for e, w := range t.busy {
		if !e.followed && (e.id != 0 || !e.readAt.IsZero()) {
			continue
		}
		if w.split {
			r.Split++
		} else if w.isBroken() {
			r.Broken++
		}
		log := meta.MirroredLog{Name: e.name, Covered: t.covered(e), Problem: w.describe()}
		if log.Problem != "" || r.Written.Sub(log.Covered) > noticeableLag && log.Covered.Before(r.Others) {
			r.Behind = append(r.Behind, log)
		} else {
			r.Others = earlier(r.Others, log.Covered)
		}
	}
	slices.SortFunc(r.Behind, func(a, b meta.MirroredLog) int {
		if (a.Problem == "") != (b.Problem == "") {
			return cmp.Compare(b.Problem, a.Problem) // problems first
		}
		return cmp.Or(a.Covered.Compare(b.Covered), cmp.Compare(a.Name, b.Name))
	})
	for _, log := range r.Behind[min(len(r.Behind), maxBehind):] {
		r.Others = earlier(r.Others, log.Covered)
	}
	r.Behind = r.Behind[:min(len(r.Behind), maxBehind)]
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// isBroken leaves out a new copy, and a command that is under way. Their lag shows them.
func (w *work) isBroken() bool {
	stuck := isStuck(w.problem) && !errors.Is(w.problem, errUnfinished)
	return stuck || w.broken != "" && w.broken != meta.Seeding
}

// describe returns the log's problem as one line, or "".
func (w *work) describe() string {
	text := explain(w.broken)
	if w.trouble != nil && text == "" {
		text = "its objects, trims or deletions are not copied: " + w.trouble.Error()
	}
	if w.problem != nil && !errors.Is(w.problem, btrlog.ErrFenced) {
		text = w.problem.Error()
	}
	text = strings.Join(strings.FieldsFunc(text, unicode.IsControl), " ")
	return strings.ToValidUTF8(text[:min(len(text), maxProblemBytes)], "")
}

// counters are updated by all goroutines, without a lock.
type counters struct{ records, recordBytes, objectBytes atomic.Int64 }

func desc(kind metrics.Kind, name, unit, help string, labels ...string) *metrics.Desc {
	labels = append([]string{"mirror"}, labels...)
	return &metrics.Desc{Name: "btrlog_mirror_" + name, Kind: kind, Unit: unit, Help: help, Labels: labels}
}

var (
	mActive  = desc(metrics.Gauge, "active", "1", "1 if this process copies, and 0 if it stands by.")
	mLag     = desc(metrics.Gauge, "lag_seconds", "seconds", "How far the oldest copy is behind; only while active.")
	mRecords = desc(metrics.Counter, "records_total", "records", "Records that this process has copied.")
	mBytes   = desc(metrics.Counter, "bytes_total", "bytes", "Bytes that this process has copied.", "of")
)

// MetricDescs describes the metrics of [Mirror.AddMetrics].
func MetricDescs() []*metrics.Desc { return []*metrics.Desc{mActive, mLag, mRecords, mBytes} }

// Lag returns how far the oldest copy is behind. It returns false while the mirror stands by.
func (m *Mirror) Lag() (time.Duration, bool) {
	l := m.active.Load()
	if l == nil {
		return 0, false
	}
	r := l.report()
	return r.Lag(r.Written), true
}

// AddMetrics adds the mirror's metrics to a list, which several mirrors may share.
func (m *Mirror) AddMetrics(list *metrics.List) {
	name, counters := m.cfg.Name, m.link.counters
	if lag, active := m.Lag(); active {
		list.Add(mActive, 1, name)
		list.Add(mLag, lag.Seconds(), name)
	} else {
		list.Add(mActive, 0, name)
	}
	list.Add(mRecords, float64(counters.records.Load()), name)
	list.Add(mBytes, float64(counters.recordBytes.Load()), name, "records")
	list.Add(mBytes, float64(counters.objectBytes.Load()), name, "objects")
}
