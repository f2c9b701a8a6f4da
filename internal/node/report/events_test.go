package report

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
)

// eventReporter returns a reporter that has no node, and can only record events.
func eventReporter(t *testing.T) *Reporter {
	rep := new(Reporter)
	rep.Init(Config{ID: "a", Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}, nil)
	return rep
}

func eventsOf(n *Reporter, kind events.Kind) []events.Event {
	return slices.DeleteFunc(n.recorder.journal.After(0), func(e events.Event) bool { return e.Kind != kind })
}

func TestAStormOfTakeoversIsOneEvent(t *testing.T) {
	n := eventReporter(t)
	var s noticer
	for second := range int64(11) {
		n.recorder.takeovers.list, n.recorder.takeovers.count = make([]takeover, namedTakeovers), 1000
		n.noticeTakeovers(&s, time.Unix(second, 0))
	}
	if got := eventsOf(n, events.Takeover); len(got) != 2 || got[0].Count != 1000 || got[1].Count != 10_000 {
		t.Errorf("the events are %+v", got)
	}
}

func TestMovesDoNotHideATakeover(t *testing.T) {
	n := eventReporter(t)
	l := &n.recorder.takeovers
	l.list, l.count, l.moves = []takeover{{name: "real"}}, 1, 1000
	n.noticeTakeovers(new(noticer), time.Now())
	taken, moved := eventsOf(n, events.Takeover), eventsOf(n, events.Move)
	if len(taken) != 1 || taken[0].Log != "real" || len(moved) != 1 || moved[0].Count != 1000 {
		t.Errorf("the events are %+v and %+v", taken, moved)
	}
}

func TestNoticesAreLimitedPerKind(t *testing.T) {
	l, now := notices{kinds: map[events.Kind]noticeCount{}}, time.Now()
	for i := range noticesPerMinute + 3 {
		if ok, _ := l.admit(events.Takeover, now); ok != (i < noticesPerMinute) {
			t.Errorf("notice %d: %v", i, ok)
		}
	}
	if ok, _ := l.admit(events.Drain, now); !ok {
		t.Error("the takeovers hide a drain")
	}
	if ok, leftOut := l.admit(events.Takeover, now.Add(time.Minute)); !ok || leftOut != 3 {
		t.Errorf("after a minute: %v, %d left out", ok, leftOut)
	}
}
