package shard

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// pair is a node of two shards, each on its own disk, and a writer whose log begins in shard 0.
type pair struct {
	t      *testing.T
	mode   lst.Mode
	budget int64 // of shard 1
	disks  [2]*vfs.Mem
	cores  []*Core
	w      *writer
	owner  int
	acked  map[protocol.LSN]protocol.Epoch // and not archived
	frozen bool
}

const handedBytes = 30 << 10

// newPair stores records under two labels, with void copies and a hole: several chunks in all.
func newPair(t *testing.T, mode lst.Mode, seed uint64) *pair {
	p := &pair{t: t, mode: mode, w: newWriter(testLog), acked: map[protocol.LSN]protocol.Epoch{}}
	p.w.set.Window = 2
	p.w.set.SegmentBytes = 16 << 20
	for i := range p.disks {
		p.disks[i] = vfs.NewMem(vfs.MemOptions{Seed: seed + uint64(i)})
	}
	p.mustStart()
	do(t, p.cores[0], p.w.open(1), p.w.activate(1, 1))
	p.must(p.append(6))
	do(t, p.cores[0], p.w.open(2), p.w.activate(2, 5))
	delete(p.acked, 5)
	delete(p.acked, 6)
	p.must(p.append(8))
	p.w.append(1, 100)
	p.must(p.append(8))
	return p
}

func (p *pair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *pair) start() error {
	p.cores = nil
	for i, disk := range p.disks {
		opt := options(disk, p.mode)
		opt.Salvage = true
		opt.DiskBudgetBytes = int64(i) * p.budget
		c, _, err := Open(testDir, opt, testInc, protocol.Rules{}, 1)
		if err != nil {
			return err
		}
		p.cores = append(p.cores, c)
	}
	owners, _, err := Settle(p.cores, 1)
	p.owner = owners[testLog]
	return err
}

func (p *pair) mustStart() {
	p.t.Helper()
	p.must(p.start())
}

func (p *pair) cutPower() {
	for i := range p.disks {
		p.disks[i] = p.disks[i].Crash()
	}
}

func (p *pair) append(n int) error {
	a := p.w.append(n, handedBytes)
	c := p.cores[p.owner]
	c.Step(1, 5, a)
	answers, err := c.Commit(1)
	if err == nil {
		wantAck(p.t, answers, protocol.StatusOK)
		for x := a.First; x <= a.Last(); x++ {
			p.acked[x] = a.Label
		}
	}
	return err
}

// archive lets the owner drop the records up to an LSN.
func (p *pair) archive(through protocol.LSN) error {
	for x := range through + 1 {
		delete(p.acked, x)
	}
	c := p.cores[p.owner]
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 2, First: 1, Last: through, CLSN: through}})
	_, err := c.Commit(1)
	return err
}

// handOver drives a handover to the other shard, and calls "before" ahead of each step.
func (p *pair) handOver(before func(n int, s Step) error) (*Handover, error) {
	from := p.owner
	h := NewHandover(testLog)
	for n := 0; h.Next() != StepDone; n++ {
		step := h.Next()
		if err := before(n, step); err != nil {
			return h, err
		}
		c := p.cores[from]
		if step.InTarget() {
			c = p.cores[1-from]
		}
		p.frozen = step == StepFreeze || p.frozen && step != StepResume
		rebuilds := c.Stats().Rebuilds
		h.Run(c)
		if _, err := c.Commit(1); err != nil {
			return h, err
		}
		if step == StepResume && h.Err() == nil {
			p.owner = 1 - from
		}
		h.Ended(c.Stats().Rebuilds == rebuilds)
	}
	return h, nil
}

// busy appends whenever the log is not frozen, and drops records that have been copied already.
func (p *pair) busy(n int, _ Step) error {
	switch {
	case p.frozen:
		return nil
	case n == 3:
		return p.archive(7)
	}
	return p.append(1)
}

func (p *pair) mustHandOver() {
	p.t.Helper()
	h, err := p.handOver(p.busy)
	p.must(errors.Join(err, h.Err()))
}

// wantNothing fails if a shard has any trace of the log. An earlier release would refuse it.
func (p *pair) wantNothing(i int) {
	p.t.Helper()
	if _, known := p.cores[i].Log(testLog); known {
		p.t.Fatalf("shard %d knows the log, which shard %d owns", i, p.owner)
	}
	v := p.cores[i].View()
	v.Streams(nil, func(id lst.StreamID) bool {
		p.t.Fatalf("shard %d keeps stream %v", i, id)
		return false
	})
	v.KVs(nil, func(key, _ []byte) bool {
		if len(key) > 1 {
			p.t.Fatalf("shard %d keeps key %x", i, key)
		}
		return true
	})
}

// wantWhole checks that only the owner has the log: with its promise, every acknowledged record,
// and no doubt.
func (p *pair) wantWhole() {
	p.t.Helper()
	p.wantNothing(1 - p.owner)
	c := p.cores[p.owner]
	st, _ := c.Log(testLog)
	if st.Promised != p.w.epoch || st.Activated != p.w.epoch || st.Unsure || st.Doubt != 0 || len(st.Damaged) > 0 {
		p.t.Fatalf("shard %d has %+v", p.owner, st)
	}
	r := do(p.t, c, &protocol.Read{Log: testLog, From: 1, To: protocol.MaxLSN, Raw: true}).Replies[0]
	FillReply(c.View(), &r, 1<<30)
	reply := r.Msg.(*protocol.ReadReply)
	for x, label := range p.acked {
		i := slices.IndexFunc(reply.Records, func(r protocol.Record) bool { return r.LSN == x })
		if i < 0 || !bytes.Equal(reply.Records[i].Data, payload(testLog, label, x, handedBytes)) {
			p.t.Fatalf("shard %d lacks LSN %d of label %d", p.owner, x, label)
		}
	}
	for _, label := range []protocol.Epoch{1, 2} {
		if s, _ := c.View().Stat(streamID(testLog, label)); s.Count > 0 && s.First <= uint64(st.DroppedThrough) {
			p.t.Fatalf("shard %d keeps LSN %d, which is dropped", p.owner, s.First)
		}
	}
	if len(reply.Damaged) > 0 {
		p.t.Fatalf("shard %d cannot read %v", p.owner, reply.Damaged)
	}
}

func TestALogIsHandedOverAndBackWhileItIsWritten(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	for turn := range 3 {
		p.mustHandOver()
		if p.owner != (turn+1)%2 {
			t.Fatalf("shard %d owns the log after %d handovers", p.owner, turn+1)
		}
		p.must(p.append(2))
		p.wantWhole()
	}
	p.cutPower()
	p.mustStart()
	p.wantWhole()
	wantAck(t, do(t, p.cores[1], &protocol.Watermark{Log: testLog, Epoch: 1, Incarnation: testInc}),
		protocol.StatusFenced)

	p.cores[1].Deleted(testLog)
	commit(t, p.cores[1])
	p.cores[1].Forget(testLog, 2)
	commit(t, p.cores[1])
	p.wantNothing(1)
}

// Each disk in turn fails at each of its operations. The next start is cut short too, at one
// operation after the other. After a kill, it finds writes that are not durable yet.
func TestACrashAtAnyPointOfAHandoverLeavesOneWholeCopy(t *testing.T) {
	for _, mode := range []lst.Mode{lst.Direct, lst.Buffered} {
		owners := map[int]int{}
		for disk := range 2 {
			for ops, crashed := int64(0), true; crashed; ops++ {
				p := newPair(t, mode, uint64(ops))
				p.disks[disk].CrashAfter(ops)
				_, err := p.handOver(p.busy)
				if crashed = err != nil; crashed && !errors.Is(err, vfs.ErrCrashed) {
					t.Fatal(err)
				}
				p.disks[disk] = p.disks[disk].Crash()
				p.disks[1-disk].Kill()
				for again := int64(0); ; again++ {
					p.disks[again%2].CrashAfter(again / 2)
					err := p.start()
					p.cutPower()
					if err == nil && again%2 == 1 {
						break
					} else if err != nil && !errors.Is(err, vfs.ErrCrashed) {
						t.Fatal(err)
					}
				}
				p.mustStart()
				p.wantWhole()
				owners[p.owner]++
			}
		}
		if owners[0] == 0 || owners[1] < 3 {
			t.Errorf("mode %v: the crashes left the log in these shards: %v", mode, owners)
		}
	}
}

// at returns a callback for handOver that also calls f before each step of a kind.
func (p *pair) at(step Step, f func()) func(int, Step) error {
	return func(n int, s Step) error {
		if s == step {
			f()
		}
		return p.busy(n, s)
	}
}

func TestASourceThatLosesItsDropDoesNotGetTheLogBack(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	for range 2 {
		from := p.owner
		old := (*vfs.Mem)(nil)
		_, err := p.handOver(p.at(StepDrop, func() { old = p.disks[from].Clone() }))
		p.must(errors.Join(err, p.append(2)))
		p.cutPower()
		p.disks[from] = old
		p.mustStart()
		p.wantWhole()
	}
}

func TestATargetThatLosesItsLastWriteIsInDoubt(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	var old *vfs.Mem
	_, err := p.handOver(p.at(StepFreeze, func() { old = p.disks[1].Clone() }))
	p.must(err)
	p.disks[1] = old
	for range 2 {
		p.cutPower()
		p.mustStart()
		if st, _ := p.cores[1].Log(testLog); p.owner != 1 || !st.Unsure || st.Doubt != 1 {
			t.Fatalf("shard %d owns the log, and shard 1 has %+v", p.owner, st)
		}
	}
}

// loseAll restarts the node after a loss of unknown extent in one shard.
func (p *pair) loseAll(i int) {
	p.must(p.cores[i].recordUnknownLoss(testInc, nil))
	p.cutPower()
	p.mustStart()
}

func TestDoubtStaysWithTheShardThatLostData(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	p.loseAll(1)
	p.mustHandOver()
	p.cutPower()
	p.mustStart()
	p.wantWhole() // the target's earlier loss is none of this log's

	p.loseAll(1)
	for _, recorded := range []bool{false, true} {
		if recorded {
			p.cores[1].Recorded(testLog, protocol.Recorded{Epoch: 2, Installed: &protocol.Activate{Epoch: 2}})
		}
		h, err := p.handOver(func(int, Step) error { return nil })
		p.must(err)
		if st, _ := p.cores[1].Log(testLog); !errors.Is(h.Err(), ErrUnsettled) || st.Doubt == 0 {
			t.Fatalf("the handover of a log in doubt ends with %v, and leaves %+v", h.Err(), st)
		}
		p.wantNothing(0)
	}
}

func TestAHandoverGivesWayToWhatChangesTheLog(t *testing.T) {
	for name, change := range map[string]func(p *pair, c *Core){
		"promise":  func(p *pair, c *Core) { c.Step(1, 5, p.w.open(3)) },
		"takeover": func(p *pair, c *Core) { c.Step(1, 5, p.w.activate(3, 10)) },
		"deletion": func(_ *pair, c *Core) { c.Deleted(testLog) },
		"move":     func(p *pair, c *Core) { c.Leave(p.w.activate(3, 10)) },
	} {
		for at, late := 1, false; !late; at++ {
			p := newPair(t, lst.Direct, 1)
			h, err := p.handOver(func(n int, s Step) error {
				if n == at {
					change(p, p.cores[0])
					commit(t, p.cores[0])
					late = s == StepFreeze
				}
				return nil
			})
			if err != nil || !errors.Is(h.Err(), ErrUnsettled) || p.frozen {
				t.Fatalf("%s before step %d: %v, %v, frozen: %v", name, at, err, h.Err(), p.frozen)
			}
			p.wantNothing(1)
		}
	}
}

func TestAHandoverCanBeAbortedUntilTheCopyIsWhole(t *testing.T) {
	for at, aborted := 0, true; aborted; at++ {
		p := newPair(t, lst.Direct, 1)
		h := NewHandover(testLog)
		why := errors.New("enough")
		for n := 0; h.Next() != StepDone; n++ {
			if n == at {
				aborted = h.Next() != StepDrop
				h.Abort(why)
			}
			c := p.cores[0]
			if h.Next().InTarget() {
				c = p.cores[1]
			}
			h.Run(c)
			commit(t, c)
			h.Ended(true)
		}
		if aborted != errors.Is(h.Err(), why) {
			t.Fatalf("an abort before step %d ends with %v", at, h.Err())
		}
		if !aborted {
			p.owner = 1
		}
		p.wantWhole()
	}
}

func TestAHandoverLeavesItsTargetRoom(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	for range 10 {
		p.must(p.append(8))
	}
	p.budget = 3 << 20
	p.cutPower()
	p.mustStart()
	h, err := p.handOver(p.busy)
	if err != nil || !errors.Is(h.Err(), ErrNoRoom) || h.Bytes() == 0 || p.cores[1].Stats().FullChanges > 0 {
		t.Fatalf("%v, %v after %d bytes, %+v", err, h.Err(), h.Bytes(), p.cores[1].Stats())
	}
	p.wantWhole()
}

// A commit that finds the disk full reloads the state machine from the store.
func TestAReloadDuringAHandoverChangesNoOwner(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	h, err := p.handOver(func(_ int, s Step) error {
		for _, c := range p.cores {
			p.must(c.restore(testInc, 1, nil))
		}
		if _, known := p.cores[1].Log(testLog); known != (s == StepResume) {
			return fmt.Errorf("before step %d, the target knows the log: %v", s, known)
		}
		return nil
	})
	p.must(errors.Join(err, h.Err()))
	p.wantWhole()
}

func TestAnUnreadableRecordKeepsALogInItsShard(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	at, err := Locate(p.cores[0].View(), testLog, 1, 2)
	p.must(err)
	name := fmt.Sprintf("%s/%08x.lst", testDir, at.Segment)
	f, err := p.disks[0].Open(name, 0)
	p.must(err)
	_, err = f.WriteAt([]byte("rot"), at.Offset+1000)
	p.must(errors.Join(err, f.Close()))
	h, err := p.handOver(func(int, Step) error { return nil })
	if bad := (*lst.Corruption)(nil); err != nil || !errors.As(h.Err(), &bad) || p.owner != 0 {
		t.Fatalf("%v, %v, owner %d", err, h.Err(), p.owner)
	}
	p.wantNothing(1)
}

func TestAHandoverThatCannotCatchUpEnds(t *testing.T) {
	p := newPair(t, lst.Direct, 1)
	h, err := p.handOver(func(_ int, s Step) error {
		for i := 0; s == StepList && i < 7; i++ {
			p.must(p.append(8))
		}
		return nil
	})
	if err != nil || !errors.Is(h.Err(), ErrOutrun) {
		t.Fatalf("%v, %v", err, h.Err())
	}
	p.wantNothing(1)
}

// A shard whose disk fails goes on with an empty store. The log is then whole, or unknown.
func TestAHandoverEndsIfAShardGetsANewStore(t *testing.T) {
	for lost := range 2 {
		for at, reached := 0, true; reached; at++ {
			p := newPair(t, lst.Direct, 1)
			reached = false
			_, err := p.handOver(func(n int, _ Step) (err error) {
				if n == at {
					reached = true
					p.must(p.cores[lost].Close())
					opt := options(vfs.NewMem(vfs.MemOptions{}), p.mode)
					opt.Salvage = true
					p.cores[lost], _, err = Reopen(testDir, opt, testInc, 0, protocol.Rules{}, 1)
				}
				return err
			})
			if err != nil || p.frozen {
				t.Fatalf("shard %d is lost before step %d: %v, frozen: %v", lost, at, err, p.frozen)
			}
			if _, known := p.cores[p.owner].Log(testLog); known {
				p.wantWhole()
			} else {
				p.wantNothing(1 - p.owner)
				if p.owner != lost || !p.cores[lost].Forgetful() {
					t.Fatalf("shard %d is lost before step %d, and shard %d lacks the log", lost, at, p.owner)
				}
			}
		}
	}
}
