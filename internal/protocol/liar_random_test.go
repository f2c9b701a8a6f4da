package protocol

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
)

var liarSeeds = flag.Int("liar-seeds", 300, "how many seeds the test with a lying node runs")

// liarSim runs the real machines with one node that changes any field of any reply, except for its
// incarnation and the records themselves. One honest node, the laggard, misses appends and replies
// late. The others get every message.
type liarSim struct {
	*world
	rng           *rand.Rand
	liar, laggard string
	percent       int // of the fields that are changed
	log           map[LSN]string
	acked, next   LSN
	current       *client
	sent          int // messages since the last open began
	harm          error
	lied          int
}

// number draws an LSN or an epoch near a true value, or an extreme one.
func (s *liarSim) number(truth uint64) uint64 {
	near := uint64(s.rng.IntN(2 * int(s.settings.Window)))
	choices := []uint64{0, truth + 1, truth - 1, truth + near, truth - min(truth, near), uint64(s.next) + near,
		uint64(s.next) - min(uint64(s.next), near), uint64(s.reg.epoch), 1 << 30, uint64(MaxLSN), ^uint64(0)}
	return choices[s.rng.IntN(len(choices))]
}

func (s *liarSim) falsify(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Name != "Incarnation" {
				s.falsify(v.Field(i))
			}
		}
		return
	case s.rng.IntN(100) >= s.percent:
		return
	case v.Type() == reflect.TypeFor[[]Record]():
		from := s.rng.IntN(v.Len()+1) * s.rng.IntN(2)
		v.Set(v.Slice(from, from+s.rng.IntN(v.Len()-from+1)))
	case v.Kind() == reflect.Slice:
		s.falsifyList(v)
	case v.Kind() == reflect.Uint8:
		v.SetUint(uint64(s.rng.IntN(int(StatusEnd))))
	case v.CanUint():
		v.SetUint(s.number(v.Uint()))
	}
	s.lied++
}

// falsifyList changes a list of extents or ranges, mostly to one that looks valid.
func (s *liarSim) falsifyList(v reflect.Value) {
	n := s.rng.IntN(v.Len() + 1)
	list := reflect.AppendSlice(reflect.Zero(v.Type()), v.Slice(0, n))
	if s.rng.IntN(3) > 0 {
		e := reflect.New(v.Type().Elem()).Elem()
		from := max(1, uint64(s.acked)-min(uint64(s.acked), uint64(s.rng.IntN(30))))
		e.Field(0).SetUint(from)
		e.Field(1).SetUint(s.number(from))
		if e.NumField() > 2 {
			e.Field(2).SetUint(uint64(s.reg.history.Last().Epoch) + uint64(s.rng.IntN(2)))
		}
		if list = reflect.Append(list, e); s.rng.IntN(4) == 0 {
			s.falsify(list.Index(list.Len() - 1))
		}
	}
	v.Set(list)
}

func (s *liarSim) tamper(from string, m Message) Message {
	s.sent++
	if c := s.current; c != nil && c.opener != nil && len(c.opener.choices) > maxLoneWindows*int(s.settings.Window) {
		s.fail("the open has a tail of %d records", len(c.opener.choices))
	}
	if from != s.liar {
		return m
	}
	if s.rng.IntN(100) < s.percent/2 {
		return nil
	}
	s.falsify(reflect.ValueOf(m).Elem())
	return m
}

func (s *liarSim) fail(format string, args ...any) {
	if s.harm == nil {
		s.harm = fmt.Errorf(format, args...)
	}
}

func (s *liarSim) want(x LSN) string { return s.log[x] }

// takeOver opens the log with a new client, or reopens it. It may replace the laggard.
func (s *liarSim) takeOver() {
	if s.current == nil || s.current.dead {
		s.current = &client{name: fmt.Sprint("w", len(s.clients)), given: map[LSN]string{}}
		s.clients = append(s.clients, s.current)
	}
	c, target, old := s.current, slices.Clone(s.reg.ensemble), s.laggard
	if s.rng.IntN(3) == 0 {
		s.laggard = fmt.Sprint("n", len(s.nodes))
		target[target.Index(s.node(old).inc)] = Member{Node: NodeID(s.laggard), Incarnation: s.addNode(s.laggard).inc}
	}
	s.holds, s.sent = []string{old + "->", s.laggard + "->"}, 0
	opened := c.opened
	if err := s.open(c, target, s.reg.qw, nil); err != nil {
		s.fail("open: %v", err)
	}
	s.run(Time(s.rng.IntN(300)) * Millisecond)
	s.holds = nil
	for _, p := range s.net {
		p.held = false
	}
	for end := s.now + s.deadline; c.opener != nil && s.now <= end; {
		s.run(50 * Millisecond)
	}
	switch {
	case c.opened == opened:
		s.fail("the open fails: %v", c.lastErr)
	case c.writer.Committed() < s.acked || c.writer.Committed() >= s.next:
		s.fail("tail %d, but %d is committed and %d was assigned", c.writer.Committed(), s.acked, s.next-1)
	case s.sent > 500+50*int(s.next):
		s.fail("the open of a log of %d records took %d messages", s.next-1, s.sent)
	default:
		s.acked, s.next = c.writer.Committed(), c.writer.Next()
	}
}

func (s *liarSim) appendOne() {
	data := fmt.Sprint(s.current.name, ".", s.now, ".", s.next)
	if x, err := s.append(s.current, data); err == nil {
		s.log[x], s.next = data, x+1
	}
}

// write appends records, while honest nodes archive and a reader watches.
func (s *liarSim) write() {
	c, reader := s.current, &Merge{Rules: s.rules}
	link := c.name + "->" + s.laggard
	for range s.rng.IntN(50) {
		if s.rng.IntN(10) == 0 {
			s.cuts[link] = !s.cuts[link]
		}
		s.appendOne()
		s.run(Time(s.rng.IntN(4)) * Millisecond)
		if n := s.nodes[s.rng.IntN(len(s.nodes))]; s.rng.IntN(8) == 0 {
			s.put(s.snapshot(n, false))
			s.look(n)
		}
		replies := s.readAll(reader)
		tail, _, _ := reader.Tail(reader.Highest(replies), replies)
		if err := s.survives(s.liar, max(tail, reader.Known()), s.want); err != nil {
			s.fail("a reader's tail: %v", err)
		}
	}
	if s.rng.IntN(2) == 0 {
		s.cuts[link] = false
		if s.run(3000 * Millisecond); c.writer.Committed() != s.next-1 {
			s.fail("the writer has committed %d of %d", c.writer.Committed(), s.next-1)
		}
	}
	if s.cuts[link], s.acked = false, c.writer.Committed(); c.writer.Err() != nil {
		s.fail("the writer ends: %v", c.writer.Err())
	}
}

// die kills the writer while some appends have reached only some nodes.
func (s *liarSim) die() {
	for range s.rng.IntN(5) {
		s.appendOne()
	}
	s.current.dead = true
	s.net = slices.DeleteFunc(s.net, func(*packet) bool { return s.rng.IntN(2) == 0 })
	s.run(0)
}

func runLiar(seed uint64, rules Rules) *liarSim {
	s := &liarSim{world: newWorld(), rng: rand.New(rand.NewPCG(seed, 0x6c696172)), log: map[LSN]string{}, next: 1}
	shape := [][2]int{{3, 2}, {3, 2}, {3, 2}, {4, 3}, {5, 3}, {6, 4}}[s.rng.IntN(6)]
	s.rules, s.patience, s.deadline, s.lie = rules, DefaultPatience, 10_000*Millisecond, s.tamper
	s.percent = []int{2, 5, 10, 20, 50}[s.rng.IntN(5)]
	s.settings.Window, s.tail, s.entries = uint32(2+s.rng.IntN(14)), []int{0, 64}[s.rng.IntN(2)], s.rng.IntN(3)
	var names []string
	for i := range shape[0] {
		names = append(names, s.addNode(fmt.Sprint("n", i)).name)
	}
	s.reg.ensemble, s.reg.qw = s.members(names...), shape[1]
	order := s.rng.Perm(len(names))
	s.liar, s.laggard = names[order[0]], names[order[1]]
	for round := 0; round < 5 && s.harm == nil; round++ {
		if s.takeOver(); s.harm != nil {
			break
		}
		if err := s.survives(s.liar, s.acked, s.want); err != nil {
			s.fail("after the open: %v", err)
		}
		if s.write(); s.rng.IntN(4) > 0 {
			s.die()
		}
		// The oracle's other checks count on the liar's disk.
		if slices.ContainsFunc(s.oracle.bad, func(v string) bool { return strings.Contains(v, "come to rest") }) {
			s.fail("the machines exchange messages without end")
		}
	}
	return s
}

// With one node that lies at random, writers go on, opens find the committed log in bounded memory
// and steps, and readers take no LSN as committed that no honest node has (LY1).
func TestRandomLiar(t *testing.T) {
	first, last := uint64(1), uint64(*liarSeeds)
	if *simSeed != 0 {
		first, last = *simSeed, *simSeed
	}
	lies, records, failures := 0, 0, 0
	for seed := first; seed <= last && failures < 5; seed++ {
		s := runLiar(seed, Rules{})
		lies, records = lies+s.lied, records+int(s.acked)
		if s.harm != nil {
			failures++
			t.Error(violation.Errorf("%v\nrepeat with: go test ./internal/protocol -run TestRandomLiar -seed %d",
				s.harm, seed))
		}
		if *simSeed != 0 {
			t.Logf("liar %s, laggard %s\n%s\n%s", s.liar, s.laggard, s.takeEvents(), s.status())
		}
	}
	t.Logf("%d false fields, %d records committed", lies, records)
	if seeds := int(last - first + 1); seeds > 10 && (lies < 100*seeds || records < 50*seeds) {
		t.Error("the test does too little")
	}
}
