package btrlog

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// Client.Metrics reports the latency of these stages of an append. Each record is counted in every
// stage when it commits.
const (
	// stageQueue is the wait for window space before the LSN is assigned. It is usually zero.
	stageQueue = iota
	// stageQuorum is the time from LSN assignment to commit.
	stageQuorum
	// stageTotal is the sum of the other two stages.
	stageTotal
	stages
)

var stageNames = [stages]string{"queue", "quorum", "total"}

// mode is a log's durability as an array index. It keeps the latencies of Memory and Disk logs
// apart.
type mode uint8

const (
	modeDisk mode = iota
	modeMemory
	modes
)

var modeNames = [modes]Durability{Disk, Memory}

func modeOf(d Durability) mode {
	if d == Memory {
		return modeMemory
	}
	return modeDisk
}

// Reasons for which writers end.
const (
	endClosed  = iota // by Writer.Close
	endFenced         // another open took the log
	endDeleted        // the log was deleted
	endLost           // no quorum at its epoch, or its window was lost
	endClient         // by Client.Close
	endings
)

var endingNames = [endings]string{"closed", "fenced", "deleted", "lost", "client_closed"}

// counters holds a Client's metrics. All fields are atomic, so reading them never blocks a writer.
type counters struct {
	stages    [modes][stages]metrics.Histogram
	appended  [modes]atomic.Uint64 // LSNs assigned
	refused   [protocol.StatusEnd]atomic.Uint64
	ended     [endings]atomic.Uint64
	opens     [2]atomic.Uint64 // succeeded, failed
	open      metrics.Histogram
	fallbacks atomic.Uint64 // from forwarded to direct messages
}

// stamps is a ring buffer of the times at which uncommitted LSNs were assigned. It grows with the
// number of records in flight, and is freed when the writer is idle.
type stamps struct{ ring []stamp }

type stamp struct{ assigned, queued protocol.Time }

const minStamps = 16

func (s *stamps) at(x protocol.LSN) *stamp { return &s.ring[uint64(x)&uint64(len(s.ring)-1)] }

// add records the time t for the LSNs [first, last]. It may overwrite the entries of LSNs that are
// already committed.
func (s *stamps) add(committed, first, last protocol.LSN, t stamp) {
	for need := int(last - committed); need > len(s.ring); {
		old := *s
		s.ring = make([]stamp, max(minStamps, 2*len(old.ring)))
		for x := first - 1; x > committed && len(old.ring) > 0; x-- {
			*s.at(x) = *old.at(x)
		}
	}
	for x := first; x <= last; x++ {
		*s.at(x) = t
	}
}

// countCommit records the latencies of the newly committed LSNs (from, through]. Callers hold mu.
func (w *Writer) countCommit(now protocol.Time, from, through protocol.LSN) {
	if len(w.stamps.ring) == 0 {
		return
	}
	h := &w.client.counters.stages[w.mode]
	for x := from + 1; x <= through; {
		// The records of a batch have the same stamp, so count them together.
		t, n := *w.stamps.at(x), uint64(1)
		for x++; x <= through && *w.stamps.at(x) == t; x++ {
			n++
		}
		wait := time.Duration(max(0, now-t.assigned))
		h[stageQueue].Observe(time.Duration(t.queued), n)
		h[stageQuorum].Observe(wait, n)
		h[stageTotal].Observe(wait+time.Duration(t.queued), n)
	}
}

// countEnd records why a writer ended.
func (c *Client) countEnd(e *Error) {
	i := endLost
	switch {
	case e.Kind == ErrFenced:
		i = endFenced
	case e.Kind == ErrNotFound:
		i = endDeleted
	case errors.Is(e.Err, errClientClosed):
		i = endClient
	case e.Kind == ErrClosed:
		i = endClosed
	}
	c.counters.ended[i].Add(1)
}

func (c *Client) countOpen(began time.Time, err error) {
	if err != nil {
		c.counters.opens[1].Add(1)
		return
	}
	c.counters.opens[0].Add(1)
	c.counters.open.Observe(time.Since(began), 1)
}

func (c *counters) refusal(s protocol.Status) {
	if s != protocol.StatusOK && s < protocol.StatusEnd {
		c.refused[s].Add(1)
	}
}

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
	s := Stats{Connections: c.transport.Stats().Connections}
	if o, ok := c.store.(interface{ Connections() int }); ok {
		s.Connections += o.Connections()
	}
	for _, e := range c.transport.Endpoints() {
		if w, ok := e.Handler().(writerHandler); ok {
			w.addTo(&s)
		}
	}
	return s
}

func (w *Writer) addTo(s *Stats) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return
	}
	s.Writers++
	s.Window += int64(w.result.Config.Settings.Window)
	s.WindowInUse += int64(w.machine.Next() - 1 - w.machine.Committed())
	s.WaitingForCommit += len(w.syncs)
	s.WaitingForSpace += len(w.space.waiters)
	if w.space.awake != nil {
		s.WaitingForSpace++
	}
	s.WatermarkLag += int64(w.machine.WatermarkLag())
	records, bytes := w.machine.Retained()
	s.RetainedRecords += int64(records)
	s.RetainedBytes += int64(bytes)
	for i := range w.peers {
		messages, bytes := w.peers[i].Queued()
		s.QueuedMessages += messages
		s.QueuedBytes += int64(bytes)
	}
}

// The metrics of a client.
var (
	clientAppend = &metrics.Desc{
		Name:   "btrlog_client_append_seconds",
		Kind:   metrics.Distribution,
		Unit:   "seconds",
		Labels: []string{"stage", "durability"},
		Help: "Latency of committed records by stage: waiting for window space (queue), " +
			"from LSN assignment to commit (quorum), and both together (total). " +
			"Logs with memory durability acknowledge records before they are on disk.",
	}
	clientAppended = &metrics.Desc{
		Name:   "btrlog_client_appended_records_total",
		Kind:   metrics.Counter,
		Unit:   "records",
		Labels: []string{"durability"},
		Help:   "Records that were assigned an LSN.",
	}
	clientWriters = &metrics.Desc{
		Name: "btrlog_client_writers",
		Kind: metrics.Gauge,
		Unit: "writers",
		Help: "Open writers.",
	}
	clientEnded = &metrics.Desc{
		Name:   "btrlog_client_writers_ended_total",
		Kind:   metrics.Counter,
		Unit:   "writers",
		Labels: []string{"reason"},
		Help: "Writers that ended, by reason: closed, fenced by another open, log deleted, quorum lost, " +
			"or client closed.",
	}
	clientOpens = &metrics.Desc{
		Name:   "btrlog_client_opens_total",
		Kind:   metrics.Counter,
		Unit:   "opens",
		Labels: []string{"outcome"},
		Help:   "Calls to OpenWriter and Reopen, by outcome: ok or failed.",
	}
	clientOpenSeconds = &metrics.Desc{Name: "btrlog_client_open_seconds", Kind: metrics.Distribution, Unit: "seconds",
		Help: "Latency of successful opens."}
	clientWindow = &metrics.Desc{Name: "btrlog_client_window_records", Kind: metrics.Gauge, Unit: "records",
		Help: "Total window size of all open writers."}
	clientInUse = &metrics.Desc{Name: "btrlog_client_window_in_use_records", Kind: metrics.Gauge, Unit: "records",
		Help: "Records that have an LSN but are not yet committed, summed over all open writers."}
	clientWaiting = &metrics.Desc{
		Name:   "btrlog_client_waiting",
		Kind:   metrics.Gauge,
		Unit:   "goroutines",
		Labels: []string{"for"},
		Help:   "Goroutines that wait in Append for space, or in Sync for a commit.",
	}
	clientQueued = &metrics.Desc{Name: "btrlog_client_queued_messages", Kind: metrics.Gauge, Unit: "messages",
		Help: "Messages too large for a datagram that are queued or in flight over HTTP."}
	clientQueuedBytes = &metrics.Desc{
		Name: "btrlog_client_queued_bytes",
		Kind: metrics.Gauge,
		Unit: "bytes",
		Help: "Total size of the messages queued or in flight over HTTP.",
	}
	clientLag = &metrics.Desc{Name: "btrlog_client_watermark_lag_records", Kind: metrics.Gauge, Unit: "records",
		Help: "Committed records whose commit a node has not confirmed yet, summed over writers and nodes."}
	clientRetained = &metrics.Desc{Name: "btrlog_client_retained_records", Kind: metrics.Gauge, Unit: "records",
		Help: "Records that writers keep in memory, for slow nodes and for their own reads."}
	clientRetainedBytes = &metrics.Desc{
		Name: "btrlog_client_retained_bytes",
		Kind: metrics.Gauge,
		Unit: "bytes",
		Help: "Total size of the records that writers keep in memory.",
	}
	clientRefusals = &metrics.Desc{
		Name:   "btrlog_client_refusals_total",
		Kind:   metrics.Counter,
		Unit:   "answers",
		Labels: []string{"reason"},
		Help: "Append and open requests refused by a node, by reason. If the node was not activated, " +
			"the client responds by activating it.",
	}
	clientDatagrams = &metrics.Desc{
		Name:   "btrlog_client_datagrams_total",
		Kind:   metrics.Counter,
		Unit:   "datagrams",
		Labels: []string{"event"},
		Help: "UDP datagrams by event: sent, received, send_dropped (buffer full), send_failed, unreadable, " +
			"or unauthenticated (forged, replayed, or late for its session).",
	}
	clientShared = &metrics.Desc{
		Name: "btrlog_client_shared_sends_total",
		Kind: metrics.Counter,
		Unit: "sends",
		Help: "Sends to one shard that carried messages of several logs.",
	}
	clientCalls = &metrics.Desc{
		Name:   "btrlog_client_system_calls_total",
		Kind:   metrics.Counter,
		Unit:   "calls",
		Labels: []string{"call"},
		Help:   "System calls on the UDP socket: poll, receive and send. Sends include retransmissions.",
	}
	clientExpiry = &metrics.Desc{
		Name:   "btrlog_client_credential_expiry_seconds",
		Kind:   metrics.Gauge,
		Unit:   "seconds",
		Labels: []string{"credential"},
		Help:   "Time until the client's certificate or token expires, or the longest-lived CA that it trusts.",
	}
	clientConnections = &metrics.Desc{
		Name: "btrlog_client_connections",
		Kind: metrics.Gauge,
		Unit: "connections",
		Help: "Open TCP connections to nodes.",
	}
)

// clientDescs lists the client's metrics in output order.
var clientDescs = append([]*metrics.Desc{
	clientAppend, clientAppended, clientWriters, clientEnded, clientOpens, clientOpenSeconds, clientWindow, clientInUse,
	clientWaiting, clientQueued, clientQueuedBytes, clientLag, clientRetained, clientRetainedBytes, clientRefusals,
	clientDatagrams, clientShared, clientCalls, clientConnections, clientExpiry, clientZoneBytes, clientForwarded,
	clientFallbacks,
}, storecount.Descs...)

// MetricDescs describes the metrics that [Client.Metrics] returns. The caller must not modify the
// result.
func MetricDescs() []*metrics.Desc { return clientDescs }

// Metrics returns the current values of the client's metrics. Use [metrics.Write] to serve them in
// the Prometheus text format, or register them with the integrations/prometheus module. Metrics are
// always recorded, at the cost of a few atomic additions per record.
func (c *Client) Metrics() []metrics.Family {
	var l metrics.List
	k := &c.counters
	for m := range modes {
		for s := range stages {
			l.AddHistogram(clientAppend, k.stages[m][s].Snapshot(), stageNames[s], string(modeNames[m]))
		}
		l.Add(clientAppended, float64(k.appended[m].Load()), string(modeNames[m]))
	}
	s := c.Stats()
	l.Add(clientWriters, float64(s.Writers))
	for i, name := range endingNames {
		l.Add(clientEnded, float64(k.ended[i].Load()), name)
	}
	l.Add(clientOpens, float64(k.opens[0].Load()), "ok")
	l.Add(clientOpens, float64(k.opens[1].Load()), "failed")
	l.AddHistogram(clientOpenSeconds, k.open.Snapshot())
	l.Add(clientWindow, float64(s.Window))
	l.Add(clientInUse, float64(s.WindowInUse))
	l.Add(clientWaiting, float64(s.WaitingForSpace), "space")
	l.Add(clientWaiting, float64(s.WaitingForCommit), "commit")
	l.Add(clientQueued, float64(s.QueuedMessages))
	l.Add(clientQueuedBytes, float64(s.QueuedBytes))
	l.Add(clientLag, float64(s.WatermarkLag))
	l.Add(clientRetained, float64(s.RetainedRecords))
	l.Add(clientRetainedBytes, float64(s.RetainedBytes))
	for i := protocol.StatusOK + 1; i < protocol.StatusEnd; i++ {
		l.Add(clientRefusals, float64(k.refused[i].Load()), i.String())
	}
	u := c.transport.Stats()
	for _, d := range []struct {
		event string
		n     uint64
	}{
		{"sent", u.Sent},
		{"received", u.Received},
		{"send_dropped", u.SendDropped},
		{"send_failed", u.SendFailed},
		{"unreadable", u.Unreadable},
		{"unauthenticated", u.Unauthenticated},
	} {
		l.Add(clientDatagrams, float64(d.n), d.event)
	}
	for _, k := range []struct {
		call string
		n    uint64
	}{{"poll", u.PollCalls}, {"receive", u.ReceiveCalls}, {"send", u.SendCalls}} {
		l.Add(clientCalls, float64(k.n), k.call)
	}
	l.Add(clientShared, float64(u.Shared))
	c.addZoneMetrics(&l, u)
	l.Add(clientConnections, float64(s.Connections))
	if c.credentials != nil {
		for _, e := range c.credentials.Current().Expiries() {
			l.Add(clientExpiry, time.Until(e.Until).Seconds(), e.What)
		}
	}
	c.requests.metadata.Collect(&l)
	c.requests.archive.Collect(&l)
	failing, _ := c.requests.health.Failing()
	l.Add(storecount.Failing, failing.Seconds())
	return l.Families()
}

// requests counts the client's requests to the object store.
type requests struct {
	health            storecount.Health
	metadata, archive *storecount.Counter
}
