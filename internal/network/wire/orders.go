package wire

import "github.com/btrlog/btrlog/internal/protocol"

// OrdersPath is the HTTP path at which clients learn that their logs should move (P11).
//
// A GET returns Orders as JSON. Its parameter "after" is the Cursor of the previous reply. The node
// holds the request for up to ten seconds if it has nothing new. The parameter "claim" lists,
// separated by commas, the logs whose orders the client has taken up since its previous request.
//
// A POST with the parameter "log" asks the healer to examine the log with that name.
const OrdersPath = "/btrlog/v1/orders"

// Orders lists the moves that the healer has recently asked for.
type Orders struct {
	Cursor string  `json:"cursor"`
	Orders []Order `json:"orders,omitempty"`
	// Nodes has the HTTP addresses of some running nodes. A client therefore stays in touch even if
	// all the nodes that it started with are replaced.
	Nodes []string `json:"nodes,omitempty"`
}

// Order asks the live writer of a log to reopen it on the given nodes. An order is only advice: it
// may be lost, late or repeated.
type Order struct {
	Log  protocol.LogID `json:"log,string"`
	Name string         `json:"name"`
	// Epoch is the log's epoch when the order was made. The order is void at any other epoch.
	Epoch protocol.Epoch `json:"epoch,string"`
	Nodes []string       `json:"nodes"`
	Qw    int            `json:"qw"`
}
