package protocol

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// inZones returns one member for each letter, which is the member's zone. A dash means no zone.
func inZones(zones string) (e Ensemble) {
	for i, z := range zones {
		e = append(e, Member{Node: NodeID(rune('a' + i)), Incarnation: Incarnation(100 + i), Zone: string(z)})
		if z == '-' {
			e[i].Zone = ""
		}
	}
	return e
}

// Whatever the router has learned, every member gets exactly the messages that were meant for it.
func TestRoutingKeepsEveryMessage(t *testing.T) {
	r, merged := rand.New(rand.NewPCG(1, 2)), 0
	for _, zones := range []string{"xxyyzz", "yyy", "x--yy", "yyyyyyyzzzzzzzx"} {
		e := inZones(zones)
		w := &Writer{router: newRouter(testLog, "x", e)}
		o := &Opener{cfg: OpenerConfig{Target: e}, router: newRouter(testLog, "x", e)}
		for range 2000 {
			o.now += Time(r.IntN(20)) * Millisecond
			var sends []Send
			var opens []OpenSend
			for k := range 3 * len(e) {
				i, x := k%len(e), LSN(1+k/len(e))
				if r.IntN(3) > 0 {
					w.router.heard(i)
					o.router.heard(i)
				}
				if r.IntN(5) > 0 {
					s := Send{Node: i, From: x, To: x, Again: r.IntN(10) == 0}
					sends = append(sends, s)
					opens = append(opens,
						OpenSend{To: e[i].Node, Again: s.Again, Msg: &Append{Incarnation: e[i].Incarnation, First: x}})
				}
			}
			var ofOpener []Send
			for _, s := range o.route(opens) {
				a := s.Msg.(*Append)
				one := Send{Node: e.Index(a.Incarnation), From: a.First, To: a.First, Again: s.Again}
				for _, m := range s.Also {
					one.Also |= 1 << e.Index(m.Incarnation)
				}
				ofOpener = append(ofOpener, one)
			}
			merged += checkRouted(t, e, sends, ofOpener) + checkRouted(t, e, sends, w.Route(o.now, slices.Clone(sends)))
		}
	}
	if merged == 0 {
		t.Error("nothing was forwarded")
	}
}

// checkRouted returns the number of forwarded messages.
func checkRouted(t *testing.T, e Ensemble, sends, routed []Send) (merged int) {
	t.Helper()
	left := slices.Clone(sends)
	for _, s := range routed {
		if s.Also != 0 && (s.Again || s.Also&^e.peersOf(s.Node, "x") != 0 || s.Also.Len() > MaxForwarded) {
			t.Fatalf("%+v must not be forwarded", s)
		}
		merged += s.Also.Len()
		for i := range (s.Also | 1<<s.Node).All() {
			k := slices.Index(left, Send{Node: i, From: s.From, To: s.To, Again: s.Again})
			if k < 0 {
				t.Fatalf("%+v became %+v, with an extra message to member %d", sends, routed, i)
			}
			left = slices.Delete(left, k, k+1)
		}
	}
	if len(left) > 0 {
		t.Fatalf("%+v became %+v, without %+v", sends, routed, left)
	}
	return merged
}

func TestDirectPauseDoublesAndResets(t *testing.T) {
	const rtt = 5 * Millisecond
	r, now := newRouter(testLog, "x", inZones("yy")), Time(1)
	silence := func(d Time, again bool) (pause Time) {
		r.heard(0)
		r.heard(1)
		_, also := r.choose(now, 0b11)
		peer := also.Len() * int(also>>1)
		now += d
		r.sending(now, peer, again, rtt)
		pause = max(0, r.routes[peer].directUntil-now)
		now += pause
		return pause
	}
	if silence(4*rtt-1, false) != 0 || silence(rtt-1, true) != 0 {
		t.Error("a peer counts as silent within the bound")
	}
	for _, want := range []Time{100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000} {
		if got := silence(4*rtt, false); got != want*Millisecond {
			t.Fatalf("the pause is %d ms, want %d", got/Millisecond, want)
		}
	}
	now += maxDirectPause
	if got := silence(rtt, true); got != minDirectPause {
		t.Errorf("after a long time without silence, the pause is %d ms", got/Millisecond)
	}
}

// A move has more units than may be in flight, and the acks of the two new nodes arrive one by one.
func TestALongCopyCrossesOnce(t *testing.T) {
	const records = 4 * maxUnitsInFlight
	for _, peerIsDown := range []bool{false, true} {
		s := &script{w: newWorld()}
		s.block("nodes a\nnode b\nnode c\nzones x=a,w1,w2 y=b,c\nset block=1\nopen w1\nrun")
		for range records {
			s.block("append w1 p\nrun")
		}
		w, crossed := s.w, 0
		w.patience = DefaultPatience
		w.lie = func(from string, m Message) Message {
			if _, ok := m.(*Append); ok && from == "w2" {
				crossed++
			}
			return m
		}
		if peerIsDown {
			s.block("crash c")
		}
		s.block("run 10ms\nkill w1\nopen w2 b c qw=1\nrun 5ms")
		if w.client("w2").opened != 1 || crossed != records {
			t.Errorf("peer is down: %v; %d opens within 5 ms, %d crossings for %d records",
				peerIsDown, w.client("w2").opened, crossed, records)
		}
	}
}
