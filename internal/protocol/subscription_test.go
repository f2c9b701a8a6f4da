package protocol

import "testing"

func TestAnnouncedWatermark(t *testing.T) {
	s := NewShard(5, Rules{})
	step := func(m Request) *Out {
		out := new(Out)
		s.Step(0, 1, m, out)
		s.Finish(out)
		return out
	}
	activate := func(h History) {
		step(&Activate{Log: testLog, Epoch: h.Last().Epoch, Incarnation: 5, Start: h.Last().Start,
			B: h.Last().Start - 1, History: h, Settings: Settings{Window: 64, SegmentBytes: MinSegmentBytes}})
	}
	tell := func(epoch Epoch, clsn, sealed LSN, wantStored, wantRead LSN, wantWrite bool) {
		t.Helper()
		m := &Watermark{Log: testLog, Epoch: epoch, Incarnation: 5, CLSN: clsn, Sealed: sealed}
		if s.Announce(m) {
			m.CLSN = 0 // a heartbeat shows what is stored
		}
		out := step(m)
		read := step(&Read{Log: testLog, From: 1, To: 9}).Replies[0].Msg.(*ReadReply)
		if stored := out.Acks[0].Ack.CLSN; stored != wantStored || read.CLSN != wantRead || out.NeedForce != wantWrite {
			t.Errorf("watermark %d: the ack has %d, a read has %d, forced write: %v", clsn, stored, read.CLSN,
				out.NeedForce)
		}
	}
	activate(History{{2, 1}})
	m := &Append{Log: testLog, Epoch: 2, Label: 2, Incarnation: 5, First: 1, Count: 6, SegStart: 1}
	for range m.Count {
		m.Block = AppendRecord(m.Block, []byte{1}, false)
	}
	step(m)

	tell(2, 2, 0, 0, 2, false)
	tell(2, 2, 0, 2, 2, true) // the second time, it is stored
	tell(2, 3, 3, 3, 3, true) // so is the end of a segment, at once
	tell(2, 4, 3, 3, 4, false)
	step(&Open{Log: testLog, Epoch: 3, Nonce: 1})
	tell(2, 5, 3, 3, 4, false) // the writer is fenced

	// After a power failure under memory durability, a new epoch may replace committed records.
	activate(History{{2, 1}, {3, 4}})
	tell(3, 0, 0, 3, 3, false)
}
