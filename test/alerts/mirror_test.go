//go:build alerts && linux

package alerts

import (
	"encoding/json"
	"errors"
	"path"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

const mirrorName = "dr"

// addMirror starts the cluster's nodes, a second cluster with one log, and a mirror of that log.
// The mirror must report before the first scrape, because a node seldom looks for new mirrors.
func addMirror(c *cluster) {
	for _, zone := range "abc" { // the mirror's own log has three replicas
		c.addNode(string(zone), c.program)
	}
	source := &cluster{world: c.world, t: c.t}
	source.serveStore()
	source.addNode("a", c.program)
	source.client = source.connect(source.storeURL)
	w := source.newLog("orders", btrlog.LogOptions{})
	lsn, err := w.Append(c.t.Context(), []byte("tea"))
	must(c.t, errors.Join(err, w.Sync(c.t.Context(), lsn)))
	c.mirror = start(c.t, c.program, "mirror", "run", "--name", mirrorName,
		"--store", source.storeURL, "--to-store", c.storeURL)
	until(c.t, func() string {
		if _, report := c.mirrorReport(); report["copies"] != 1.0 {
			return "the mirror has reported no copy: " + c.mirror.Stderr()
		}
		return ""
	})
}

// mirrorReport returns the mirror's report and its key, or zero values if there is none yet.
func (c *cluster) mirrorReport() (key string, report map[string]any) {
	page, err := c.store.List(c.t.Context(), "mirror/", "", 100)
	must(c.t, err)
	for _, object := range page.Objects {
		if path.Base(object.Key) == "report.json" {
			body, _, err := objstore.ReadAll(c.t.Context(), c.store, object.Key, 1<<20)
			must(c.t, errors.Join(err, json.Unmarshal(body, &report)))
			return object.Key, report
		}
	}
	return "", nil
}

func killMirror(c *cluster) {
	c.await(`btrlog_cluster_mirror_stopped{JOB} == 0`)
	c.mirror.Kill()
}

// worsenReport makes the dead mirror's last report that of one in trouble.
func worsenReport(c *cluster) {
	key, report := c.mirrorReport()
	report["broken"] = 1
	report["split"] = 1
	report["unmatched"] = []string{"ordres"}
	report["unrevoked"] = "the mirror lacks a right"
	body, err := json.Marshal(report)
	must(c.t, err)
	_, err = c.store.Put(c.t.Context(), key, body, nil, objstore.Always())
	must(c.t, err)
	keepViewing(c)
}

// retireMirror deletes the mirror's own log, but leaves its copy. That must end the mirror's own
// alerts.
func retireMirror(c *cluster) {
	run(c.t, c.program, "log", "delete", "--yes", "--store", c.storeURL, mirrorName)
	keepViewing(c)
	c.await(`absent(btrlog_cluster_mirror_stopped{JOB})`)
}
