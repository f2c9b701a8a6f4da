// Package simkit holds the helpers that the simulator and the explorer share: a checksum, the CPU
// clock, and the text of a message in a trace.
package simkit

import (
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Describe summarizes a message in one line of a trace.
func Describe(m protocol.Message) string {
	switch m := m.(type) {
	case *protocol.Append:
		return fmt.Sprintf("append %s log %s e%d label %d [%d,%d] seg %d+%d cLSN %d",
			m.Kind, m.Log, m.Epoch, m.Label, m.First, m.Last(), m.SegStart, m.SegOff, m.CLSN)
	case *protocol.Ack:
		return fmt.Sprintf("ack %s log %s e%d %s [%d,%d] label %d promised %d activated %d cLSN %d",
			m.Kind, m.Log, m.Epoch, m.Status, m.First, m.Last, m.Label, m.Promised, m.Activated, m.CLSN)
	case *protocol.OpenReply:
		return fmt.Sprintf("open-reply log %s e%d %s promised %d activated %d start %d cLSN %d archived %d held %v "+
			"damaged %v", m.Log, m.Epoch, m.Status, m.Promised, m.Activated,
			m.Start, m.CLSN, m.ArchivedThrough, m.Held, m.Damaged)
	case *protocol.FetchReply:
		return fmt.Sprintf("fetch-reply log %s e%d %s [%d,%d] %d records damaged %v",
			m.Log, m.Epoch, m.Status, m.From, m.Through, len(m.Records), m.Damaged)
	case *protocol.ReadReply:
		return fmt.Sprintf("read-reply log %s %s activated %d cLSN %d archived %d [%d,%d] %d records",
			m.Log, m.Status, m.Activated, m.CLSN, m.ArchivedThrough, m.From, m.Through, len(m.Records))
	}
	return fmt.Sprintf("%T %+v", m, m)
}
