//go:build alerts && linux

package alerts

import (
	"encoding/json"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// storeMirrorReport stores the report of a mirror that had no lag at the given time. That many of
// its copies are broken, and as many logs are writable in both regions.
func storeMirrorReport(c *cluster, at time.Time, troubled int) {
	report, err := json.Marshal(map[string]any{
		"format": 1, "name": "dr", "written": at, "covered": at, "copies": 2, "broken": troubled, "split": troubled,
	})
	must(c.t, err)
	_, err = c.store.Put(c.t.Context(), "mirror/0000000000000001/report.json", report, nil, objstore.Always())
	must(c.t, err)
}

// addMirror must run before the first scrape, because a node seldom looks for new mirrors. The
// report is dated ahead, so that it stays fresh without a process that renews it.
func addMirror(c *cluster) { storeMirrorReport(c, time.Now().Add(time.Hour), 0) }

// failMirror leaves the last report of a mirror that was in trouble, and then died.
func failMirror(c *cluster) { storeMirrorReport(c, time.Now().Add(-2*time.Minute), 1) }
