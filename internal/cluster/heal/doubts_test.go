package heal

import (
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An open that cannot finish would fence a writer that still commits.
func TestOnlyAnOpenThatCanFinishEndsADoubt(t *testing.T) {
	const log protocol.LogID = 7
	members := []protocol.Incarnation{1, 2, 3}
	knows := Usage{Name: "orders", Activated: 4, Members: members, Qw: 2}
	doubts := knows
	doubts.InDoubt = true
	unsure := doubts
	unsure.Unsure = true
	for _, c := range []struct {
		name       string
		reports    []Usage // of the members, in order; the others are silent
		registered []protocol.Incarnation
		want       bool
	}{
		{"one doubts", []Usage{doubts, knows, knows}, members, true},
		{"none doubts", []Usage{knows, knows, knows}, members, false},
		{"two doubt", []Usage{doubts, doubts, knows}, members, false},
		{"one doubts and one is silent", []Usage{doubts, knows}, members, false},
		{"one doubts and one has never heard of the log", []Usage{doubts, knows, {}}, members, true},
		{"one has yet to read the metadata", []Usage{unsure, knows, knows}, members, false},
		{"one has a new directory", []Usage{doubts, knows, knows}, []protocol.Incarnation{1, 2, 9}, false},
	} {
		var peers []Peer
		for _, inc := range c.registered {
			peers = append(peers, Peer{NodeRecord: meta.NodeRecord{Incarnation: inc}, Answers: true})
		}
		reports := map[protocol.Incarnation]map[protocol.LogID]Usage{}
		for i, u := range c.reports {
			reports[members[i]] = map[protocol.LogID]Usage{}
			if u.Name != "" {
				reports[members[i]][log] = u
			}
		}
		if got := findDoubts(peers, reports)[log] != nil; got != c.want {
			t.Errorf("%s: the healer would open the log: %v, want %v", c.name, got, c.want)
		}
	}
}
