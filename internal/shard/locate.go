package shard

import (
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// Locate returns where a view stores the copy of an LSN with the given label. It may read from the
// disk, so the shard's thread should not call it.
func Locate(v lst.View, log protocol.LogID, label protocol.Epoch, lsn protocol.LSN) (lst.Location, error) {
	return v.Locate(streamID(log, label), uint64(lsn))
}
