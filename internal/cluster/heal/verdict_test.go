package heal

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// peersOf parses nodes such as "a1 a2:11m b1:2h:stopped". The first letter is the zone, and a
// duration is the node's silence.
func peersOf(text string) (peers []Peer) {
	for word := range strings.FieldsSeq(text) {
		name, rest, _ := strings.Cut(word, ":")
		silence, state, _ := strings.Cut(rest, ":")
		p := Peer{NodeRecord: meta.NodeRecord{ID: protocol.NodeID(name), Zone: name[:1], State: meta.Active}}
		p.Silence, _ = time.ParseDuration(silence)
		if state != "renews" {
			p.Unrenewed = p.Silence
		}
		p.Answers, p.Stopped, p.Failed = p.Silence == 0, state == "stopped", state == "failed"
		if state == "draining" || state == "retired" {
			p.State = meta.NodeState(state)
		} else if strings.HasPrefix(state, "host") {
			p.Host = state
		}
		peers = append(peers, p)
	}
	return peers
}

func TestJudge(t *testing.T) {
	var cfg Config
	if err := cfg.Fill(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, nodes, overdue, waiting string }{
		{"not yet", "a1:9m a2 a3 a4", "", ""},
		{"due", "a1:10m a2 a3 a4", "a1", ""},
		{"a planned stop", "a1:23h:stopped a2 a3 a4", "", ""},
		{"a stop that never ended", "a1:25h:stopped a2 a3 a4", "a1", ""},
		{"a dark zone and a node", "a1:11m a2:11m a3:11m b1:11m b2 b3 c1 c2 c3", "a1 a2 a3 b1", ""},
		{"a bad deployment", "a1:11m a2 a3 b1:1m b2 b3 c1:6s c2 c3", "", "3 failures at once (node a1, node b1,"},
		{"one machine", "a1:11m:host1 a2:11m:host1 a3:11m:host1 a4 a5 a6 a7", "a1 a2 a3", ""},
		{"the healer's zone is cut off", "a1 a2 b1:11m b2:11m c1:11m c2:11m", "", "only 2 of 6 nodes answer"},
		{"it reaches only the store", "a1:11m:renews a2 a3 a4", "", ""},
		{"it still counts as silent", "a1:11m:renews a2:11m:renews a3:11m a4 a5 a6 a7", "", "3 failures"},
		{"half", "a1 a2 b1:11m b2:11m", "", "only 2 of 4 nodes answer"},
		{"old failures", "a1:9h:failed a2:1m:draining a3:9h:retired a4:1h:stopped a5:11m a6 a7 a8", "a5", ""},
	} {
		v := cfg.judge(peersOf(c.nodes))
		var overdue []string
		for _, p := range v.overdue {
			overdue = append(overdue, string(p.ID))
		}
		if got := strings.Join(overdue, " "); got != c.overdue || !strings.HasPrefix(v.waiting, c.waiting) ||
			(v.waiting == "") != (c.waiting == "") {
			t.Errorf("%s: overdue %q, waiting %q; want %q, %q", c.name, got, v.waiting, c.overdue, c.waiting)
		}
	}
	if v := cfg.judge(peersOf("a1:0s:failed a2 a3")); len(v.returned) != 1 {
		t.Error("a failed node that answers is not taken back")
	}
	cfg.ReplaceAfter = -1
	if v := cfg.judge(peersOf("a1:99h a2:99h:stopped a3 a4 a5")); len(v.overdue) != 0 {
		t.Error("a node is replaced although healing is off")
	}
}
