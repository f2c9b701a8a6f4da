package read

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Tail indexes the replies by the members of its view, so the two must agree.
func TestAnEarlyInquiryOfFormerNodesIsDropped(t *testing.T) {
	r := new(Reader)
	five := protocol.Ensemble{{Node: "a"}, {Node: "b"}, {Node: "c"}, {Node: "d"}, {Node: "e"}}
	early := r.inquire(t.Context(), five[:3], protocol.Read{}, time.Second)
	if r.inquireUnlessAsked(t.Context(), five[:3], early, time.Second) != early {
		t.Error("the same nodes are asked twice")
	}
	q := r.inquireUnlessAsked(t.Context(), five, early, time.Second)
	if len(missing(five, q.replies)) != len(five) || early.ctx.Err() == nil {
		t.Error("the inquiry of the former nodes goes on")
	}
}
