package btrlog

import (
	"time"

	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/metrics"
)

// Stats describes the current state of a client. [Client.Metrics] includes the same values.
type Stats struct {
	// Writers is the number of open writers.
	Writers int
	// Window is the total window size of all writers, in records. WindowInUse is the number of
	// uncommitted records.
	Window, WindowInUse int64
	// WaitingForSpace counts the goroutines blocked in Append. WaitingForCommit counts those
	// blocked in Sync.
	WaitingForSpace, WaitingForCommit int
	// QueuedMessages and QueuedBytes measure the messages that are queued or in flight over HTTP.
	QueuedMessages int
	QueuedBytes    int64
	// WatermarkLag is how far a node's confirmed watermark is behind the writer's watermark, in
	// records. The lag is summed over all writers and their nodes.
	WatermarkLag int64
	// RetainedRecords and RetainedBytes measure the records that writers keep in memory. These
	// include all uncommitted records and the cache of committed ones.
	RetainedRecords int64
	RetainedBytes   int64
	// Connections is the number of open TCP connections to nodes, including connections used to
	// reach the object store through a node.
	Connections int
}

// Stats returns the client's current state. It briefly locks each open writer in turn.
func (c *Client) Stats() Stats {
	if c.several != nil {
		return Stats(c.several.Stats())
	}
	return Stats(write.StatsOf(c.inner.Conn))
}

// MetricDescs describes the metrics that [Client.Metrics] returns. The caller must not modify the
// result.
func MetricDescs() []*metrics.Desc { return client.MetricDescs() }

// Metrics returns the current values of the client's metrics. Use [metrics.Write] to serve them in
// the Prometheus text format, or register them with the integrations/prometheus module. Metrics are
// always recorded, at the cost of a few atomic additions per record.
func (c *Client) Metrics() []metrics.Family {
	if c.several != nil {
		return c.several.Metrics()
	}
	return c.inner.Metrics()
}

// ReaderStats counts the records that the scans and Follow have read, by source.
type ReaderStats struct {
	HotRecords  uint64 // from log nodes
	ColdRecords uint64 // from the object store
}

// Stats returns the counts since the reader was opened.
func (r *Reader) Stats() ReaderStats { return ReaderStats(r.inner.Stats()) }

// OpenTimes breaks down the duration of an open by stage (section 4.2 of the BtrLog paper). A stage
// with no work takes almost no time.
type OpenTimes struct {
	Token    time.Duration // read the metadata and acquire the epoch (first compare-and-swap)
	Fence    time.Duration // get durable promises and stored ranges from a read quorum
	Tail     time.Duration // fetch tail records that did not arrive with the promises
	Repair   time.Duration // rewrite the tail on a quorum, and copy records to new nodes
	Record   time.Duration // record the ensemble and history (second compare-and-swap)
	Activate time.Duration // durably activate the epoch on a quorum
}

// Total returns the sum of all stages.
func (t OpenTimes) Total() time.Duration {
	return t.Token + t.Fence + t.Tail + t.Repair + t.Record + t.Activate
}

// AppendTrace breaks down the latency of one append, as measured by the writer. [Config.TraceEvery]
// sets the sampling interval.
//
// The nodes sample the same LSNs, and serve their traces as JSON at GET /btrlog/v1/traces. To get
// the time spent in the network and in the kernels of the two hosts, subtract the durations of the
// node's apply and write stages from [NodeAck.After]. Each duration is measured on one host, so
// clocks need not be synchronised.
type AppendTrace struct {
	LSN   LSN
	Epoch Epoch
	Begun time.Time // when the record got its LSN
	// Queue is how long Append waited for window space before Begun.
	Queue time.Duration
	// Hold is the time from Begun until the record was put into a packet. Writer.Append describes
	// when records are held back.
	Hold time.Duration
	// Acks lists the acknowledgements that had arrived when the record committed, in arrival order.
	Acks []NodeAck
	// Commit is the time from Begun until the record was committed.
	Commit time.Duration
}

// NodeAck is an acknowledgement of a traced append.
type NodeAck struct {
	Node        string
	Incarnation uint64
	After       time.Duration // time since the record was first put into a packet
}

// Traces returns up to 512 of the most recent traces, oldest first. It omits appends that
// [Writer.Reopen] resent in a later epoch.
func (w *Writer) Traces() []AppendTrace {
	var out []AppendTrace
	for _, x := range w.inner.Traces() {
		t := AppendTrace{
			LSN: LSN(x.LSN), Epoch: Epoch(x.Epoch), Begun: x.Begun, Queue: x.Queue, Hold: x.Hold, Commit: x.Commit,
		}
		for _, a := range x.Acks {
			t.Acks = append(t.Acks, NodeAck(a))
		}
		out = append(out, t)
	}
	return out
}
