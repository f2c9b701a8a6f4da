package doctor

import (
	"fmt"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/objstore"
)

// StoreHazards returns what makes an object store unsafe although it passes the self-test. A server
// is known only once it has answered a request.
func StoreHazards(store objstore.Store) []hazard.Found {
	if server, ok := store.(interface{ IsMinIO() bool }); ok && server.IsMinIO() {
		return []hazard.Found{{Name: hazard.MinIO, Why: fmt.Sprintf("the object store %s is MinIO, whose releases "+
			"ignore write conditions while drives fail, so two writers could own one log", store)}}
	}
	if local, ok := store.(interface{ Dir() string }); ok {
		return dirHazards("the object store", local.Dir(), locked)
	}
	return nil
}

// DataHazards returns what makes a node's data directory unsafe.
func DataHazards(dir string) []hazard.Found { return dirHazards("the data directory", dir, private) }

// sharing says whether several processes use a directory at once.
type sharing bool

const (
	private sharing = false
	locked  sharing = true // they rely on its locks, and on seeing each other's renames at once
)
