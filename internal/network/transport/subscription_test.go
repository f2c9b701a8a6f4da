package transport

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestSlowFollowerKeepsTheNewestPushes(t *testing.T) {
	const size, last = 10_000, 1000
	s := &Subscription{source: new(Source), stream: new(stream), ready: make(chan struct{}, 1)}
	for x := protocol.LSN(1); x <= last; x++ {
		s.add(1, &protocol.ReadReply{Req: protocol.PushReq, Through: x,
			Records: []protocol.Record{{LSN: x, Data: make([]byte, size)}}})
	}
	pushes, accepted := s.Take(nil)
	if !accepted || len(pushes)*size > maxQueuedBytes || pushes[len(pushes)-1].Through != last {
		t.Errorf("%d pushes are kept; accepted: %v", len(pushes), accepted)
	}
}
