package node

import (
	"net/netip"
	"testing"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Acks of many logs share datagrams, but only up to the size that every path carries.
func TestAcksFitEveryPath(t *testing.T) {
	o := outbox{mtu: 9001, open: map[remote]int{}}
	to := ring.AddrFrom(netip.MustParseAddrPort("192.0.2.1:4460"))
	for log := range protocol.LogID(28) {
		o.ack(remote{to: to}, &protocol.Ack{Log: log + 1, Epoch: 1})
	}
	if size := o.packets[0].w.Len(); o.used != 2 || size > wire.SafeDatagramBytes {
		t.Errorf("28 acks took %d datagrams, the first of %d bytes; want 2 small ones", o.used, size)
	}
}

func TestAcksOfAlternatingPeersShareDatagrams(t *testing.T) {
	o := outbox{mtu: 1500, open: map[remote]int{}}
	first := ring.AddrFrom(netip.MustParseAddrPort("192.0.2.1:4460"))
	for log := range protocol.LogID(9) {
		o.ack(remote{to: first.WithPort(uint16(log % 3))}, &protocol.Ack{Log: log + 1, Epoch: 1})
	}
	if o.used != 3 {
		t.Fatalf("the acks of three peers took %d datagrams", o.used)
	}
	for i := range o.used {
		var r wire.Reader
		acks, err := 0, r.Reset(o.packets[i].w.Finish(), o.cluster)
		for ; err == nil && r.Next(); acks++ {
			if port := o.packets[i].to.to.Port(); uint16(r.Log()-1)%3 != port {
				t.Errorf("the ack of log %v goes to port %d", r.Log(), port)
			}
		}
		if acks != 3 {
			t.Errorf("datagram %d has %d acks, error %v", i, acks, err)
		}
	}
}
