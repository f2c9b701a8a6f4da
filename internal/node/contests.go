package node

import (
	"iter"

	"github.com/btrlog/btrlog/internal/node/contested"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
)

// contests connects package contested to the disks and the stores.
type contests struct {
	files *contested.FileSet
}

// find must precede the start of the shards. It also looks on disks that have no shard any more.
func (c contests) find(disks []*datadir.Disk) {
	for _, d := range disks {
		if d.Lost() == nil {
			c.files.Find(d.Path)
		}
	}
}

// attach makes a shard save on its own disk, so that it never waits for another.
func (c contests) attach(st *shardStore) {
	st.core.OnContested(func(contest protocol.Contest, records iter.Seq[protocol.Record]) {
		c.files.Save(st.Disk.Path, contest, records)
	})
}
