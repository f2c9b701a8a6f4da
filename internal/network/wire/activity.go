package wire

import "github.com/btrlog/btrlog/internal/protocol"

// ActivityPath is the HTTP path at which a node serves Activity as JSON. The parameter "after" is
// the Cursor of the previous reply, or empty.
const ActivityPath = "/btrlog/v1/activity"

// Activity names the logs that a node has seen opened or appended to.
type Activity struct {
	Node   protocol.NodeID `json:"node"`
	Cursor string          `json:"cursor"`
	// Complete is false if the node does not know all that has happened since the given cursor.
	Complete bool     `json:"complete"`
	Logs     []string `json:"logs,omitempty"`
	Opened   []string `json:"opened,omitempty"` // those of Logs that may have a new epoch
}
