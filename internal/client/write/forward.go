package btrlog

import (
	"maps"
	"slices"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// forwardingZone returns the zone that the state machines use to choose forwarders. It is empty if
// all messages must go directly.
func (c *Client) forwardingZone() string {
	if c.config.NoForwarding || !c.transport.ZonesKnown() {
		return ""
	}
	return c.config.Zone
}

func (c *Client) countFallbacks(n int) {
	if n > 0 {
		c.counters.fallbacks.Add(uint64(n))
	}
}

// forwardControl sends an activation or a watermark through a forwarder. Callers hold mu.
func (w *Writer) forwardControl(now protocol.Time, out *transport.Outbox, s protocol.Send) error {
	m, err := w.client.transport.Encode(out, w.control(s))
	if err != nil {
		return err
	}
	for s.Node = range w.forward(now, out, m, s).All() {
		if err := w.peers[s.Node].Send(now, out, w.control(s)); err != nil {
			return err
		}
	}
	return nil
}

// forward sends m through a forwarder if s asks for that. It returns the recipients of s that still
// need a direct message. Callers hold mu.
func (w *Writer) forward(
	now protocol.Time, out *transport.Outbox, m *transport.Message, s protocol.Send,
) protocol.Members {
	if s.Also != 0 {
		if reached := w.peers[s.Node].Forward(now, out, m, w.peers, s.Also); reached != 0 {
			return s.Also &^ reached
		}
	}
	return s.Also | 1<<s.Node
}

// forward sends an opener's message through a forwarder, and directly to the recipients that the
// forwarder cannot reach. Callers hold mu.
func (call *openCall) forward(now protocol.Time, out *transport.Outbox, s protocol.OpenSend) {
	var reached protocol.Members
	peers := make([]*transport.Peer, len(s.Also))
	for i, member := range s.Also {
		peers[i] = call.nodes[member.Node]
	}
	if key := (openKey{s.To, transport.KeyOf(s.Msg)}); call.tries[key] == 0 { // retries go directly
		if m, err := call.client.transport.Encode(out, s.Msg); err == nil { // send reports the error
			reached = call.nodes[s.To].Forward(now, out, m, peers, 1<<len(peers)-1)
		}
		if reached != 0 && s.Msg.MessageKind() != protocol.KindAppend {
			call.tries[key]++
		}
	}
	if reached == 0 {
		call.send(out, []protocol.OpenSend{s})
	}
	for i, member := range s.Also {
		if !reached.Has(i) {
			call.send(out, []protocol.OpenSend{{To: member.Node, Msg: protocol.Readdressed(s.Msg, member.Incarnation)}})
		}
	}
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
	bytes := c.transport.ZoneBytes()
	bytes[c.config.Zone] += 0 // the metric exists before the first message
	for _, zone := range slices.Sorted(maps.Keys(bytes)) {
		l.Add(clientZoneBytes, float64(bytes[zone]), c.config.Zone, zone)
	}
	l.Add(clientForwarded, float64(s.Forwarded), "forwarded")
	l.Add(clientForwarded, float64(s.NotForwarded), "direct")
	l.Add(clientFallbacks, float64(c.counters.fallbacks.Load()))
}
