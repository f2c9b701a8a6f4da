package faults_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Records too large for a datagram arrive intact over a stream, without HTTP requests. A restarted
// node gets a new stream.
func TestLargeRecordsGoOnStreams(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	sizes := []int{8192, 1, 2000, 70_000, 300_000, 0, 9000}
	onStreams := func() {
		t.Helper()
		for {
			before := c.ByHTTP()
			cluster.AppendSizes(ctx, t, w, sizes...)
			if c.ByHTTP() == before {
				return
			}
		}
	}
	onStreams()
	c.Stop("n1")
	cluster.AppendSizes(ctx, t, w, sizes...)
	c.Start("n1")
	c.Stop("n2") // n1 is needed again
	cluster.AppendSizes(ctx, t, w, sizes...)
	c.Start("n2")
	onStreams()
	last := w.Committed()
	lsn := btrlog.LSN(1)
	for rec, err := range c.Reader(client, "orders").Scan(ctx, 1, last) {
		if err != nil {
			t.Fatal(err)
		}
		if want := cluster.Record(lsn, sizes[int(lsn-1)%len(sizes)]); rec.LSN != lsn || !bytes.Equal(rec.Data, want) {
			t.Fatalf("record %d has %d bytes, want %d", rec.LSN, len(rec.Data), len(want))
		}
		lsn++
	}
	if lsn != last+1 {
		t.Fatalf("read up to %d of %d", lsn-1, last)
	}
}

// pathFaults sets the behavior of the paths to all nodes.
type pathFaults struct {
	most    atomic.Int64 // larger datagrams are dropped
	tcpDead atomic.Bool  // connections stay open but deliver nothing
	tcpShut atomic.Bool  // connections end at once
	// watch, if not nil, sees all bytes that pass, as "udp" or "tcp".
	watch func(protocol string, data []byte)
}

func (f *pathFaults) show(protocol string, data []byte) {
	if f.watch != nil {
		f.watch(protocol, data)
	}
}

type faultyWriter struct {
	io.Writer
	faults *pathFaults
}

func (w faultyWriter) Write(p []byte) (int, error) {
	if w.faults.tcpShut.Load() {
		return 0, net.ErrClosed
	}
	if w.faults.tcpDead.Load() {
		return len(p), nil
	}
	w.faults.show("tcp", p)
	return w.Writer.Write(p)
}

// newClusterWithFaultyPaths starts three nodes, each behind a narrowPath that has no faults yet.
func newClusterWithFaultyPaths(t *testing.T) (*cluster.Cluster, *pathFaults) {
	c, faults := cluster.New(t), new(pathFaults)
	startBehindFaultyPaths(c, faults)
	return c, faults
}

// startBehindFaultyPaths does the same for a cluster without nodes, and returns their addresses.
func startBehindFaultyPaths(c *cluster.Cluster, faults *pathFaults) (addresses []string) {
	hosts := map[string]string{"n1": "127.0.0.11", "n2": "127.0.0.12", "n3": "127.0.0.13"}
	faults.most.Store(1 << 16)
	c.Configure = func(cfg *node.Config) {
		cfg.Shards = 1 // narrowPath forwards only one port
		cfg.Advertise = hosts[string(cfg.ID)] + ":0"
	}
	for name, host := range hosts {
		c.Start(name)
		address := fmt.Sprintf("%s:%d", host, c.Ports[name])
		narrowPath(c.T, address, c.Address(name), faults)
		addresses = append(addresses, address)
	}
	return addresses
}

// narrowPath forwards TCP and UDP to a node, and silently drops large datagrams. It models a
// tunnel, or jumbo frames at only one end.
func narrowPath(t *testing.T, at, behind string, faults *pathFaults) {
	t.Helper()
	var conns sync.WaitGroup
	t.Cleanup(conns.Wait)
	ended, end := context.WithCancel(context.Background())
	t.Cleanup(end)
	tcp, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tcp.Close() })
	pass := func(to, from net.Conn) {
		defer context.AfterFunc(ended, func() { from.Close() })()
		_, _ = io.Copy(faultyWriter{to, faults}, from) // the end of either is the end of both
		to.Close()
		from.Close()
	}
	conns.Go(func() {
		for {
			in, err := tcp.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", behind)
			if err != nil {
				in.Close()
				continue
			}
			conns.Go(func() { pass(out, in) })
			conns.Go(func() { pass(in, out) })
		}
	})
	udp, err := net.ListenPacket("udp", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { udp.Close() })
	conns.Go(func() {
		backs := map[string]net.Conn{}
		defer func() {
			for _, b := range backs {
				b.Close()
			}
		}()
		buf := make([]byte, 1<<16)
		for {
			n, from, err := udp.ReadFrom(buf)
			if err != nil {
				return
			}
			if int64(n) > faults.most.Load() {
				continue
			}
			back := backs[from.String()]
			if back == nil {
				if back, err = net.Dial("udp", behind); err != nil {
					continue
				}
				backs[from.String()] = back
				conns.Go(func() {
					buf := make([]byte, 1<<16)
					for {
						n, err := back.Read(buf)
						if err != nil {
							return
						}
						if int64(n) <= faults.most.Load() {
							faults.show("udp", buf[:n])
							_, _ = udp.WriteTo(buf[:n], from)
						}
					}
				})
			}
			faults.show("udp", buf[:n])
			_, _ = back.Write(buf[:n]) // lost, as on a network
		}
	})
}

// The writer uses another path if large datagrams are dropped, whether from the start or only
// later.
func TestPathThatDropsLargeDatagrams(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	for _, most := range []int64{1200, 0} { // 0 is a firewall that drops all UDP
		for _, begins := range []int{0, 20} {
			faults.most.Store(1 << 16)
			client, name := c.Client(), fmt.Sprintf("log-%d-%d", most, begins)
			c.Create(client, name, btrlog.LogOptions{})
			w := c.Writer(client, name)
			for i := range 40 {
				if i == begins {
					faults.most.Store(most)
				}
				cluster.AppendSizes(ctx, t, w, 100, 1110, 1500, 4000) // 1110 makes a datagram just above 1,200 bytes
			}
			if err := w.Close(ctx); err != nil {
				t.Error(err)
			}
		}
	}
}

// Busy logs share a stream. If it stalls, records that fit a datagram must still commit.
func TestPathThatStallsTCP(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	client := c.Client(func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
	writers := make([]*btrlog.Writer, 16)
	for i := range writers {
		c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{})
		writers[i] = c.Writer(client, fmt.Sprint("log", i))
	}
	for round := range 25 {
		faults.tcpDead.Store(round >= 20)
		lsn := btrlog.LSN(round + 1)
		for _, w := range writers {
			if _, err := w.Append(t.Context(), cluster.Record(lsn, 1250)); err != nil {
				t.Fatal(err)
			}
		}
		for _, w := range writers {
			if err := w.Sync(t.Context(), lsn); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A busy log prefers a stream even for records that fit a datagram.
func TestPathThatStallsTCPUnderABurst(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	client, ctx := c.Client(), cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{})
	w := c.Writer(client, "log")
	cluster.AppendSizes(ctx, t, w, 100, 100_000, 200_000, 100, 100_000, 200_000)
	faults.tcpDead.Store(true)
	for range 1000 {
		_, err := w.Append(ctx, make([]byte, 4000))
		cluster.Must(t, err)
	}
	cluster.Must(t, w.Sync(ctx, w.Info().Next-1))
}

// The writer keeps asking for its shard, which must not pass for a sign of life.
func TestWriterThatIsRefusedTCPFallsSilent(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	client := c.Client()
	info := c.Create(client, "log", btrlog.LogOptions{})
	w := c.Writer(client, "log")
	cluster.Fill(t, w, 3)
	faults.tcpShut.Store(true)
	_, err := w.Append(t.Context(), make([]byte, 100_000))
	cluster.Must(t, err)
	url := fmt.Sprintf("http://%s/btrlog/v1/silence?log=%d&epoch=%d", c.Address("n1"), uint64(info.ID), w.Info().Epoch)
	wait.For(t, "n1 to hear nothing from the writer", func() bool {
		w.Heartbeat()
		resp, err := http.Get(url)
		cluster.Must(t, err)
		var reply struct {
			Silent time.Duration `json:"silent_ns,string"`
		}
		cluster.Must(t, errors.Join(json.NewDecoder(resp.Body).Decode(&reply), resp.Body.Close()))
		return reply.Silent > 3*time.Second
	})
}
