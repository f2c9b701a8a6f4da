package transport

import (
	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/internal/protocol"
)

// replaceIfDead closes a stream that has long stayed silent while its node answers by other paths.
// Each append would otherwise wait there before it goes by HTTP. The next one dials again.
//
// A stream that is still sending may only be slow. The socket itself ends it if it stands still.
func (t *Transport) replaceIfDead(now protocol.Time, s *stream) {
	if !s.bypassed() || now < protocol.Time(s.passedAt.Load())+protocol.Time(lifesign.Patience) {
		return
	}
	c := s.open.Load()
	if c == nil || s.dialing.Load() || t.socket.Sending(c.addr) {
		return
	}
	t.socket.Detach(c.addr)
	s.heardAt.Store(int64(now)) // the next connection is not to blame
}
