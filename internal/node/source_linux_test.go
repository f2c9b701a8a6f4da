package node

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/memory"
)

// A stateful firewall passes only the replies that come from the address and port that were asked.
func TestRepliesLeaveFromTheAddressThatWasAsked(t *testing.T) {
	cfg := testConfig(t, "n1", memory.New(memory.Options{}))
	cfg.Listen = ":0"
	cfg.Advertise = "127.0.0.7"
	cfg.Insecure = true
	cfg.Shards = 2
	n := startNode(t, cfg)
	c := dial(t, n)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expectReply := func(what string) {
		t.Helper()
		check(c.conn.SetReadDeadline(time.Now().Add(waitFor)))
		_, from, err := c.conn.ReadFromUDPAddrPort(c.buf)
		check(err)
		if from.String() != c.address {
			t.Errorf("%s: %s was asked, and %v replied", what, c.address, from)
		}
	}
	var logOf [2]protocol.LogID // by shard
	for log := protocol.LogID(1); slices.Contains(logOf[:], 0); log++ {
		logOf[n.owner(log)] = log
	}
	for shard, log := range logOf {
		c.send(newWriter(log).open(1))
		expectReply(fmt.Sprint("a log of shard ", shard))
	}

	resp, err := http2Client.Get("http://" + c.address + doctor.EchoPath)
	check(err)
	var ticket doctor.Ticket
	check(json.NewDecoder(resp.Body).Decode(&ticket))
	check(resp.Body.Close())
	c.sendRaw(slices.Concat([]byte("BTRE\x01\x00\x00\x00"), ticket.Key, make([]byte, 16)))
	expectReply("an echo")

	stream, err := net.DialTimeout("tcp", c.address, waitFor)
	check(err)
	defer func() { check(stream.Close()) }()
	check(stream.SetDeadline(time.Now().Add(waitFor)))
	_, err = fmt.Fprintf(stream, "GET %s?port=%d HTTP/1.1\r\nHost: n1\r\nUpgrade: %s\r\n\r\n",
		StreamPath, c.to.Port, streamProtocol)
	check(err)
	_, err = http.ReadResponse(bufio.NewReader(stream), nil)
	check(err)
	eventually(t, "the stream to be attached", func() bool {
		a := &n.threads[0].attached
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(a.from) == 1
	})
	var w wire.Writer
	w.Reset(nil, wire.MaxDatagramBytes, c.cluster, 0)
	check(w.Message(&protocol.Watermark{Log: logOf[0], Epoch: 1, Incarnation: c.inc}))
	client := netip.MustParseAddrPort(c.conn.LocalAddr().String())
	prefix := wire.Forwarded{ReplyPort: client.Port(), Host: client.Addr().As16()}
	packet := append(prefix.Append(nil), w.Finish()...)
	_, err = stream.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(len(packet))), packet...))
	check(err)
	expectReply("a forwarded message")
}

func TestOnlyASettingRaisesTheMTU(t *testing.T) {
	for _, c := range []struct{ set, ofInterface, want int }{
		{0, 0, 1500}, {0, 1460, 1460}, {0, 9001, 1500}, {0, 296, 576},
		{9001, 9001, 9001}, {1300, 1500, 1300}, {9001, 1500, 9001},
	} {
		cfg := Config{MTU: c.set, Logger: slog.New(slog.DiscardHandler)}
		if got := cfg.replyMTU(c.ofInterface); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
