package mirror

import (
	"cmp"
	"errors"
	"strings"
	"time"
	"unicode"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file has the state of one busy log, and one function for each thing that changes it. It
// sends no request, takes no lock and reads no clock.

// stage says whether a log has its worker.
type stage int

const (
	queued stage = iota
	started
)

// demand says whether a log needs a round that has not begun yet.
type demand int

const (
	noDemand demand = iota
	// scanDemand lets the round wait its turn, because only a scan has asked for it.
	scanDemand
	urgentDemand
)

// lag says whether a copy may lack records.
type lag int

const (
	caughtUp lag = iota
	behind
	// behindAfterOpen also means that a writer has opened the original, which may have been
	// promoted.
	behindAfterOpen
)

// progress is the state of a log that is not at rest.
type progress struct {
	stage  stage
	demand demand

	lag lag
	// covered is a time before which the original has committed nothing that the copy lacks, or
	// zero. It counts only while the log is behind.
	covered time.Time
	// lacking counts the records that the copy lacked when the original's tail was last read.
	lacking uint64

	round     round
	completed completedRound
	upkeep    upkeepResult

	// halted is the state in which the last verdict has let no record flow, or "". It outlasts an
	// outage, in which the mirror cannot look.
	halted pairs.Cause
	// dependent means that the log's records need other logs.
	dependent bool
}

// round describes the last round that has begun.
type round struct {
	number int
	began  time.Time
	err    error // of the last round that has ended
	// copyChanged means that the copy's record has changed since.
	copyChanged bool
}

// completedRound describes the last round that has completed a copy.
type completedRound struct {
	number int
	began  time.Time
	copy   protocol.LogID
	end    protocol.LSN
}

// upkeepResult describes the last pass of the upkeep.
type upkeepResult struct {
	err       error
	succeeded time.Time     // when the last pass without an error began
	broken    meta.Breakage // why the copy is still broken, which only an upkeep mends
	// outdated means that the log was used, or that its record has changed, since.
	outdated bool
}

func (p *progress) workerStarted() {
	if p.stage == started {
		panic("mirror: a second goroutine would write to the same copy")
	}
	p.stage = started
}

// fellBehind notes that the original may have records from after the given time.
func (p *progress) fellBehind(covered time.Time) {
	p.covered = covered
	p.lag = max(p.lag, behind)
	p.demand = urgentDemand
}

// nodeReportedUse follows a node's word that the log was written or opened.
func (p *progress) nodeReportedUse(covered time.Time) {
	p.fellBehind(covered)
	p.upkeep.outdated = true
}

func (p *progress) nodeReportedOpen() { p.lag = behindAfterOpen }

// scanFoundChange asks for a round. It never puts back one that is urgent already.
func (p *progress) scanFoundChange(covered time.Time) {
	wasUrgent := p.demand == urgentDemand
	p.fellBehind(covered)
	if p.stage == queued {
		return
	}
	p.upkeep.outdated = true
	if !wasUrgent {
		p.demand = scanDemand
	}
}

func (p *progress) scanFoundChangedCopy() { p.round.copyChanged = true }

// roundWanted asks for a round, although the copy is not known to lack anything.
func (p *progress) roundWanted() { p.demand = cmp.Or(p.demand, urgentDemand) }

// neededAfter asks for a round that begins after the given time, because another log waits for
// that. It returns false if the log has such a round, or has a problem.
func (p *progress) neededAfter(at time.Time) bool {
	if !p.round.began.Before(at) || p.round.err != nil {
		return false
	}
	p.demand = urgentDemand
	return true
}

// roundBegan reports whether the copy's record has changed since the last round began. It must
// precede the read of the tail, so that a demand which comes during the round gets its own.
func (p *progress) roundBegan(at time.Time) (copyChanged bool) {
	copyChanged = p.round.copyChanged
	p.demand = noDemand
	p.round = round{number: p.round.number + 1, began: at, err: p.round.err}
	return copyChanged
}

// pairOpened ends the last verdict at once, because the round may take long or wait for another
// log. Only a later step of the round can tell whether objects are still shared.
func (p *progress) pairOpened() {
	if p.halted != pairs.SharedHere && p.halted != pairs.SharedThere {
		p.halted = ""
	}
}

func (p *progress) tailRead(lacking uint64)       { p.lacking = lacking }
func (p *progress) foundDependent()               { p.dependent = true }
func (p *progress) foundBroken(why meta.Breakage) { p.upkeep.broken = why }

func (p *progress) roundFailed(err error) {
	p.round.err = err
	if isStuck(err) {
		p.halted = causeOf(err)
	}
}

// roundSucceeded leaves the log behind if it needs another round.
func (p *progress) roundSucceeded() {
	p.round.err = nil
	p.halted = ""
	p.covered = p.round.began
	p.lacking = 0
	if p.demand == noDemand {
		p.lag = caughtUp
	} else {
		p.lag = max(p.lag, behind)
	}
}

// roundCompletedCopy is roundSucceeded for a log whose records flow.
func (p *progress) roundCompletedCopy(id protocol.LogID, end protocol.LSN) {
	p.roundSucceeded()
	p.completed = completedRound{number: p.round.number, began: p.round.began, copy: id, end: end}
}

// upkeepPassed reports whether the log was used since the last pass.
func (p *progress) upkeepPassed(began time.Time, broken meta.Breakage, err error) (used bool) {
	used = p.upkeep.outdated
	p.upkeep.outdated = false
	switch {
	case err == nil:
		p.upkeep = upkeepResult{succeeded: began, broken: broken}
	case errors.Is(err, btrlog.ErrFenced): // a command is at work
		p.upkeep.err = nil
	default:
		p.upkeep.err = err
	}
	return used
}

func (p *progress) upkeepStopped() {
	p.upkeep.err = nil
	p.upkeep.broken = ""
}

// mayLackBefore reports whether the copy may lack a record that was committed before a time.
func (p *progress) mayLackBefore(at time.Time) bool { return p.lag != caughtUp && p.covered.Before(at) }

// cause returns why the log is not protected, or "" if the mirror knows of nothing that would last.
func (p *progress) cause() pairs.Cause {
	return cmp.Or(p.halted, causeOf(p.upkeep.err), pairs.OfBreakage(p.upkeep.broken))
}

// problem returns what is wrong with a log of the given kind as one line, or "".
func (p *progress) problem(kind string) string {
	text := ""
	switch {
	case p.round.err != nil && !errors.Is(p.round.err, btrlog.ErrFenced):
		text = p.round.err.Error()
	case isStuck(p.upkeep.err):
		text = p.upkeep.err.Error()
	case p.upkeep.broken != "":
		text = pairs.OfBreakage(p.upkeep.broken).Advice(pairs.Places{Kind: kind})
	case p.upkeep.err != nil:
		text = "its objects, trims or deletions are not copied: " + p.upkeep.err.Error()
	}
	return oneLine(text)
}

// oneLine makes a text fit into a report.
func oneLine(text string) string {
	text = strings.Join(strings.FieldsFunc(text, unicode.IsControl), " ")
	return strings.ToValidUTF8(text[:min(len(text), maxProblemBytes)], "")
}
