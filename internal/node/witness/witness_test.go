package witness

import "testing"

func TestWhichClaimsShowARollback(t *testing.T) {
	const own, before = 2, 1
	recovered := Position{Loss: 7, Segment: 3, Offset: 4096}
	for what, c := range map[string]struct {
		process uint64
		heard   Position
		want    bool
	}{
		"the same end":         {process: before, heard: recovered},
		"an earlier file":      {process: before, heard: Position{Loss: 7, Segment: 2, Offset: 8192}},
		"a later offset":       {process: before, heard: Position{Loss: 7, Segment: 3, Offset: 8192}, want: true},
		"a later file":         {process: before, heard: Position{Loss: 7, Segment: 4}, want: true},
		"before a known loss":  {process: before, heard: Position{Segment: 4}},
		"this process's write": {process: own, heard: Position{Loss: 7, Segment: 4}},
	} {
		var peer Memory
		peer.Note("n1", 11, Claim{Process: c.process, Shards: []Position{c.heard}})
		peer.Note("n1", 11, Claim{Process: own, Shards: []Position{c.heard}}) // before it has asked
		peer.Note("n3", 33, Claim{Process: before, Shards: []Position{{Loss: 7, Segment: 9}}})

		h := NewPeerClaims(own)
		h.Add("n2", peer.Of(11))
		if _, got := h.Against(0, recovered); got != c.want || h.Awaits("n2") {
			t.Errorf("%s: a rollback is %v, and the peer is awaited: %v", what, got, h.Awaits("n2"))
		}
		if _, got := h.Against(1, recovered); got {
			t.Errorf("%s: a new shard counts as rolled back", what)
		}
	}
}
