package security_test

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst/vfs"
)

// forwarder returns a function that passes hand-made packets to shard 0 of node n1, as the holder
// of the given credentials.
func forwarder(c *cluster.Cluster, credentials string) func(wire.Forwarded, protocol.Request) {
	files, err := auth.OpenFiles(credentials, "")
	cluster.Must(c.T, err)
	n1, err := c.Catalog().LoadNode(cluster.Patient(c.T), "n1")
	cluster.Must(c.T, err)
	relay := transport.NewRelay(
		transport.Config{Log: sparselog.New(cluster.Logger(c.T)), Timeout: time.Minute, Credentials: files},
		c.Nodes["n1"].Cluster(), c.Catalog())
	c.T.Cleanup(relay.Close)
	relay.SetPeers([]meta.NodeRecord{n1.Record})
	return func(prefix wire.Forwarded, m protocol.Request) {
		relay.Pass(&wire.Peer{Incarnation: n1.Record.Incarnation, Port: uint16(c.Ports["n1"])}, &prefix, body(c, m))
	}
}

func body(c *cluster.Cluster, m protocol.Request) []byte { return frame(c, m)[4+wire.HeaderBytes:] }

// vouch returns the prefix that an honest forwarder would make for a message of this client.
func (a *attacker) vouch(m protocol.Request) wire.Forwarded {
	port := uint16(a.udp.LocalAddr().(*net.UDPAddr).Port)
	claim := wire.ClaimOf(port, body(a.c, m))
	return wire.Forwarded{ReplyPort: port, Voucher: a.channels[0].Seal(nil, nil, claim[:], false, 0)}
}

func TestAForwarderCannotSpeakForAClient(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, cluster.OneShard)
	v := newVictim(c, token(c, "billing", tenant("acme")))
	before := stateOf(c, "n1")
	client, pass := newAttacker(c, "127.0.0.1", token(c, "shop", tenant("other"))), forwarder(c, c.CA.Node(t.TempDir(),
		"n9"))
	harmless := &protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.Nodes["n1"].Incarnation()}

	used := client.vouch(harmless)
	pass(used, harmless)
	if _, drop := client.channels[0].Open(client.received(time.Minute), false, 0); drop != 0 {
		t.Fatalf("the peer's reply to an honest forwarder's packet is not sealed for the client: %v", drop)
	}

	otherPort, noVoucher := client.vouch(harmless), wire.Forwarded{ReplyPort: used.ReplyPort}
	otherPort.ReplyPort++
	copy(noVoucher.Host[:], net.IPv4(127, 0, 0, 1))
	read := &protocol.Read{Log: 12345}
	notANode := forwarder(c, c.Admin().Dir)
	for name, attack := range map[string]func(){
		"a replay":                    func() { pass(used, harmless) },
		"other messages":              func() { pass(client.vouch(harmless), v.messages["append"]) },
		"another port":                func() { pass(otherPort, harmless) },
		"no voucher":                  func() { pass(noVoucher, harmless) },
		"a request for records":       func() { pass(client.vouch(read), read) },
		"a forwarder that is no node": func() { notANode(client.vouch(harmless), harmless) },
	} {
		refused := c.Total("btrlog_node_forwarding_refused_total", "")
		attack()
		wait.For(t, name+" is refused", func() bool {
			return c.Total("btrlog_node_forwarding_refused_total", "") > refused
		})
	}
	counted(c, "a tenant's forwarded append to another tenant's log", "forbidden", func() {
		pass(client.vouch(v.messages["append"]), v.messages["append"])
	})
	if n := c.Total("btrlog_node_forwarded_received_total", ""); n != 2 {
		t.Errorf("the peer accepted %.0f packets; only two had a matching voucher", n)
	}
	if after := stateOf(c, "n1"); after.Highest != before.Highest || after.Committed != before.Committed {
		t.Errorf("the victim's log went from %+v to %+v", before, after)
	}
}

// A client can name any incarnation and port, but the forwarder sends only to shards in its zone.
func TestAForwarderSendsOnlyWithinItsZone(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.CA, c.Zones = nil, map[string]string{"n1": "a", "n2": "a", "n3": "b"}
	for _, name := range []string{"n3", "n2", "n1"} {
		c.Start(name)
	}
	a := newAttacker(c, "127.0.0.1", "")
	port := uint16(a.udp.LocalAddr().(*net.UDPAddr).Port)
	for outcome, peer := range map[string]wire.Peer{
		"unknown_peer": {Incarnation: c.Nodes["n3"].Incarnation(), Port: uint16(c.Ports["n3"])},
		"unreachable":  {Incarnation: c.Nodes["n2"].Incarnation(), Port: port},
	} {
		prefix := wire.Crossing{ReplyPort: port, Count: 1, Peers: [protocol.MaxForwarded]wire.Peer{peer}}
		packet := a.packet(&protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.Nodes["n1"].Incarnation()})
		wait.For(t, "the packet is counted as "+outcome, func() bool {
			a.send(append(prefix.Append(nil), packet...))
			return c.Total("btrlog_node_forwarded_packets_total", outcome) > 0
		})
	}
	n2 := wire.Peer{Incarnation: c.Nodes["n2"].Incarnation(), Port: uint16(c.Ports["n2"])}
	twice := wire.Crossing{ReplyPort: port, Count: 2, Peers: [protocol.MaxForwarded]wire.Peer{n2, n2}}
	packet := a.packet(&protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.Nodes["n1"].Incarnation()})
	wait.For(t, "a packet that names a peer twice is refused", func() bool {
		a.send(append(twice.Append(nil), packet...))
		return c.Total("btrlog_node_forwarding_refused_total", "") > 0
	})
	if n := c.Total("btrlog_node_forwarded_packets_total", "sent"); n != 0 {
		t.Errorf("%.0f packets were forwarded", n)
	}
}

// stallingFS blocks every write of the word "forged" until the channel is closed.
type stallingFS struct {
	vfs.FS
	stalled *atomic.Bool
	until   chan struct{}
}

func (f stallingFS) Create(name string, flag vfs.Flag) (vfs.File, error) {
	return f.wrap(f.FS.Create(name, flag))
}

func (f stallingFS) Open(name string, flag vfs.Flag) (vfs.File, error) {
	return f.wrap(f.FS.Open(name, flag))
}

func (f stallingFS) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return stallingFile{file, f}, nil
}

type stallingFile struct {
	vfs.File
	fs stallingFS
}

func (f stallingFile) WriteAt(p []byte, off int64) (int, error) {
	if bytes.Contains(p, []byte("forged")) {
		f.fs.stalled.Store(true)
		<-f.fs.until
	}
	return f.File.WriteAt(p, off)
}

// The packet is hand-made, so that no retransmission can reach the peer.
func TestAPeerDoesNotWaitForTheForwardersDisk(t *testing.T) {
	t.Parallel()
	disk := stallingFS{vfs.OS, new(atomic.Bool), make(chan struct{})}
	defer close(disk.until)
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		if cfg.Shards, cfg.Zone = 1, "a"; cfg.ID == "n1" {
			cfg.FS = disk
		}
	}, "n3", "n2", "n1")
	v, a := newVictim(c, ""), newAttacker(c, "127.0.0.1", "")
	wait.For(t, "n1 knows its peers", func() bool { return len(c.Nodes["n1"].Status().Peers) == 2 })
	prefix := wire.Crossing{ReplyPort: uint16(a.udp.LocalAddr().(*net.UDPAddr).Port), Count: 1}
	prefix.Peers[0] = wire.Peer{Incarnation: c.Nodes["n2"].Incarnation(), Port: uint16(c.Ports["n2"])}
	a.send(append(prefix.Append(nil), a.packet(v.messages["append"])...))
	wait.For(t, "the peer stores the record while the forwarder's write hangs", func() bool {
		return disk.stalled.Load() && c.Holds("n2", v.writer.Info().Next+5)
	})
}
