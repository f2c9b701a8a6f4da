package shard

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

func TestAReplyLosesOnlyTheDamagedRecordOfARun(t *testing.T) {
	const damaged, missed, last = 300, 601, 3000
	size := func(lsn protocol.LSN) int { return map[bool]int{false: 128, true: 4000}[lsn == 1000] }
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	c := open(t, disk, lst.Buffered)
	w := start(t, c)
	for w.next <= last {
		count := 100
		if w.next%1000 > 600 || w.next%1000 == 0 {
			count = 1
		}
		if m := w.append(count, size(w.next)); m.First != missed {
			wantAck(t, do(t, c, m), protocol.StatusOK)
		}
	}

	// The first records have left the tail cache once another log has filled it.
	other := newWriter(testLog + 1)
	do(t, c, other.open(1), other.activate(1, 1))
	for range 4 {
		wantAck(t, do(t, c, other.append(1, 200<<10)), protocol.StatusOK)
	}
	at, err := c.View().Locate(streamID(testLog, 1), damaged)
	if err != nil {
		t.Fatal(err)
	}
	file, err := disk.Open(fmt.Sprintf("%s/%08x.lst", testDir, at.Segment), 0)
	if err == nil {
		_, err = file.WriteAt([]byte("x"), at.Offset+20)
	}
	if err != nil {
		t.Fatal(err)
	}

	reply := do(t, c, &protocol.Read{Log: testLog, From: 1, To: last, Raw: true}).Replies[0]
	FillReply(c.View(), &reply, 1<<20)
	got := reply.Msg.(*protocol.ReadReply)
	if len(got.Records) != last-2 || !reflect.DeepEqual(got.Damaged, []protocol.Range{{From: damaged, To: damaged}}) {
		t.Fatalf("%d records, and %v are damaged", len(got.Records), got.Damaged)
	}
	for _, r := range got.Records {
		if !bytes.Equal(r.Data, payload(testLog, 1, r.LSN, size(r.LSN))) {
			t.Fatalf("record %d is %q", r.LSN, r.Data)
		}
	}
}
