package transport

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ackCounter is a Handler that only counts acks.
type ackCounter struct {
	Handler
	acks int
}

func (c *ackCounter) OnAck(protocol.Time, wire.Header, *protocol.Ack) { c.acks++ }
func (c *ackCounter) Closed()                                         {}

// A node with a valid certificate and a valid session must not be able to acknowledge for another
// node. Otherwise it could fake a quorum alone.
func TestNodeSpeaksOnlyForItself(t *testing.T) {
	const cluster, log, own, other = 5, 9, 1, 2
	ca := authtest.New()
	open := func(dir string) *auth.Files {
		files, err := auth.OpenFiles(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		return files
	}
	var mu sync.Mutex
	var keys []seal.Channels
	var reply *protocol.Ack
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	liar := &http.Server{TLSConfig: open(ca.Node(t.TempDir(), "n1")).ServerTLS(),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			if r.URL.Path != wire.SessionPath {
				wire.WriteMessage(w, cluster, 0, reply)
				return
			}
			s := wire.Session{ID: 7, Incarnation: own, Ports: []uint16{1}, Life: time.Hour}
			keys, _ = seal.Export(r.TLS, s.KeyContext(cluster), seal.Node, s.ID, 1)
			json.NewEncoder(w).Encode(s)
		})}
	go liar.ServeTLS(listener, "", "")
	defer liar.Close()

	ctx, cancel := context.WithCancel(t.Context())
	tr := New(ctx, Config{Log: sparselog.New(slog.New(slog.DiscardHandler)), Timeout: time.Minute,
		Credentials: open(ca.Client(t.TempDir(), "db", auth.Grant{Ops: auth.Append}))})
	defer tr.Close()
	defer cancel()
	tr.cluster = cluster
	address := listener.Addr().String()
	n1, n2 := tr.nodes.get("n1"), tr.nodes.get("n2")
	for inc, n := range map[protocol.Incarnation]*Node{own: n1, other: n2} {
		n.location.Store(&location{incarnation: inc, http: address, host: address})
		n.finder.Unexpected(tr.Now()) // a lookup counts as running, so none starts; there is no catalog
		tr.nodes.addMember(inc, n)
	}
	if _, err := tr.makeSession(n2, nil); err == nil {
		t.Error("n1 made a session at the address of n2")
	}
	s, err := tr.makeSession(n1, nil)
	if err == nil {
		err = tr.sessions.add(0, s, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	handler := new(ackCounter)
	tr.routes.add(&Endpoint{log: log, handler: handler})

	for _, c := range []struct {
		ack      protocol.Ack
		accepted bool
	}{
		{protocol.Ack{Log: log, Incarnation: own}, true},
		{protocol.Ack{Log: log, Incarnation: other}, false},
		{protocol.Ack{Log: log, Incarnation: other, Status: protocol.StatusDeleted}, false},
		{protocol.Ack{Log: log, Incarnation: other, Status: protocol.StatusWrongIncarnation, By: own}, true},
	} {
		frame, _ := wire.AppendFrame(nil, cluster, 0, &c.ack)
		mu.Lock()
		reply, handler.acks = &c.ack, 0
		packet := keys[0].Seal(nil, nil, frame[4:], false, 0)
		mu.Unlock()
		tr.dispatch(0, &ring.Packet{From: ring.AddrFrom(netip.MustParseAddrPort(address)), Data: packet})
		_, err := tr.Call(ctx, n1, &protocol.Watermark{Log: log}, time.Minute)
		if (handler.acks == 1) != c.accepted || (err == nil) != c.accepted {
			t.Errorf("%+v: %d acks from the datagram, and over HTTP %v", c.ack, handler.acks, err)
		}
		if _, err := tr.Call(ctx, n2, &protocol.Watermark{Log: log}, time.Minute); err == nil {
			t.Errorf("%+v: n1 answered a request for n2", c.ack)
		}
	}
}
