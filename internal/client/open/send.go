package open

import (
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// sendAll queues the opener's messages.
func (l *link) sendAll(now protocol.Time, out *transport.Outbox, sends []protocol.OpenSend) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(sends) > 0 {
		n := 1
		if len(sends) > 1 && readsTail(sends[1].Msg) && sends[1].To == sends[0].To {
			n = 2
		}
		if len(sends[0].Also) > 0 {
			l.forward(now, out, sends[0])
		} else {
			l.send(out, sends[:n])
		}
		sends = sends[n:]
	}
}

// readsTail reports whether m is the tail fetch that accompanies an Open.
func readsTail(m protocol.Request) bool {
	f, ok := m.(*protocol.Fetch)
	return ok && f.From == 0
}

// send sends one message, or an Open together with its tail fetch. The pair shares a packet, so the
// node needs only one forced commit.
//
// The first attempt uses UDP if the message fits, and HTTP otherwise. Retries use both, so the open
// succeeds even if UDP is blocked or the reply is too large for a datagram.
func (l *link) send(out *transport.Outbox, sends []protocol.OpenSend) {
	p := l.nodes[sends[0].To]
	if p == nil {
		return
	}
	key, kind := openKey{sends[0].To, transport.KeyOf(sends[0].Msg)}, sends[0].Msg.MessageKind()
	try := 0
	if kind == protocol.KindAppend { // too numerous to track in l.tries
		if sends[0].Again {
			try = 1
		}
	} else {
		try = l.tries[key]
		l.tries[key]++
	}
	if try > 1 {
		p.Relocate()
	}
	var tailRead protocol.Request
	if len(sends) > 1 {
		tailRead = sends[1].Msg
	}
	sent := kind != protocol.KindFetch && p.SendDatagram(out, sends[0].Msg, tailRead)
	if !sent || try > 0 {
		for _, s := range sends {
			l.post(p, s.Msg)
		}
	}
}

// post sends a message over HTTP, where the reply is not limited to one datagram.
func (l *link) post(p *transport.Peer, m protocol.Request) {
	if err := p.Post(m); err != nil {
		l.conn.Log.Error("btrlog: cannot encode a message of an open", "log", l.log, "node", string(p.Node.ID),
			"error", err)
	}
}

// forward sends an opener's message through a forwarder, and directly to the recipients that the
// forwarder cannot reach. Callers hold mu.
func (l *link) forward(now protocol.Time, out *transport.Outbox, s protocol.OpenSend) {
	var reached protocol.Members
	peers := make([]*transport.Peer, len(s.Also))
	for i, member := range s.Also {
		peers[i] = l.nodes[member.Node]
	}
	if key := (openKey{s.To, transport.KeyOf(s.Msg)}); l.tries[key] == 0 { // retries go directly
		if m, err := l.conn.Transport.Encode(out, s.Msg); err == nil { // send reports the error
			reached = l.nodes[s.To].Forward(now, out, m, peers, 1<<len(peers)-1)
		}
		if reached != 0 && s.Msg.MessageKind() != protocol.KindAppend {
			l.tries[key]++
		}
	}
	if reached == 0 {
		l.send(out, []protocol.OpenSend{s})
	}
	for i, member := range s.Also {
		if !reached.Has(i) {
			l.send(out, []protocol.OpenSend{{To: member.Node, Msg: protocol.Readdressed(s.Msg, member.Incarnation)}})
		}
	}
}
