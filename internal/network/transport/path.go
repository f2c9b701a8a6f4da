package transport

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// narrowFor is how long large datagrams are avoided. The period is limited because a slow node can
// be mistaken for a path that drops large datagrams.
const narrowFor = protocol.Time(time.Minute)

// path holds what the client has learned about the network between itself and one node.
//
// A silent node may be dead, or a firewall may drop UDP. To find out, the client repeats one
// message by HTTP. If the HTTP reply comes before any datagram, all messages go by TCP as well as
// by UDP. The client stops this duplication as soon as a datagram arrives from the node.
type path struct {
	narrowUntil atomic.Int64 // until then datagrams stay within wire.SafeDatagramBytes; 0 if not narrow
	udp         atomic.Int32
	nextProbe   atomic.Int64
}

// States of path.udp.
const (
	udpWorks = iota
	udpSuspect
	udpBlocked
)

func (p *path) blocksUDP() bool  { return p.udp.Load() == udpBlocked }
func (p *path) datagramArrived() { p.udp.Store(udpWorks) }
func (p *path) httpSucceeded()   { p.udp.CompareAndSwap(udpSuspect, udpBlocked) }
func (p *path) httpFailed()      { p.udp.Store(udpWorks) } // TCP does no better

// beginProbe reports whether the caller may probe by HTTP. All logs share the limit on probes, so a
// dead node costs a few connection attempts per second.
func (p *path) beginProbe(now protocol.Time) bool {
	next := p.nextProbe.Load()
	if int64(now) < next || !p.nextProbe.CompareAndSwap(next, int64(now+fallbackAfter)) {
		return false
	}
	p.udp.CompareAndSwap(udpWorks, udpSuspect)
	return true
}

// limit returns the size of the largest datagram that is expected to arrive, in bytes.
func (p *path) limit(at *location) int {
	if p.narrowUntil.Load() != 0 {
		return min(at.limit, wire.SafeDatagramBytes)
	}
	return at.limit
}

// largeDatagrams counts one peer's datagrams above wire.SafeDatagramBytes.
type largeDatagrams struct {
	sent, resent int

	trials  int           // how many more must be lost before the path is blamed
	trial   protocol.LSN  // the append that went both by TCP and in a datagram, or 0
	ackedAt protocol.Time // of its first copy, or 0
}

// A node that is dead, slow or flooded causes retransmissions too. So the path is blamed only after
// narrowTrials appends that were sent both ways, and had no second ack within trialPatience.
const (
	narrowTrials  = 3
	trialPatience = protocol.Time(time.Second)
)

// countLarge records a large datagram. If most large datagrams have to be retransmitted, it lowers
// the path's size limit.
func (p *Peer) countLarge(now protocol.Time, again bool) {
	path, d := &p.Node.path, &p.large
	if until := path.narrowUntil.Load(); until != 0 {
		if int64(now) < until {
			return
		}
		path.narrowUntil.Store(0)
	}
	if !again {
		if d.sent++; d.sent >= 1024 {
			d.sent, d.resent = d.sent/2, d.resent/2
		}
		return
	}
	if d.resent++; d.resent >= 4 && 2*d.resent > d.sent {
		*d = largeDatagrams{trials: narrowTrials}
		path.narrowUntil.Store(int64(now + narrowFor))
		p.endpoint.transport.cfg.Log.Debug("btrlog: a node needs many retransmissions; large appends go by TCP",
			"node", string(p.Node.ID))
	}
}

// beginTrial reports whether a large append that goes by TCP should also go in a datagram. It first
// judges the previous trial.
func (p *Peer) beginTrial(now protocol.Time, lsn protocol.LSN) bool {
	d := &p.large
	if d.trials == 0 || d.trial != 0 && (d.ackedAt == 0 || now-d.ackedAt < trialPatience) {
		return false
	}
	if d.trial != 0 {
		d.trials--
	}
	if d.trials == 0 {
		p.endpoint.transport.cfg.Log.Repeat(slog.LevelWarn, string(p.Node.ID),
			"btrlog: a node answers by TCP, but large datagrams do not reach it; using TCP for them; "+
				"'btrlog doctor' measures the path's MTU", "node", string(p.Node.ID), "limit", wire.SafeDatagramBytes)
		return false
	}
	d.trial, d.ackedAt = lsn, 0
	return true
}

// onAck ends the trials if both copies of an append have arrived.
func (d *largeDatagrams) onAck(now protocol.Time, first protocol.LSN) {
	switch {
	case first != d.trial:
	case d.ackedAt == 0:
		d.ackedAt = now
	default:
		d.trials = 0
	}
}
