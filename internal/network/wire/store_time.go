package wire

import "time"

// StoreTimePath is the HTTP path at which a node serves StoreTime as JSON.
const StoreTimePath = "/btrlog/v1/store-time"

// StoreTime encloses what the clock of a node's object store showed when the node replied.
type StoreTime struct {
	Earliest time.Time `json:"earliest"`
	Latest   time.Time `json:"latest"`
}
