package security_test

import (
	"bytes"
	"context"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/internal/client/write"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// storedBy returns a record in the writer's memory as the writer sends it.
func storedBy(w *btrlog.Writer, lsn btrlog.LSN) []byte {
	inner := *cluster.Private[*write.Writer](w, "inner")
	mu := cluster.Private[sync.Mutex](inner, "mu")
	mu.Lock()
	defer mu.Unlock()
	data, _ := (*cluster.Private[*protocol.Writer](inner, "machine")).Cached(protocol.LSN(lsn))
	return bytes.Clone(data)
}

// prefer makes the reader ask this member of the ensemble first.
func prefer(r *btrlog.Reader, member int) {
	(*cluster.Private[*read.Reader](r, "inner")).SetPreferred(member)
}

// plant makes one member store data as the committed record 1, in the name of the given writer. If
// data is nil, it sends only an empty watermark. It reports whether the member has accepted all.
func plant(ctx context.Context, c *btrlog.Client, w btrlog.WriterInfo, member int, data []byte) bool {
	log, epoch, to := protocol.LogID(w.ID), protocol.Epoch(w.Epoch), protocol.Incarnation(w.Nodes[member].Incarnation)
	accepts := func(m protocol.Request) bool {
		node := cluster.Inner(c).Transport.Locate(ctx, protocol.NodeID(w.Nodes[member].Name))
		reply, err := cluster.Inner(c).Transport.Call(ctx, node, m, conn.AskTimeout)
		ack, ok := reply.(*protocol.Ack)
		return err == nil && ok && ack.Status == protocol.StatusOK
	}
	if data == nil {
		return accepts(&protocol.Watermark{Log: log, Epoch: epoch, Incarnation: to})
	}
	return accepts(&protocol.Append{Log: log, Epoch: epoch, Label: epoch, Kind: protocol.AppendNormal, Incarnation: to,
		First: 1, Count: 1, SegStart: 1, Block: protocol.AppendRecord(nil, data, false)}) &&
		accepts(&protocol.Watermark{Log: log, Epoch: epoch, Incarnation: to, CLSN: 1})
}
