package contested

import (
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The node has "old" at LSN 7 from epoch 1, and epoch 2 is installed on three nodes.
func TestVerdicts(t *testing.T) {
	type replies = []protocol.ReadReply
	has := func(label protocol.Epoch, data string) protocol.ReadReply {
		return protocol.ReadReply{Records: []protocol.Record{{LSN: 7, Label: label, Data: []byte(data)}}}
	}
	var lacks protocol.ReadReply
	dropped := protocol.ReadReply{ArchivedThrough: 7}
	damaged := protocol.ReadReply{Damaged: []protocol.Range{{From: 7, To: 9}}}
	own := archive.Record{LSN: 7, Label: 1, Data: []byte("old")}
	other := archive.Record{LSN: 7, Label: 2, Data: []byte("new")}

	for _, c := range []struct {
		name     string
		replies  replies
		archived []archive.Record
		want     error
	}{
		{"rewritten", replies{lacks, has(2, "old")}, nil, nil},
		{"other bytes", replies{has(2, "new")}, nil, errReplaced},
		{"a read quorum lacks it", replies{lacks, lacks}, nil, errReplaced},
		{"one node lacks it", replies{lacks}, nil, errUndecided},
		{"damage is no absence", replies{lacks, damaged}, nil, errUndecided},
		{"the listing lags", replies{dropped, dropped}, nil, errUndecided},
		{"the log has moved on", replies{{Activated: 3}, {Activated: 3}}, nil, errUndecided},
		{"a takeover is under way", replies{has(3, "old"), has(3, "old")}, nil, errUndecided},
		{"another outdated node", replies{has(1, "old")}, nil, errUndecided},
		{"only this node's own object", nil, []archive.Record{own}, errUndecided},
		{"the others rely on that object", replies{dropped, dropped}, []archive.Record{own}, nil},
		{"the archive has both", replies{dropped, dropped}, []archive.Record{own, other}, errReplaced},
	} {
		ev := evidence{
			installed: &protocol.Activate{Epoch: 2, Start: 6,
				History:  protocol.History{{Epoch: 1, Start: 1}, {Epoch: 2, Start: 6}},
				Settings: protocol.Settings{Peers: make([]protocol.Incarnation, 3), Qw: 2}},
			records: []*saved{{lsn: 7, label: 1, sum: sha256.Sum256(own.Data)}},
		}
		for _, reply := range c.replies {
			reply.From = 7
			reply.Through = 7
			ev.noteReply(&reply)
		}
		for _, record := range c.archived {
			ev.noteArchived(record)
		}
		if got := ev.verdict(); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
