package security_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/metrics"
	"github.com/btrlog/btrlog/objstore"
)

// The attackers in this file know everything that is not a key: the cluster's id, the incarnations,
// and the victim's log id, epoch and nonce.

// attacker sends hand-made packets to shard 0 of node n1.
type attacker struct {
	*testing.T
	c        *cluster.Cluster
	udp      *net.UDPConn
	session  wire.Session
	channels []seal.Channels // nil without a session
}

func newAttacker(c *cluster.Cluster, from, credentials string) *attacker {
	udp, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)},
		&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: c.Ports["n1"]})
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { udp.Close() })
	a := &attacker{T: c.T, c: c, udp: udp}
	if credentials == "" {
		return a
	}
	resp, err := cluster.HTTPClient(c.T, credentials).Post("http://"+c.Address("n1")+wire.SessionPath, "", nil)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	if err = json.NewDecoder(resp.Body).Decode(&a.session); err == nil {
		a.channels, err = seal.Export(resp.TLS, a.session.KeyContext(c.Nodes["n1"].Cluster()), seal.Client,
			a.session.ID,
			len(a.session.Ports))
	}
	if err != nil {
		c.T.Fatal(err)
	}
	return a
}

func frame(c *cluster.Cluster, m protocol.Message) []byte {
	frame, err := wire.AppendFrame(nil, c.Nodes["n1"].Cluster(), 0, m)
	if err != nil {
		c.T.Fatal(err)
	}
	return frame
}

func (a *attacker) packet(m protocol.Message) []byte {
	if a.channels == nil {
		return frame(a.c, m)[4:]
	}
	return a.channels[0].Seal(nil, nil, frame(a.c, m)[4:], false, 0)
}

func (a *attacker) send(packet []byte) {
	if _, err := a.udp.Write(packet); err != nil {
		a.Fatal(err)
	}
}

// received returns the bytes that are waiting, or that arrive within the given time.
func (a *attacker) received(wait time.Duration) []byte {
	buf := make([]byte, 64<<10)
	a.udp.SetReadDeadline(time.Now().Add(wait))
	n, err := a.udp.Read(buf)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		a.Fatal(err)
	}
	return buf[:n]
}

// refusals merges the counters of node n1.
func refusals(c *cluster.Cluster) map[string]uint64 {
	s := c.Nodes["n1"].Status().Security
	maps.Copy(s.Denied, s.Dropped)
	return s.Denied
}

// counted runs an attack, and waits until node n1 has counted one more refusal for the reason.
func counted(c *cluster.Cluster, what, reason string, attack func()) {
	c.T.Helper()
	before := refusals(c)[reason]
	attack()
	wait.For(c.T, what+" is counted as "+reason, func() bool { return refusals(c)[reason] > before })
}

// victim is an idle writer whose records and watermark have reached node n1.
type victim struct {
	client   *btrlog.Client
	writer   *btrlog.Writer
	messages map[string]protocol.Request // what an attacker would send to n1
}

func newVictim(c *cluster.Cluster, credentials string) victim {
	client, w := tenantWriter(c, credentials, "acme.orders")
	sealedOnly(c, w)
	l, err := c.Catalog().Load(c.T.Context(), "acme.orders")
	if err != nil {
		c.T.Fatal(err)
	}
	r, inc, next := &l.Record, c.Nodes["n1"].Incarnation(), protocol.LSN(w.Info().Next)
	wait.For(c.T, "n1 has the records and the watermark", func() bool {
		l := stateOf(c, "n1")
		return l.Committed == next-1 && len(l.Missing) == 0
	})
	nonce, block := r.Owner().Short(), protocol.AppendRecord(nil, []byte("forged"), false)
	return victim{client, w, map[string]protocol.Request{
		"drop": &protocol.Drop{Log: r.ID, Epoch: r.Epoch + 1, Incarnation: inc},
		"activate": &protocol.Activate{Log: r.ID, Epoch: r.Epoch + 1, Nonce: nonce, Incarnation: inc, Start: 1,
			History: protocol.History{{Epoch: r.Epoch + 1, Start: 1}}, Settings: protocol.Settings{Name: r.Name}},
		"append": &protocol.Append{Log: r.ID, Epoch: r.Epoch, Label: r.Epoch, Incarnation: inc, First: next + 5,
			Count:    1,
			SegStart: 1, SegOff: 10_000, Block: block},
		"open of the last epoch":     &protocol.Open{Log: r.ID, Epoch: ^protocol.Epoch(0), Nonce: 1, Name: r.Name},
		"open under its own name":    &protocol.Open{Log: r.ID, Epoch: r.Epoch, Nonce: nonce, Name: "other.mine"},
		"open of the writer's epoch": &protocol.Open{Log: r.ID, Epoch: r.Epoch, Nonce: nonce, Name: r.Name},
		"watermark": &protocol.Watermark{Log: r.ID, Epoch: r.Epoch, Incarnation: inc,
			CLSN: next + 100},
		"fetch": &protocol.Fetch{Log: r.ID, Epoch: r.Epoch, Incarnation: inc, From: 1, To: next},
		"read":  &protocol.Read{Log: r.ID, From: 1, To: next, MaxBytes: 16 << 10},
	}}
}

// stateOf returns what a node knows about its only log.
func stateOf(c *cluster.Cluster, name string) (l node.LogStatus) {
	for _, s := range c.Nodes[name].Status().Detail {
		for _, l = range s.Logs {
			l.IdleMS = 0
		}
	}
	return l
}

// The control shows that the forged messages are good enough to fool a node without credentials.
func TestForgedMessagesWorkWithoutAuthentication(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	v, a := newVictim(c, ""), newAttacker(c, "127.0.0.1", "")
	a.send(a.packet(v.messages["read"]))
	if !bytes.Contains(a.received(time.Minute), cluster.Payload(1)) {
		t.Error("the forged read returned no record")
	}
	a.send(a.packet(v.messages["append"]))
	wait.For(t, "the forged record is stored", func() bool { return c.Holds("n1", v.writer.Info().Next+5) })

	// Even so, a web page must not reach a node on loopback.
	counted(c, "a request from a browser", "browser", func() {
		requestOf(c, cluster.HTTPClient(t, ""), "n1", "POST", node.MessagePath, frame(c, v.messages["drop"]),
			"Origin", "https://example.com", "Content-Type", "text/plain")
	})
}

func TestForgedMessagesChangeNothing(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	v := newVictim(c, token(c, "billing", tenant("acme")))
	before := stateOf(c, "n1")
	for _, who := range []struct {
		name, credentials        string
		packetReason, httpReason string
		only                     []string
	}{
		{"a stranger", "", "unsealed", "no_credentials", nil},
		{"another tenant", token(c, "shop", tenant("other")), "forbidden", "forbidden", nil},
		{"a monitor", token(c, "prometheus", auth.Grant{Ops: auth.Monitor | auth.Create}), "forbidden", "forbidden",
			nil},
		{"a node", c.CA.Node(t.TempDir(), "n9"), "forbidden", "forbidden",
			[]string{"append", "drop", "activate", "fetch", "watermark", "open of the writer's epoch"}},
		{"a second client of the tenant", token(c, "billing", tenant("acme")), "other_writer", "other_writer",
			[]string{"append", "watermark", "fetch", "open of the writer's epoch"}},
	} {
		a, web := newAttacker(c, "127.0.0.1", who.credentials), cluster.HTTPClient(t, who.credentials)
		for what, m := range v.messages {
			if who.only != nil && !slices.Contains(who.only, what) {
				continue
			}
			what = fmt.Sprintf("%s by %s", what, who.name)
			counted(c, what, who.packetReason, func() { a.send(a.packet(m)) })
			counted(c, what+" over HTTP", who.httpReason, func() {
				if code, text := requestOf(c, web, "n1", "POST", node.MessagePath,
					frame(c, m)); code != http.StatusForbidden {
					t.Errorf("%s over HTTP: status %d, %q", what, code, text)
				}
			})
		}
		// A stranger must not even get a version notice.
		if a.channels == nil {
			notice := a.packet(v.messages["read"])
			notice[4]++
			counted(c, "another version", "unsealed", func() { a.send(notice) })
		}
		if got := a.received(50 * time.Millisecond); len(got) != 0 {
			t.Errorf("%s received %d bytes", who.name, len(got))
		}
	}
	if after := stateOf(c, "n1"); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("the log changed from %+v to %+v", before, after)
	}
	c.Stop("n2") // n1 must still serve the writer
	cluster.Check(t, c.Reader(v.client, "acme.orders"), 1, cluster.Fill(t, v.writer, 10))
}

// A node that has never heard of a log cannot rely on a stored name.
func TestForgedOpenOfALogThatTheNodeDoesNotKnow(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	v := newVictim(c, token(c, "billing", tenant("acme")))
	c.Stop("n1")
	c.Wipe("n1")
	c.Start("n1")
	if err := v.client.Close(); err != nil {
		t.Fatal(err)
	}
	web := cluster.HTTPClient(t, token(c, "shop", tenant("other")))
	code, text := requestOf(c, web, "n1", "POST", node.MessagePath, frame(c, v.messages["open under its own name"]))
	if l := stateOf(c, "n1"); code != http.StatusForbidden || l.Name != "" {
		t.Errorf("status %d, %q; the node has %+v", code, text, l)
	}
}

func TestCapturedPacketsAreUseless(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	credentials := token(c, "billing", tenant("acme"))
	read := newVictim(c, credentials).messages["read"]
	a, elsewhere := newAttacker(c, "127.0.0.1", credentials), newAttacker(c, "127.0.0.2", "")
	first := a.packet(read)
	a.send(first)
	// The shard that owns the log replies, and its port may differ. The socket accepts only shard
	// 0.
	wait.For(t, "the control is served", func() bool {
		return c.Nodes["n1"].Status().Detail[0].Counters.Forwarded > 0 ||
			len(a.received(time.Millisecond)) > 0
	})
	edit := func(offset int, b byte) []byte {
		packet := a.packet(read)
		packet[offset] ^= b
		return packet
	}
	for reason, packet := range map[string][]byte{
		"replayed": first, "forged": edit(40, 1), "unknown_session": edit(7, 1), "wrong_generation": edit(2, 9),
		"wrong_channel": a.channels[1].Seal(nil, nil, frame(c, read)[4:], false, 0),
	} {
		counted(c, "a packet", reason, func() { a.send(packet) })
	}
	counted(c, "a valid packet from another host", "wrong_address", func() { elsewhere.send(a.packet(read)) })
	if got := elsewhere.received(50 * time.Millisecond); len(got) != 0 {
		t.Errorf("the other host received %d bytes", len(got))
	}
	unused := a.packet(read)
	c.Stop("n1")
	c.Start("n1")
	counted(c, "a packet from before a restart", "unknown_session", func() { a.send(unused) })
}

// A stream is upgraded over TLS and then leaves it, so it must accept only sealed packets.
func TestPlainPacketEndsAStream(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	forged := newVictim(c, token(c, "billing", tenant("acme"))).messages["append"]
	stream := stream(c, "other")
	counted(c, "a plain packet", "unsealed", func() { stream.Write(frame(c, forged)) })
	wantClosed(t, stream)
}

// The attackers take the ports of two stopped nodes, and acknowledge whatever arrives.
func TestForgedAcksCommitNothing(t *testing.T) {
	t.Parallel()
	for _, secured := range []bool{false, true} {
		var c *cluster.Cluster
		var credentials string
		if secured {
			c = cluster.NewSecure(t, cluster.OneShard)
			credentials = token(c, "billing", tenant("acme"))
		} else {
			c = cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
		}
		v := newVictim(c, credentials)
		info := v.writer.Info()
		for _, name := range cluster.Three[1:] {
			ack := frame(c, &protocol.Ack{Log: protocol.LogID(info.ID), Epoch: protocol.Epoch(info.Epoch),
				Incarnation: c.Nodes[name].Incarnation(), First: 1, Last: protocol.LSN(info.Next)})[4:]
			c.Stop(name)
			impostor, err := net.ListenPacket("udp", c.Address(name))
			if err != nil {
				t.Fatal(err)
			}
			defer impostor.Close()
			go func() {
				for buf := make([]byte, 64<<10); ; {
					n, from, err := impostor.ReadFrom(buf)
					if err != nil {
						return
					}
					impostor.WriteTo(ack, from)
					impostor.WriteTo(buf[:n], from)                     // reflected
					impostor.WriteTo(append(buf[:16:16], ack...), from) // with the session's header
				}
			}()
		}
		lsn, err := v.writer.Append(t.Context(), []byte("only on n1"))
		if err != nil {
			t.Fatal(err)
		}
		if !secured {
			if err := v.writer.Sync(cluster.Patient(t), lsn); err != nil {
				t.Errorf("the control was not fooled: %v", err)
			}
			continue
		}
		wait.For(t, "the forged acks are counted", func() bool {
			return metric(t, v.client, `btrlog_client_datagrams_total{event="unauthenticated"}`) >= 12
		})
		if v.writer.Committed() >= lsn {
			t.Error("the record was committed")
		}
	}
}

func metric(t *testing.T, client *btrlog.Client, series string) float64 {
	var text strings.Builder
	if err := metrics.Write(&text, client.Metrics()); err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(text.String(), series+" ")
	value, err := strconv.ParseFloat(strings.Fields(rest + " missing")[0], 64)
	if err != nil {
		t.Fatalf("%s: %v", series, err)
	}
	return value
}

func TestWhoMaySeeWhichPath(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	id := newVictim(c, token(c, "billing", tenant("acme"))).writer.Info().ID
	onlyCA := t.TempDir()
	if err := os.WriteFile(onlyCA+"/"+auth.CAFile, c.CA.Bundle, 0o600); err != nil {
		t.Fatal(err)
	}
	callers := map[string]*http.Client{
		"plain": cluster.HTTPClient(t, ""), "tls": cluster.HTTPClient(t, onlyCA),
		"other":   cluster.HTTPClient(t, token(c, "shop", tenant("other"))),
		"monitor": cluster.HTTPClient(t, token(c, "prometheus", auth.Grant{Ops: auth.Monitor})),
		"admin":   cluster.HTTPClient(t, token(c, "root", auth.Grant{Ops: auth.Admin})),
	}
	const everyone, operators = "plain tls other monitor admin", "monitor admin"
	planted := fmt.Sprintf("arch/%v/0000000000000001/%016x-%016x-c-%032x", id, 1, 100_000, 7)
	for request, allowed := range map[string]string{
		"GET /healthz": everyone, "GET /readyz": everyone, "GET " + node.IdentityPath: "other " + operators,
		"GET /status": operators, "GET " + node.StatusPath: operators, "GET " + node.MetricsPath: operators,
		"GET " + node.TracesPath: operators, "GET " + node.HeartbeatPath: operators, "GET " + node.AuditPath: "admin",
		fmt.Sprintf("GET %s?log=%d&epoch=1", wire.SilencePath, id): "admin",
		"GET /btrlog/v1/store/logs/acme.orders.json":               operators,
		"DELETE /btrlog/v1/store/logs/acme.orders.json":            "",
		"PUT /btrlog/v1/store/nodes/zz.json":                       "",
		"PUT /btrlog/v1/store/" + planted:                          "",
	} {
		for who, client := range callers {
			method, path, _ := strings.Cut(request, " ")
			want := http.StatusForbidden
			if slices.Contains(strings.Fields(allowed), who) {
				want = http.StatusOK
			}
			if code, text := requestOf(c, client, "n1", method, path, nil); code != want {
				t.Errorf("%s as %s: status %d, want %d: %.200s", request, who, code, want, text)
			}
		}
	}
	if _, err := c.Store.Head(context.Background(), planted); !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("the planted object: %v", err)
	}
}
