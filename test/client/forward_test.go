package client_test

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// startZones starts the named nodes. The first letter of a name is the node's zone.
func startZones(c *cluster.Cluster, names ...string) {
	for _, name := range names {
		c.Zones[name] = name[:1]
		c.Start(name)
	}
}

// eachMode runs a test on a cluster without nodes, once without and once with credentials.
func eachMode(t *testing.T, test func(*testing.T, *cluster.Cluster)) {
	for _, mode := range []string{"plain", "secure"} {
		t.Run(mode, func(t *testing.T) {
			c := cluster.New(t)
			if c.CA = nil; mode == "secure" {
				c.CA = authtest.New()
			}
			test(t, c)
		})
	}
}

// inZoneA puts a client into zone a, with the datagram limit of an MTU of 1,500.
func inZoneA(cfg *btrlog.Config) { cfg.Zone, cfg.MaxDatagramBytes = "a", 1440 }

// crossings appends records and returns the bytes sent to zone b for each byte of those records.
func crossings(t *testing.T, client *btrlog.Client, w *btrlog.Writer, size int) float64 {
	const records = 10
	before := cluster.Total(client.Metrics(), "btrlog_client_zone_bytes_total", "b")
	for i := range records {
		lsn, err := w.Append(cluster.Patient(t), bytes.Repeat([]byte{byte(i)}, size))
		cluster.Must(t, err)
		cluster.Must(t, w.Sync(cluster.Patient(t), lsn))
	}
	return (cluster.Total(client.Metrics(), "btrlog_client_zone_bytes_total", "b") - before) / float64(records*size)
}

// allOfThree needs the acks of all nodes, so every commit shows that the peer got the record and
// replied.
var allOfThree = btrlog.LogOptions{Nodes: []string{"a1", "b1", "b2"}, WriteQuorum: 3, Window: 64}

func TestRecordsCrossZonesOnce(t *testing.T) {
	eachMode(t, func(t *testing.T, c *cluster.Cluster) {
		startZones(c, allOfThree.Nodes...)
		client := c.Client(inZoneA)
		c.Create(client, "orders", allOfThree)
		w := c.Writer(client, "orders")
		for _, size := range []int{1024, 8 << 10, 200 << 10} { // a datagram, and each of the two streams
			wait.For(t, fmt.Sprintf("records of %d bytes cross once", size), func() bool {
				return crossings(t, client, w, size) < 1.7
			})
		}
		got := c.Total("btrlog_node_cross_zone_received_bytes_total", "") // first, because sends continue
		if sent := cluster.Total(client.Metrics(), "btrlog_client_zone_bytes_total", "b"); got < 10*200<<10 ||
			got > sent {
			t.Errorf("the client sent %.0f bytes to zone b, and the nodes count %.0f", sent, got)
		}
		if n := cluster.Total(c.Nodes["a1"].Metrics(), "btrlog_node_cross_zone_received_bytes_total", ""); n != 0 {
			t.Errorf("the node in the client's zone counts %.0f bytes from other zones", n)
		}
		wait.For(t, "a watermark is forwarded", func() bool {
			before := c.Total("btrlog_node_forwarded_received_total", "")
			crossings(t, client, w, 1)
			wait.For(t, "all nodes know the watermark", func() bool { return client.Stats().WatermarkLag == 0 })
			return c.Total("btrlog_node_forwarded_received_total", "")-before > 10
		})

		// Each node of the zone restarts, so it forgets its sessions and the links to it break.
		for _, name := range []string{"b1", "b2"} {
			c.Stop(name)
			c.Start(name)
			wait.For(t, "forwarding resumes", func() bool { return crossings(t, client, w, 1024) < 1.7 })
		}
	})
}

func TestAppendsContinueWithoutTheForwarder(t *testing.T) {
	c := cluster.New(t)
	startZones(c, allOfThree.Nodes...)
	client := c.Client(inZoneA)
	c.Create(client, "orders", btrlog.LogOptions{Nodes: allOfThree.Nodes})
	w := c.Writer(client, "orders")
	var forwarder string
	wait.For(t, "one node forwards all records", func() bool {
		sent := func(name string) float64 {
			return cluster.Total(c.Nodes[name].Metrics(), "btrlog_node_forwarded_packets_total", "sent")
		}
		b1, b2 := sent("b1"), sent("b2")
		crossings(t, client, w, 100)
		b1, b2 = sent("b1")-b1, sent("b2")-b2
		if forwarder = "b1"; b2 > b1 {
			forwarder = "b2"
		}
		return min(b1, b2) == 0 && max(b1, b2) >= 10
	})
	c.Stop(forwarder)
	crossings(t, client, w, 100) // the quorum needs the forwarder's peer
	wait.For(t, "the client counts a fallback or a direct message", func() bool {
		m := client.Metrics()
		return cluster.Total(m, "btrlog_client_forward_fallbacks_total", "")+
			cluster.Total(m, "btrlog_client_forwardable_messages_total", "direct") > 0
	})
}

func TestAMoveCopiesRecordsThroughAForwarder(t *testing.T) {
	eachMode(t, func(t *testing.T, c *cluster.Cluster) {
		startZones(c, allOfThree.Nodes...)
		client, logs := c.Client(inZoneA), 0
		wait.For(t, "a move sends its records into zone b once", func() bool {
			logs++
			name := fmt.Sprint("orders", logs)
			c.Create(client, name, btrlog.LogOptions{Nodes: []string{"a1"}})
			w := c.Writer(client, name)
			for range 10 {
				crossings(t, client, w, 1000) // more units than may be in flight
			}
			before := cluster.Total(client.Metrics(), "btrlog_client_zone_bytes_total", "b")
			moved, err := client.OpenWriter(cluster.Patient(t), name, btrlog.WriterOptions{Nodes: allOfThree.Nodes[1:]})
			cluster.Must(t, err)
			cluster.Must(t, moved.Close(cluster.Patient(t)))
			return cluster.Total(client.Metrics(), "btrlog_client_zone_bytes_total", "b")-before < 1.7*100*1000
		})
	})
}

func TestSomeClientsNeverForward(t *testing.T) {
	for name, change := range map[string]func(*btrlog.Config){
		"switched off":   func(cfg *btrlog.Config) { cfg.NoForwarding = true },
		"in that zone":   func(cfg *btrlog.Config) { cfg.Zone = "b" },
		"without a zone": func(cfg *btrlog.Config) { cfg.Zone = "" },
	} {
		t.Run(name, func(t *testing.T) {
			c := cluster.New(t)
			startZones(c, allOfThree.Nodes...)
			client := c.Client(inZoneA, change)
			c.Create(client, "orders", allOfThree)
			crossings(t, client, c.Writer(client, "orders"), 1024)
			if n := c.Total("btrlog_node_forwarded_packets_total", ""); n != 0 {
				t.Errorf("the nodes were asked to forward %.0f packets", n)
			}
			if n := c.Total("btrlog_node_cross_zone_received_bytes_total", ""); (n > 0) != (name != "without a zone") {
				t.Errorf("the nodes count %.0f bytes from other zones", n)
			}
		})
	}
}

func TestForwardingDoesNotAllocate(t *testing.T) {
	eachMode(t, func(t *testing.T, c *cluster.Cluster) {
		startZones(c, allOfThree.Nodes...)
		client := c.Client(inZoneA)
		c.Create(client, "orders", allOfThree)
		w, record := c.Writer(client, "orders"), make([]byte, 1024)
		wait.For(t, "records cross once", func() bool { return crossings(t, client, w, 1024) < 1.7 })
		defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
		runtime.MemProfileRate = 1
		const appends = 200
		wait.For(t, "forwarded appends allocate nothing", func() bool {
			allocated, forwarded := forwardingAllocations(), c.Total("btrlog_node_forwarded_received_total", "")
			for range appends {
				lsn, err := w.Append(t.Context(), record)
				cluster.Must(t, err)
				cluster.Must(t, w.Sync(t.Context(), lsn))
			}
			return c.Total("btrlog_node_forwarded_received_total", "")-forwarded > appends/2 &&
				forwardingAllocations()-allocated < appends/10
		})
	})
}

// forwardingAllocations returns the number of allocations so far that the forwarding code has made.
func forwardingAllocations() (sum int64) {
	runtime.GC()
	runtime.GC() // the profile lags by two cycles
	n, _ := runtime.MemProfile(nil, true)
	records := make([]runtime.MemProfileRecord, n+1000)
	n, _ = runtime.MemProfile(records, true)
	for _, r := range records[:n] {
		if slices.ContainsFunc(r.Stack(), func(pc uintptr) bool {
			file, _ := runtime.FuncForPC(pc - 1).FileLine(pc - 1)
			return strings.HasSuffix(file, "/forward.go") || strings.HasSuffix(file, "/relay.go")
		}) && !slices.ContainsFunc(r.Stack(), func(pc uintptr) bool {
			return strings.HasSuffix(runtime.FuncForPC(pc-1).Name(), ".Metrics")
		}) {
			sum += r.AllocObjects
		}
	}
	return sum
}
