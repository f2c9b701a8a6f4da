package transport

import (
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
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
	r.Pass(to, &wire.Forwarded{}, make([]byte, linkBytes/2)) // the link takes it from the queue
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

func TestAWrongPortDoesNotBlockALink(t *testing.T) {
	opened := make(chan struct{}, 1)
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.FormValue("port") != "1" {
			http.NotFound(w, req)
			return
		}
		w.WriteHeader(http.StatusSwitchingProtocols)
		opened <- struct{}{}
	}))
	defer peer.Close()
	r := NewRelay(Config{Log: sparselog.New(slog.New(slog.DiscardHandler)), Timeout: time.Hour}, 1, nil)
	defer r.Close()
	r.SetPeers([]meta.NodeRecord{{ID: "b2", Incarnation: 2, UDP: peer.Listener.Addr().String()}})
	r.Pass(&wire.Peer{Incarnation: 2, Port: 9}, &wire.Forwarded{}, nil)
	r.Pass(&wire.Peer{Incarnation: 2, Port: 1}, &wire.Forwarded{}, nil)
	select {
	case <-opened:
	case <-time.After(time.Minute):
		t.Fatalf("no stream was opened; %d packets were unreachable", r.Count(RelayUnreachable))
	}
}

func TestWrongPortsCostALinkBoundedWork(t *testing.T) {
	for sealed, want := range map[bool]int{false: maxPaused, true: 1} {
		l, attempts := &link{node: &Node{}}, 0
		l.node.session.current.Store(&session{Session: wire.Session{Incarnation: 2, Ports: []uint16{1}},
			channels: make([]seal.Channels, 1), expires: 10 * redialAfter})
		for port := range uint16(2 * maxPaused) {
			if key := (linkStream{port: 2 + port}); l.mayConnect(0, sealed, 2, key) {
				attempts++
				l.pause(0, key)
			}
		}
		if attempts != want || len(l.redialAt) > maxPaused {
			t.Errorf("sealed %t: %d attempts and %d pauses, want %d", sealed, attempts, len(l.redialAt), want)
		}
		if sealed && !l.mayConnect(0, sealed, 2, linkStream{port: 1}) {
			t.Error("wrong ports delay a port that the session lists")
		}
		if !l.mayConnect(redialAfter, sealed, 2, linkStream{port: 9999}) {
			t.Errorf("sealed %t: a new port is still refused after the pause", sealed)
		}
	}
}
