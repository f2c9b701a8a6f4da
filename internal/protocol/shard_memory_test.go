package protocol

import "testing"

// The other nodes have lost LSNs 3 to 5 in a power failure, and have begun an epoch without this
// one.
func TestAnEpochLowersTheWatermarkOfALogInMemory(t *testing.T) {
	s := NewShard(5, Rules{})
	var out Out
	settings := Settings{Name: "log", Window: 8, Memory: true}
	activate := func(history History) {
		last := history.Last()
		s.Step(1, 0, &Activate{
			Log: testLog, Epoch: last.Epoch, Incarnation: 5, Start: last.Start, B: last.Start - 1,
			History: history, Settings: settings,
		}, &out)
		s.Finish(&out)
	}
	activate(History{{1, 1}})
	for lsn := LSN(1); lsn <= 5; lsn++ {
		s.Step(1, 0, &Append{
			Log: testLog, Epoch: 1, Label: 1, Incarnation: 5, First: lsn, Count: 1, SegStart: lsn, CLSN: lsn - 1,
			Block: AppendRecord(nil, []byte("x"), false),
		}, &out)
	}
	activate(History{{1, 1}, {2, 3}})
	if log, _ := s.Log(testLog); log.CLSN != 2 {
		t.Errorf("the node calls LSN %d committed, although the log ends at 2", log.CLSN)
	}

	restarted := NewShard(5, Rules{})
	if err := restarted.Restore(testLog, out.State[len(out.State)-1].Value); err != nil {
		t.Fatal(err)
	}
	for _, r := range out.Records {
		if _, err := restarted.RestoreRecord(testLog, r.Label, r.LSN, append(r.Head, r.Data...), 0); err != nil {
			t.Fatal(err)
		}
	}
	restarted.RestoreDone(testLog)
	if log, _ := restarted.Log(testLog); log.CLSN != 2 {
		t.Errorf("after a restart, the node calls LSN %d committed, although the log ends at 2", log.CLSN)
	}
}
