package report

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestABriefStatusSaysTheSame(t *testing.T) {
	logs := []protocol.LogStatus{
		{Log: 1 << 63, Promised: 3, Activated: 3, Start: 8, CLSN: 9, ArchivedThrough: 9},
		{Log: 2, Promised: 3, Activated: 3, Start: 8, CLSN: 11, ArchivedThrough: 9, Highest: 12, Unarchived: 300},
	}
	held := [][]protocol.Extent{{}, {{From: 10, To: 12, Label: 2}}}
	var full ShardStatus
	group := PlainLogs{Peers: "a b", Qw: 2}
	for i, l := range logs {
		l.Settings.Name = "orders"
		p, plain := plainOf(&l, held[i])
		if !plain {
			t.Fatalf("log %v is not plain", l.Log)
		}
		group.Packed.add(&p, l.Settings.Name)
		full.Logs = append(full.Logs, LogStatus{Log: l.Log.String(), Name: "orders", Promised: l.Promised,
			Activated: l.Activated, Start: l.Start, Committed: l.CLSN, ArchivedThrough: l.ArchivedThrough,
			Highest: l.Highest, Unarchived: l.Unarchived, Held: held[i], Peers: "a b", Qw: 2})
	}
	text, err := json.Marshal(Status{Detail: []ShardStatus{{Plain: []PlainLogs{group}}}})
	var brief Status
	if err != nil || json.Unmarshal(text, &brief) != nil || brief.Check() != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if got, want := brief.Answer(), (&Status{Detail: []ShardStatus{full}}).Answer(); !reflect.DeepEqual(got, want) {
		t.Errorf("the brief status says\n%+v, and the full one\n%+v", got, want)
	}

	packed := &brief.Detail[0].Plain[0].Packed
	*packed = (*packed)[:len(*packed)-1]
	if brief.Check() == nil {
		t.Error("a list that was cut off passes")
	}
}

func TestALogWithTroubleIsNotPlain(t *testing.T) {
	for name, spoil := range map[string]func(*protocol.LogStatus, *[]protocol.Extent){
		"a hole":        func(_ *protocol.LogStatus, held *[]protocol.Extent) { (*held)[0].From++ },
		"no copies":     func(_ *protocol.LogStatus, held *[]protocol.Extent) { *held = nil },
		"an open":       func(l *protocol.LogStatus, _ *[]protocol.Extent) { l.Promised++ },
		"doubt":         func(l *protocol.LogStatus, _ *[]protocol.Extent) { l.Doubt = 5 },
		"a lost state":  func(l *protocol.LogStatus, _ *[]protocol.Extent) { l.Unsure = true },
		"a deletion":    func(l *protocol.LogStatus, _ *[]protocol.Extent) { l.Deleted = true },
		"damaged bytes": func(l *protocol.LogStatus, _ *[]protocol.Extent) { l.Damaged = []protocol.Range{{From: 1}} },
	} {
		l := protocol.LogStatus{Log: 1, Promised: 1, Activated: 1, Highest: 4}
		held := []protocol.Extent{{From: 1, To: 4, Label: 1}}
		spoil(&l, &held)
		if _, plain := plainOf(&l, held); plain {
			t.Errorf("a log with %s counts as plain", name)
		}
	}
}
