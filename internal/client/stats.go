package client

import (
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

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

// MetricDescs implements btrlog.MetricDescs.
func MetricDescs() []*metrics.Desc { return clientDescs }

// Metrics implements btrlog.Client.Metrics.
func (c *Client) Metrics() []metrics.Family {
	var l metrics.List
	k := &c.Counters
	for m := range conn.Modes {
		for s := range conn.Stages {
			l.AddHistogram(clientAppend, k.Stages[m][s].Snapshot(), conn.StageNames[s], string(conn.ModeNames[m]))
		}
		l.Add(clientAppended, float64(k.Appended[m].Load()), string(conn.ModeNames[m]))
	}
	s := write.StatsOf(c.Conn)
	l.Add(clientWriters, float64(s.Writers))
	for i, name := range conn.EndingNames {
		l.Add(clientEnded, float64(k.Ended[i].Load()), name)
	}
	l.Add(clientOpens, float64(k.Opens[0].Load()), "ok")
	l.Add(clientOpens, float64(k.Opens[1].Load()), "failed")
	l.AddHistogram(clientOpenSeconds, k.Open.Snapshot())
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
		l.Add(clientRefusals, float64(k.Refused[i].Load()), i.String())
	}
	u := c.Transport.Stats()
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
	if c.Credentials != nil {
		for _, e := range c.Credentials.Current().Expiries() {
			l.Add(clientExpiry, time.Until(e.Until).Seconds(), e.What)
		}
	}
	c.Requests.Metadata.Collect(&l)
	c.Requests.Archive.Collect(&l)
	failing, _ := c.Requests.Health.Failing()
	l.Add(storecount.Failing, failing.Seconds())
	return l.Families()
}

var (
	clientZoneBytes = &metrics.Desc{
		Name:   "btrlog_client_zone_bytes_total",
		Kind:   metrics.Counter,
		Unit:   "bytes",
		Labels: []string{"from", "to"},
		Help: "Bytes of messages sent from the client's zone to the nodes of each zone, without IP, UDP and TCP " +
			"headers. A client without a zone reports zero.",
	}
	clientForwarded = &metrics.Desc{
		Name:   "btrlog_client_forwardable_messages_total",
		Kind:   metrics.Counter,
		Unit:   "messages",
		Labels: []string{"path"},
		Help: "Messages that a forwarder was to pass to a peer, by path: forwarded, or direct because a session, " +
			"a stream or a shard's port was missing.",
	}
	clientFallbacks = &metrics.Desc{
		Name: "btrlog_client_forward_fallbacks_total",
		Kind: metrics.Counter,
		Unit: "fallbacks",
		Help: "Times that a node did not reply to forwarded messages, so that it got direct ones for a while.",
	}
)

func (c *Client) addZoneMetrics(l *metrics.List, s transport.Stats) {
	bytes := c.Transport.ZoneBytes()
	bytes[c.Config.Zone] += 0 // the metric exists before the first message
	for _, zone := range slices.Sorted(maps.Keys(bytes)) {
		l.Add(clientZoneBytes, float64(bytes[zone]), c.Config.Zone, zone)
	}
	l.Add(clientForwarded, float64(s.Forwarded), "forwarded")
	l.Add(clientForwarded, float64(s.NotForwarded), "direct")
	l.Add(clientFallbacks, float64(c.Counters.Fallbacks.Load()))
}
