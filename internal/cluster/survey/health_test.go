package survey

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestHealthAsksWhetherALogCanCommit(t *testing.T) {
	const down = "critical: The only log, log, accepts no appends."
	// two changes the answers of two of the log's three nodes.
	two := func(change func(*Answer, *Copy)) func(*Survey) {
		return func(s *Survey) {
			for _, name := range []protocol.NodeID{"a", "b"} {
				c := s.Answers[name].Logs[s.Logs[0].id]
				change(s.Answers[name], &c)
				s.Answers[name].Logs[s.Logs[0].id] = c
			}
		}
	}
	fenced := func(d time.Duration, moving bool) func(*Survey) {
		return func(s *Survey) {
			two(func(_ *Answer, c *Copy) {
				c.Promised = 2
				c.FencedFor = d
			})(s)
			s.Logs[0].moving = moving
		}
	}
	for _, c := range []struct {
		name   string
		change func(*Survey)
		want   string
	}{
		{"well", func(*Survey) {}, "ok: Nothing is at risk."},
		{"dark", func(s *Survey) { clear(s.Answers) }, down},
		{"full", two(func(_ *Answer, c *Copy) { c.Full = true }), down},
		{"unsure", two(func(_ *Answer, c *Copy) { c.Unsure = true }), down},
		{"expired", two(func(a *Answer, _ *Copy) { a.Unfit = Expired }), down},
		{"revoked without knowing it", func(s *Survey) {
			s.Answers["c"].Refuses = map[protocol.NodeID]string{"a": Revoked, "b": Revoked}
		}, down},
		{"a peer's wrong clock", func(s *Survey) {
			s.Answers["c"].Refuses = map[protocol.NodeID]string{"a": Expired, "b": Expired}
		}, "ok: "},
		{"moving", fenced(OpenGrace-1, true), "ok: "},
		{"stuck move", fenced(OpenGrace, true), down},
		{"abandoned open", fenced(OpenGrace, false), "warning: The only log, log, has no writer"},
		{"open without the store", func(s *Survey) {
			fenced(OpenGrace, false)(s)
			s.Answers["c"].Store = health.Store{Fault: health.StoreReadOnly}
		}, down},
		{"two of its three zones on one host, without a profile", func(s *Survey) {
			for i, name := range []protocol.NodeID{"a", "b", "c"} {
				s.byID[name].Zone = string(name)
				s.byID[name].Host = fmt.Sprint("h", i/2)
			}
		}, "notice: The only log, log, would stop with a zone."},
		{"expiring", two(func(a *Answer, _ *Copy) { a.Warnings = []string{"soon"} }),
			"warning: Nodes a, b have credentials that need attention. On a: soon."},
		{"one node without the store", func(s *Survey) {
			s.Answers["c"].Store = health.Store{Fault: health.StoreDown, Why: "why"}
		}, "warning: Node c cannot reach the object store. Restore access to it"},
		{"one node with a slow store", func(s *Survey) { s.Answers["c"].Store.SlowMS = 2000 },
			"warning: The object store is slow for node c: a read takes 2s."},
		{"a slow store", func(s *Survey) {
			for _, a := range s.Answers {
				a.Store.SlowMS = 2000
			}
		}, "notice: The object store is slow: a read takes 2s."},
	} {
		s := surveyOf(t, placement.Goal{N: 3, Qw: 2}, []int{9, 9, 9})
		c.change(s)
		s.noteRefusals()
		s.assess(s.Logs[0])
		if a := s.Health(); !strings.HasPrefix(fmt.Sprintf("%s: %s", a.Severity, a.Headline()), c.want) {
			t.Errorf("%s: %+v, want %q", c.name, a.Findings, c.want)
		}
	}
}

// Without the store, the newest epoch names a log's members.
func TestFromNodesIgnoresAFormerMember(t *testing.T) {
	nodes := []meta.NodeRecord{{ID: "a", Incarnation: 1}, {ID: "b", Incarnation: 2}, {ID: "c", Incarnation: 3}}
	ask := func(context.Context, []meta.NodeRecord) (Answers, error) {
		return Answers{
			"a": {Logs: map[protocol.LogID]Copy{7: {Name: "moved", Activated: 1, Qw: 2, Peers: []protocol.Incarnation{1,
				2}}}},
			"c": {Logs: map[protocol.LogID]Copy{7: {Name: "moved", Activated: 2, Qw: 1,
				Peers: []protocol.Incarnation{3}},
				8: {Name: "on an older node", Activated: 1}}},
		}, nil
	}
	s, err := FromNodes(t.Context(), Config{Ask: ask}, nodes, health.Store{Fault: health.StoreDown})
	if err != nil {
		t.Fatal(err)
	}
	if a := s.Health(); a.Protection.Logs != 1 || a.Count(health.LogDown) != 0 || a.Count(health.LogUnknown) != 1 ||
		a.Findings[0].Kind != health.StoreFailing {
		t.Errorf("%+v", a)
	}
}

func TestASurveyWithMemoryReadsOnlyWhatHasChanged(t *testing.T) {
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := meta.New(memory.New(memory.Options{}), meta.Config{Root: "c", Now: time.Now, Random: rand.Uint64,
		Sleep: func(context.Context, time.Duration) error { return nil }})
	must(nil, err)
	must(c.Cluster(ctx))
	for i := range 1100 { // more than a page of a listing
		must(c.Create(ctx, fmt.Sprint("log", i), meta.DefaultOptions()))
	}
	cfg := Config{Catalog: c, Memory: new(Memory), Timeout: time.Minute,
		Ask: func(context.Context, []meta.NodeRecord) (Answers, error) { return nil, nil }}
	expect := func(logs int, reads int64) {
		t.Helper()
		before := c.Requests().Reads
		s, err := Take(ctx, cfg)
		must(nil, err)
		if s.Unopened != logs || c.Requests().Reads-before != reads {
			t.Errorf("%d logs in %d reads, want %d in %d", s.Unopened, c.Requests().Reads-before, logs, reads)
		}
	}
	expect(1100, 1100+1) // it also looks for a stored index
	expect(1100, 0)
	must(nil, c.Delete(ctx, "log5", meta.Owner{}))
	expect(1099, 1)
	expect(1099, 0)
}
