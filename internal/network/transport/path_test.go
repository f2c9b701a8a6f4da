package transport

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

func TestOnlyANarrowPathIsBlamedForLargeDatagrams(t *testing.T) {
	for _, c := range []struct {
		name          string
		tcp, datagram bool // which copies are answered in the end
		blamed        bool
	}{
		{name: "dead node"},
		{name: "slow node", tcp: true, datagram: true},
		{name: "narrow path", tcp: true, blamed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var log strings.Builder
			r := newRig(t)
			r.cfg.Log = sparselog.New(slog.New(slog.NewTextHandler(&log, nil)))
			s := r.streaming(1)
			s.Node.location.Store(&location{addr: r.addr(0), limit: wire.MaxDatagramBytes})
			for lsn := protocol.LSN(1); lsn <= 20; lsn++ {
				var out Outbox
				after := protocol.Time(lsn) * protocol.Time(2e9)
				m := s.record(&out, lsn, 2*wire.SafeDatagramBytes)
				m.run.Again = lsn <= 4
				s.OnReply(wire.Header{Incarnation: s.Incarnation, ReplyTo: r.addr(0).Port()}) // keeps the lane
				s.SendAppend(testNow+after, &out, m)
				for _, p := range out.buffers.packets {
					if p.to.IsStream() && c.tcp || !p.to.IsStream() && c.datagram {
						s.answerFrom(p.to, after+500*protocol.Millisecond, lsn, protocol.StatusOK)
					}
				}
			}
			if s.Node.DatagramLimit() != wire.SafeDatagramBytes {
				t.Error("large datagrams are still used")
			}
			if strings.Contains(log.String(), "large datagrams") != c.blamed {
				t.Errorf("the log says %q", log.String())
			}
		})
	}
}
