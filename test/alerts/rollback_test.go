//go:build alerts && linux

package alerts

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/btrlog/btrlog"
)

// loseWritesUnnoticed takes the last writes from the first node's store, while the only other node
// that has them is away. A new writer then reuses their LSNs.
func loseWritesUnnoticed(c *cluster) {
	commit := func(w *btrlog.Writer, record string) {
		lsn, err := w.Append(c.t.Context(), []byte(record))
		must(c.t, errors.Join(err, w.Sync(c.t.Context(), lsn)))
	}
	denyArchiving(c)
	w := c.newLog("victim", btrlog.LogOptions{})
	commit(w, "kept")

	first := c.nodes[0]
	store := filepath.Join(first.Dir, "shard-0")
	snapshot := c.t.TempDir()
	kill(0, 2)(c)
	must(c.t, os.CopyFS(snapshot, os.DirFS(store)))
	c.restart(first, c.program)
	commit(w, "pay 70")
	must(c.t, w.Close(c.t.Context()))

	kill(0, 1)(c)
	must(c.t, os.RemoveAll(store))
	must(c.t, os.CopyFS(store, os.DirFS(snapshot)))
	c.restart(first, c.program)
	c.restart(c.nodes[2], c.program)
	w, err := c.connect(c.storeURL).OpenWriter(c.t.Context(), "victim", btrlog.WriterOptions{})
	must(c.t, err)
	commit(w, "pay 5")

	c.restart(c.nodes[1], c.program)
}
