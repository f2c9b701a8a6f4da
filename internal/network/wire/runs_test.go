package wire

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestRunsGiveTheFrameOfAReplyWithTheirRecords(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var runs Runs
	for count := range 40 {
		reply := &protocol.ReadReply{Log: 7, Req: 1, Incarnation: 3, From: 1, Through: 999,
			Damaged: []protocol.Range{{From: 500, To: 501}}}
		bare := *reply
		runs.Reset(protocol.KindRead)
		next := protocol.Record{LSN: 1, Label: 1, SegStart: 1}
		for range count {
			next.Data, next.More = bytes.Repeat([]byte{byte(next.LSN)}, 1+random.IntN(300)), random.IntN(2) == 0
			reply.Records = append(reply.Records, next)
			runs.Add(&next)
			next.LSN += protocol.LSN(1 + random.IntN(8)/7)
			next.Label += protocol.Epoch(random.IntN(8) / 7)
			next.SegOff += uint64(protocol.EncodedSize(len(next.Data)))
		}

		frame, err := runs.AppendFrame(nil, ClusterID(9), 5, &bare)
		if err != nil {
			t.Fatal(err)
		}
		_, got, err := ReadMessage(bytes.NewReader(frame), ClusterID(9), MaxFrameBytes)
		if err != nil || !reflect.DeepEqual(got, reply) {
			t.Fatalf("%d records: got %+v, want %+v: %v", count, got, reply, err)
		}
	}
}
