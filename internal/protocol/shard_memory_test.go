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
	for _, r := range out.records() {
		if _, err := restarted.RestoreRecord(testLog, r.Label, r.LSN, append(r.Head, r.Data...), 0); err != nil {
			t.Fatal(err)
		}
	}
	restarted.RestoreDone(testLog)
	if log, _ := restarted.Log(testLog); log.CLSN != 2 {
		t.Errorf("after a restart, the node calls LSN %d committed, although the log ends at 2", log.CLSN)
	}
}

func TestASyncRequestForcesEachChangeOnce(t *testing.T) {
	for _, memory := range []bool{true, false} {
		s := NewShard(5, Rules{})
		forces := func(m Request) bool {
			var out Out
			s.Step(1, 0, m, &out)
			s.Finish(&out)
			return out.NeedForce && !out.Empty()
		}
		forces(&Activate{
			Log: testLog, Epoch: 1, Incarnation: 5, Start: 1, History: History{{1, 1}},
			Settings: Settings{Name: "log", Window: 8, Memory: memory},
		})

		for _, change := range []Request{
			&Append{
				Log: testLog, Epoch: 1, Label: 1, Incarnation: 5, First: 1, Count: 1, SegStart: 1,
				Block: AppendRecord(nil, []byte("x"), false),
			},
			&Watermark{Log: testLog, Epoch: 1, Incarnation: 5, CLSN: 1},
		} {
			forces(change)
			plain := forces(&Read{Log: testLog})
			first := forces(SyncRequest(testLog))
			second := forces(SyncRequest(testLog))
			if plain || first != memory || second {
				t.Errorf("memory %v, after %T: a read forces: %v, a sync: %v, another: %v",
					memory, change, plain, first, second)
			}
		}
	}
}

func TestSyncedThrough(t *testing.T) {
	v := Volatile{Epoch: 2, Start: 4, Qw: 2}
	own := &ReadReply{Activated: 2, CLSN: 9, Highest: 9}
	for name, c := range map[string]struct {
		peer ReadReply
		want LSN
	}{
		"has all":             {*own, 9},
		"has lost some":       {ReadReply{Activated: 2, CLSN: 6, Highest: 6}, 6},
		"lacks the watermark": {ReadReply{Activated: 2, CLSN: 6, Highest: 9, Uncommitted: []Extent{{7, 9, 2}}}, 9},
		"has a broken tail":   {ReadReply{Activated: 2, CLSN: 6, Highest: 9, Uncommitted: []Extent{{8, 9, 2}}}, 6},
		"has only repairs":    {ReadReply{Activated: 2, CLSN: 6, Highest: 9, Uncommitted: []Extent{{7, 9, 4}}}, 6},
		"lacks the records":   {ReadReply{Activated: 2, CLSN: 9, Highest: 5}, 5},
		"has dropped them":    {ReadReply{Activated: 2, CLSN: 9, ArchivedThrough: 9}, 9},
		"is an epoch ahead":   {ReadReply{Activated: 3, CLSN: 9, Highest: 9}, 3},
		"is an epoch behind":  {ReadReply{Activated: 1, CLSN: 9, Highest: 9}, 3},
		"refuses":             {ReadReply{Status: StatusOverloaded}, 3},
	} {
		if got := v.SyncedThrough([]*ReadReply{own, &c.peer}); got != c.want {
			t.Errorf("with a peer that %s, LSN %d counts as synced; want %d", name, got, c.want)
		}
	}
}

func TestAReaderIgnoresRecordsThatAnEpochMayHaveReplaced(t *testing.T) {
	var m Merge
	m.SetView(ReadView{Ensemble: Ensemble{{Incarnation: 5}}, Qw: 1, History: History{{1, 1}, {2, 3}}, Memory: true})
	stale := &ReadReply{
		Incarnation: 5, Activated: 1, CLSN: 4, Highest: 4, HighestLabel: 1,
		Records: []Record{{LSN: 2, Label: 1}, {LSN: 3, Label: 1}, {LSN: 4, Label: 1}},
	}
	m.Observe(stale)
	m.Settle([]*ReadReply{stale})
	if _, served := m.Prefix(stale, 2); served != 1 || m.Known() != 2 {
		t.Errorf("the reader serves %d records from LSN 2, and calls LSN %d committed", served, m.Known())
	}
}
