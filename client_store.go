package btrlog

import "github.com/btrlog/btrlog/objstore"

// ObjectStore returns the cluster's object store and the prefix of its keys, which is empty or ends
// in a slash. If [Config.Nodes] is set, requests to the store go through the nodes. The store is
// valid until the client is closed. Do not close it.
//
// An application can keep its snapshots in this store. The application must use a directory of its
// own below the prefix, one that docs/format/README.md does not list. BtrLog never deletes the
// objects in that directory.
//
// Nodes that use authentication treat a key of the form "<directory>/<log id>/…" as part of the log
// with that ID: reading the key needs the "read" right, and writing it needs the "append" right.
// The directory's name must not contain a dot. All other keys need the "admin" right.
func (c *Client) ObjectStore() (store objstore.Store, prefix string) {
	if c.config.Root == "" {
		return c.store, ""
	}
	return c.store, c.config.Root + "/"
}
