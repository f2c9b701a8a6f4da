package transport

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/sparselog"
	"github.com/btrlog/btrlog/internal/wire"
)

// The peer accepts a connection and then hangs. The caller of Pass is a shard, so it must go on.
func TestAHungPeerCostsBoundedMemoryAndNoTime(t *testing.T) {
	peer, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	r := NewRelay(Config{Log: sparselog.New(slog.New(slog.DiscardHandler)), Timeout: time.Hour}, 1, nil)
	defer r.Close()
	r.SetPeers([]meta.NodeRecord{{ID: "b2", Incarnation: 2, UDP: peer.Addr().String()}})
	to, body := &wire.Peer{Incarnation: 2, Port: 1}, make([]byte, 1<<20)
	r.Pass(to, &wire.Forwarded{}, body)
	conn, err := peer.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for range 2 * linkBytes / len(body) {
		r.Pass(to, &wire.Forwarded{}, body)
	}
	if queued := r.queued.Load(); r.Count(RelayFull) == 0 || queued > linkBytes+int64(2*len(body)) {
		t.Errorf("%d bytes are queued, and %d packets were dropped", queued, r.Count(RelayFull))
	}
}
