package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

const (
	// maxBehind is how many logs a report names.
	maxBehind = 1000
	// maxProblemBytes limits the text of a log's problem in a report.
	maxProblemBytes = 600
	// noticeableLag is the lag from which a report names a log.
	noticeableLag = 2 * time.Second
	// maxEnds is how many busy logs have their end in a report. The others have only their notes.
	maxEnds = 50_000
	// verifyPatience is how long a report waits for the clusters' ids.
	verifyPatience = time.Second
	// unreadyAfter is the time without a stored report from which a mirror is not ready.
	unreadyAfter = 4 * meta.MirrorReportEvery
)

// recall reads the previous leader's report, so that a restart forgets neither the lag nor how long
// the delays have run.
func (l *leader) recall(ctx context.Context) error {
	previous, err := l.link.to.loadReport(ctx, l.id)
	if own.IsOutage(err) {
		return err
	}
	if err != nil { // the lag is then unknown until each log was checked
		return nil
	}
	l.delay.origin = l.started.Add(-time.Duration(max(previous.RanMS, 0)) * time.Millisecond)
	if previous.Source != l.link.from.id || !pairs.IsFor(&previous, l.link.to.id) {
		return nil
	}
	l.table.earlier = &previous
	l.unrevoked.Store(&previous.Unrevoked)
	l.started = earlier(l.started, previous.Covered)
	if slices.Equal(previous.Given(), l.cfg.Logs) { // a restart must not end a finding
		l.widening.resume(l.reach().with(previous.Taken))
		l.unmatched.Store(&previous.Unmatched)
	}
	return nil
}

// recalled returns the time that a report gives for a log, or zero. The report may be nil.
func recalled(r *meta.MirrorReport, name string) time.Time {
	if r == nil || !choice(r.Logs).has(name) {
		return time.Time{}
	}
	return pairs.ClaimIn(r, name).Covered
}

// keepReporting returns nil when ctx ends, or else ErrOtherCluster. What was claimed up to the
// given time needs no new check of the ids.
func (l *leader) keepReporting(ctx context.Context, verifiedAt time.Time) error {
	ids := verifier{link: l.link, tasks: &l.tasks, verifiedAt: verifiedAt}
	// The first reports come sooner, because an operator looks right after the start.
	longest := min(meta.MirrorReportEvery, l.cfg.ScanEvery)
	for pause := longest / 16; retry.Sleep(ctx, pause) == nil; pause = min(2*pause, longest) {
		// The ids are checked after the report is made. An earlier check would not show that its
		// claims are about the same clusters.
		r := l.report()
		if err := ids.verify(ctx, r.Written); err != nil {
			return err
		}
		limitClaims(&r, ids.verifiedAt)

		if err := l.link.to.storeReport(ctx, l.id, &r); err != nil {
			l.warn(ctx, "report", "cannot store the mirror's report", err)
			continue
		}
		now := time.Now()
		l.reportedAt.Store(&now)
	}
	return nil
}

// verifier checks that both clusters are still the ones with which the mirror began. The nodes of a
// new cluster at the old addresses would report that no log is used, which looks like no lag.
type verifier struct {
	link  *link
	tasks *sync.WaitGroup
	// verifiedAt is a time after which both have shown their ids.
	verifiedAt time.Time

	began  time.Time
	result chan error // nil unless a check is under way
}

// verify begins a check unless one is under way, and waits briefly for it. A silent source must not
// hold up the reports.
func (v *verifier) verify(ctx context.Context, now time.Time) error {
	if v.result == nil {
		result := make(chan error, 1)
		v.result = result
		v.began = now
		v.tasks.Go(func() { result <- errors.Join(v.link.to.verifyID(ctx), v.link.from.verifyID(ctx)) })
	}
	select {
	case err := <-v.result:
		v.result = nil
		if err == nil {
			v.verifiedAt = v.began
		}
		if errors.Is(err, ErrOtherCluster) {
			return err
		}
	case <-time.After(verifyPatience):
	}
	return nil
}

// limitClaims lets a report say nothing about the time after the given one.
func limitClaims(r *meta.MirrorReport, to time.Time) {
	r.Covered = earlier(r.Covered, to)
	r.Others = earlier(r.Others, to)
	for i := range r.Behind {
		r.Behind[i].Covered = earlier(r.Behind[i].Covered, to)
	}
}

func (l *leader) report() meta.MirrorReport {
	host, _ := os.Hostname() // it is only shown
	claimed := l.widening.claimed.Load()
	r := meta.MirrorReport{
		Name:   l.cfg.Name,
		Holder: fmt.Sprintf("%s, process %d", host, os.Getpid()),
		Source: l.link.from.id,
		Home:   l.link.from.home,
		Target: l.link.to.id,
		RanMS:  l.delay.stamp(time.Now()),
		Logs:   claimed.all(),
		Taken:  claimed.taken,

		TakesParts: true,

		Unmatched: *l.unmatched.Load(),
		Unrevoked: *l.unrevoked.Load(),
	}
	l.table.locked(func(t *table) {
		r.Written = time.Now()
		r.Copies = t.followed
		r.Others = t.coverage.all()
		if t.scanned {
			t.addLogs(&r)
		} else {
			t.addEarlier(&r)
		}
	})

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
		r.Behind = slices.Clone(before.Behind) // limitClaims edits it, outside the lock
		r.Others = before.Others
		r.Ends = before.Ends
		r.Records = before.Records
	}
}

func (t *table) addLogs(r *meta.MirrorReport) {
	r.Ends = map[string]protocol.LSN{}
	for e, b := range t.busy {
		p := &b.progress
		if !e.followed && (e.summary.id != 0 || !e.readAt.IsZero()) {
			if p.lag == behindAfterOpen { // it may have been promoted
				r.Others = earlier(r.Others, t.covered(e))
			}
			continue
		}
		cause := p.cause()
		if cause.State() == pairs.Split {
			r.Split++
		} else if cause != "" && cause.Broken() {
			r.Broken++
		}
		if p.completed.end != 0 && len(r.Ends) < maxEnds {
			r.Ends[p.completed.copy.String()] = p.completed.end
		}
		r.Records += p.lacking

		log := meta.MirroredLog{
			Name:    e.name,
			Covered: t.covered(e),
			Problem: p.problem(e.summary.kind),
			Cause:   string(cause),
			Records: p.lacking,
		}
		if e.summary.id != 0 {
			log.ID = e.summary.id.String()
		}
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
