package btrlog_test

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
	"github.com/btrlog/btrlog/lst/vfs"
)

// forwarder returns a function that passes hand-made packets to shard 0 of node n1, as the holder
// of the given credentials.
func (c *cluster) forwarder(credentials string) func(wire.Forwarded, protocol.Request) {
	files, err := auth.OpenFiles(credentials, "")
	must(c.t, err)
	n1, err := c.catalog().LoadNode(patient(c.t), "n1")
	must(c.t, err)
	relay := transport.NewRelay(
		transport.Config{Log: sparselog.New(testLog(c.t)), Timeout: time.Minute, Credentials: files},
		c.nodes["n1"].Cluster(), c.catalog())
	c.t.Cleanup(relay.Close)
	relay.SetPeers([]meta.NodeRecord{n1.Record})
	return func(prefix wire.Forwarded, m protocol.Request) {
		relay.Pass(&wire.Peer{Incarnation: n1.Record.Incarnation, Port: uint16(c.ports["n1"])}, &prefix, c.body(m))
	}
}

func (c *cluster) body(m protocol.Request) []byte { return c.frame(m)[4+wire.HeaderBytes:] }

// vouch returns the prefix that an honest forwarder would make for a message of this client.
func (a *attacker) vouch(m protocol.Request) wire.Forwarded {
	port := uint16(a.udp.LocalAddr().(*net.UDPAddr).Port)
	claim := wire.ClaimOf(port, a.c.body(m))
	return wire.Forwarded{ReplyPort: port, Voucher: a.channels[0].Seal(nil, nil, claim[:], false, 0)}
}

func TestAForwarderCannotSpeakForAClient(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, oneShard)
	v := c.victim(c.token("billing", tenant("acme")))
	before := c.stateOf("n1")
	client, pass := c.attacker("127.0.0.1", c.token("shop", tenant("other"))), c.forwarder(c.ca.Node(t.TempDir(), "n9"))
	harmless := &protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.nodes["n1"].Incarnation()}

	used := client.vouch(harmless)
	pass(used, harmless)
	if _, drop := client.channels[0].Open(client.received(time.Minute), false, 0); drop != 0 {
		t.Fatalf("the peer's reply to an honest forwarder's packet is not sealed for the client: %v", drop)
	}

	otherPort, noVoucher := client.vouch(harmless), wire.Forwarded{ReplyPort: used.ReplyPort}
	otherPort.ReplyPort++
	copy(noVoucher.Host[:], net.IPv4(127, 0, 0, 1))
	read := &protocol.Read{Log: 12345}
	notANode := c.forwarder(c.admin().Dir)
	for name, attack := range map[string]func(){
		"a replay":                    func() { pass(used, harmless) },
		"other messages":              func() { pass(client.vouch(harmless), v.messages["append"]) },
		"another port":                func() { pass(otherPort, harmless) },
		"no voucher":                  func() { pass(noVoucher, harmless) },
		"a request for records":       func() { pass(client.vouch(read), read) },
		"a forwarder that is no node": func() { notANode(client.vouch(harmless), harmless) },
	} {
		refused := c.total("btrlog_node_forwarding_refused_total", "")
		attack()
		eventually(t, name+" is refused", func() bool {
			return c.total("btrlog_node_forwarding_refused_total", "") > refused
		})
	}
	c.counted("a tenant's forwarded append to another tenant's log", "forbidden", func() {
		pass(client.vouch(v.messages["append"]), v.messages["append"])
	})
	if n := c.total("btrlog_node_forwarded_received_total", ""); n != 2 {
		t.Errorf("the peer accepted %.0f packets; only two had a matching voucher", n)
	}
	if after := c.stateOf("n1"); after.Highest != before.Highest || after.Committed != before.Committed {
		t.Errorf("the victim's log went from %+v to %+v", before, after)
	}
}

// A client can name any incarnation and port, but the forwarder sends only to shards in its zone.
func TestAForwarderSendsOnlyWithinItsZone(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.ca, c.zones = nil, map[string]string{"n1": "a", "n2": "a", "n3": "b"}
	for _, name := range []string{"n3", "n2", "n1"} {
		c.start(name)
	}
	a := c.attacker("127.0.0.1", "")
	port := uint16(a.udp.LocalAddr().(*net.UDPAddr).Port)
	for outcome, peer := range map[string]wire.Peer{
		"unknown_peer": {Incarnation: c.nodes["n3"].Incarnation(), Port: uint16(c.ports["n3"])},
		"unreachable":  {Incarnation: c.nodes["n2"].Incarnation(), Port: port},
	} {
		prefix := wire.Crossing{ReplyPort: port, Count: 1, Peers: [protocol.MaxForwarded]wire.Peer{peer}}
		packet := a.packet(&protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.nodes["n1"].Incarnation()})
		eventually(t, "the packet is counted as "+outcome, func() bool {
			a.send(append(prefix.Append(nil), packet...))
			return c.total("btrlog_node_forwarded_packets_total", outcome) > 0
		})
	}
	n2 := wire.Peer{Incarnation: c.nodes["n2"].Incarnation(), Port: uint16(c.ports["n2"])}
	twice := wire.Crossing{ReplyPort: port, Count: 2, Peers: [protocol.MaxForwarded]wire.Peer{n2, n2}}
	packet := a.packet(&protocol.Watermark{Log: 12345, Epoch: 1, Incarnation: c.nodes["n1"].Incarnation()})
	eventually(t, "a packet that names a peer twice is refused", func() bool {
		a.send(append(twice.Append(nil), packet...))
		return c.total("btrlog_node_forwarding_refused_total", "") > 0
	})
	if n := c.total("btrlog_node_forwarded_packets_total", "sent"); n != 0 {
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
	c := newPlainCluster(t, func(cfg *node.Config) {
		if cfg.Shards, cfg.Zone = 1, "a"; cfg.ID == "n1" {
			cfg.FS = disk
		}
	}, "n3", "n2", "n1")
	v, a := c.victim(""), c.attacker("127.0.0.1", "")
	eventually(t, "n1 knows its peers", func() bool { return len(c.nodes["n1"].Status().Peers) == 2 })
	prefix := wire.Crossing{ReplyPort: uint16(a.udp.LocalAddr().(*net.UDPAddr).Port), Count: 1}
	prefix.Peers[0] = wire.Peer{Incarnation: c.nodes["n2"].Incarnation(), Port: uint16(c.ports["n2"])}
	a.send(append(prefix.Append(nil), a.packet(v.messages["append"])...))
	eventually(t, "the peer stores the record while the forwarder's write hangs", func() bool {
		return disk.stalled.Load() && c.holds("n2", v.writer.Info().Next+5)
	})
}
