package wire

import (
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// SilencePath is the HTTP path at which a node serves Silence as JSON. The query has two decimal
// parameters: "log" is the log's ID, and "epoch" is the epoch in the log's metadata.
const SilencePath = "/btrlog/v1/silence"

// Silence is one node's report of how long it has gone without hearing from a log's writer.
type Silence struct {
	Incarnation protocol.Incarnation `json:"incarnation,string"`
	// Promised is zero if the node does not know the log, or may have forgotten a promise.
	Promised protocol.Epoch `json:"promised,string"`
	Deleted  bool           `json:"deleted"`
	For      time.Duration  `json:"silent_ns,string"`
}
