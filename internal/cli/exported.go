package cli

import (
	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Exported returns a record as an export has it. Nodes write exports too, so that package cannot
// use the client's types.
func Exported(r btrlog.Record) export.Record {
	return export.Record{
		LSN:      protocol.LSN(r.LSN),
		Epoch:    protocol.Epoch(r.Epoch),
		Position: protocol.Position(r.Position),
		Data:     r.Data,
	}
}
