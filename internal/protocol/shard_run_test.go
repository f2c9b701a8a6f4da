package protocol

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

// recordWrite is one record of a batch, as the driver stores it.
type recordWrite struct {
	Log   LogID
	Label Epoch
	LSN   LSN
	Head  []byte
	Data  []byte
}

// records takes the runs of a batch apart.
func (o *Out) records() (all []recordWrite) {
	for _, run := range o.Runs {
		var values Values
		values.Set(&run)
		for i := range run.Count {
			all = append(all, recordWrite{run.Log, run.Label, run.First + LSN(i), values.Heads[i], values.Data[i]})
		}
	}
	return all
}

// Appends overlap in every way, and some have wrong offsets. The model takes one record at a time.
func TestRunsAreStoredLikeTheirRecords(t *testing.T) {
	const records, perSegment = 60, 25
	refused := 0
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := NewShard(5, Rules{})
		var out Out
		s.Step(0, 0, &Activate{Log: testLog, Epoch: 2, Incarnation: 5, Start: 1, History: History{{2, 1}},
			Settings: Settings{Window: 64, SegmentBytes: MinSegmentBytes}}, &out)
		l := s.logs[testLog]
		l.archived = LSN(r.IntN(2) * r.IntN(10))
		var model labelRuns

		for range 12 {
			first := 1 + LSN(r.IntN(records))
			m := &Append{Log: testLog, Epoch: 2, Label: 2, Incarnation: 5, First: first, CLSN: l.archived,
				SegStart: first - (first-1)%perSegment}
			m.Count = 1 + r.Uint32N(uint32(m.SegStart+perSegment-first))
			m.SegOff = uint64(first-m.SegStart+LSN(r.IntN(8)/7*r.IntN(5))) * uint64(EncodedSize(1))
			var want []recordWrite
			fit := true
			for x := first; x <= m.Last(); x++ {
				off, more := m.SegOff+uint64(len(m.Block)), r.IntN(2) == 0
				m.Block = AppendRecord(m.Block, []byte{byte(x)}, more)
				fit = fit && (model.has(x) || model.fits(x, m.SegStart, off, EncodedSize(1)))
				if !model.has(x) && x > l.archived {
					head := appendStoredHead(nil, x, m.SegStart, off, m.CLSN, more)
					want = append(want, recordWrite{testLog, 2, x, head, []byte{byte(x)}})
				}
			}
			if !fit {
				want = nil
				refused++
			}
			for _, w := range want {
				model.add(w.LSN, m.SegStart, m.SegOff+uint64(w.LSN-first)*uint64(EncodedSize(1)), EncodedSize(1))
			}

			out.Reset()
			s.Step(1, 0, m, &out)
			if got := out.Acks[0].Ack.Status; (got == StatusOK) != fit || !reflect.DeepEqual(out.records(), want) {
				t.Fatalf("seed %d: %+v is %v and stores %v, want %v", seed, m, got, out.records(), want)
			}
			if got := l.stored.label(2); got != nil && !reflect.DeepEqual(got.runs, model.runs) {
				t.Fatalf("seed %d: the index is %v, want %v", seed, got.runs, model.runs)
			}
		}
	}
	if refused < 50 {
		t.Errorf("only %d appends had wrong offsets", refused)
	}
}

func TestAnAppendThatWouldBeHeldSendsNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	w := testWriter(t, 3, 2, func(c *WriterConfig) {
		c.Flights, c.BlockBytes, c.Settings.Window, c.Settings.SegmentBytes = 4, 1200, 1000, MinSegmentBytes
	})
	w.Widen(8 << 10)
	held := 0
	for now := Time(1); now < 20_000; now++ {
		if r.IntN(100) == 0 {
			w.SetBurst(now, r.IntN(4) > 0)
		}
		if w.inFlight.lastSent > w.committed && (r.IntN(50) == 0 || w.next-w.committed > 900) {
			ack := w.committed + 1
			w.HandleAck(now, okAck(1, ack, w.inFlight.lastSent))
			w.HandleAck(now, okAck(2, ack, w.inFlight.lastSent))
		}
		w.TakeSends(nil)

		batch, size := make([][]byte, 1+r.IntN(3)), r.IntN(300)
		for i := range batch {
			batch[i] = make([]byte, size)
		}
		holds, due := w.WouldHold(len(batch), len(batch)*size), w.NextTick()
		if _, _, err := w.AppendBatch(now, batch); err != nil {
			t.Fatal(err)
		}
		if holds {
			held++
			if w.HasSends() || w.NextTick() < due {
				t.Fatalf("append %d has sent %v, or moved the tick from %d to %d", now, w.outbox, due, w.NextTick())
			}
		}
	}
	if held < 5000 {
		t.Errorf("only %d appends were held", held)
	}
}
