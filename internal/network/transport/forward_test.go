package transport

import (
	"testing"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// forwarded returns a forwarder and its peer, after forwarding records of the given size.
func forwarded(t *testing.T, records protocol.LSN, bytes int) (forwarder, peer streaming) {
	r := newRig(t)
	forwarder, peer = r.streaming(1), r.streaming(2)
	for _, s := range []streaming{forwarder, peer} {
		s.Node.location.Store(&location{addr: r.addr(0), limit: 9000, crosses: true, incarnation: s.Incarnation})
	}
	for lsn := protocol.LSN(1); lsn <= records; lsn++ {
		var out Outbox
		if forwarder.Forward(testNow, &out, forwarder.record(&out, lsn, bytes), []*Peer{peer.Peer}, 1) != 1 {
			t.Fatalf("LSN %d was not forwarded", lsn)
		}
	}
	return forwarder, peer
}

func TestAForwardedAppendInTransitGetsNoSecondCopy(t *testing.T) {
	const size = 200_000
	_, peer := forwarded(t, 4, size)
	peer.expect(streamPatience, 1, size, notSent)
	peer.answerFrom(peer.addr(0), streamPatience, 2, protocol.StatusOK)
	peer.expect(streamPatience, 1, size, viaBulk) // it was overtaken
	peer.expect(2*streamPatience, 3, size, notSent)
}

func TestAPeerDoesNotWaitForAFaultyForwarder(t *testing.T) {
	const size = 200_000
	forwarder, peer := forwarded(t, 3, size)
	forwarder.answer(streamPatience, 1, protocol.StatusOK) // it acknowledges, but passes nothing on
	peer.expect(2*streamPatience, 2, size, viaBulk)

	forwarder, peer = forwarded(t, 1, size)
	on := forwarder.streamed[1].on
	peer.lane.Load().bulk.open.Store(&connection{addr: peer.attach()}) // the rig has only one lane
	peer.names[peer.lane.Load().bulk.open.Load().addr] = viaBulk
	forwarder.socket.Detach(on)
	peer.expect(0, 1, size, viaBulk)
}

func TestAForwardersLossIsNoSignOfANarrowPath(t *testing.T) {
	const size = 2 * wire.SafeDatagramBytes
	_, peer := forwarded(t, 20, size)
	for lsn := protocol.LSN(1); lsn <= 5; lsn++ {
		var out Outbox
		m := peer.record(&out, lsn, size)
		m.run.Again = true
		peer.SendAppend(testNow, &out, m)
	}
	if peer.Node.path.narrowUntil.Load() != 0 {
		t.Error("large datagrams are avoided after 5 of 20 were lost")
	}
}
