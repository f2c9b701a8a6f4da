//go:build upgrade && releases && unix

package upgrade

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file://
)

// beforeIndex is the last release without an index of the logs.
const beforeIndex = "0.3.0"

// The cluster has so many tombstones that its healer stores an index.
func TestUpgradeWithTombstones(t *testing.T) {
	group := process.Group{Flags: []string{"--segment-file", "20MiB", "--pack-every", "2s", "--replace-after", "8s"}}
	c := storedBy(t, beforeIndex, 4, group, func(c *cluster, old string) {
		for _, line := range []string{"log create job", "log fence job", "log delete --yes job"} {
			c.succeed(c.start(old, line))
		}
	})
	current := c.clients[0]
	ctx := t.Context()
	store, err := objstore.Open(ctx, c.StoreURL())
	check(t, err)
	defer func() { _ = store.Close() }()
	const tombstones = 1100
	copyTombstone(ctx, t, store, tombstones)
	stored := func() bool {
		_, err := store.Head(ctx, "index/logs")
		return err == nil
	}

	c.underLoad(current, "upgrade", func() {
		c.replaceNodes(current)
		c.Nodes[2].Kill()
		wait.Until(t, wait.Patience, func() string {
			if info := c.succeed(c.start(current, "log info --json steady")); !strings.Contains(info, `"n4"`) {
				return "the log has not moved: " + info
			}
			return ""
		})
	})
	wait.For(t, "the healer to store its index", stored)
	check(t, c.Nodes[2].Start(ctx))
	c.readBack(current)
	if status := c.succeed(c.start(current, "cluster status")); !strings.Contains(status, "2 logs") {
		t.Errorf("the status does not show two logs:\n%s", status)
	}
	c.succeed(c.start(current, "log create job-7")) // a deleted name is free
	kept := 0
	for _, err := range objstore.All(ctx, store, "logs/job") {
		check(t, err)
		kept++
	}
	if kept != 1+tombstones {
		t.Errorf("%d of %d records of deleted logs are left", kept, 1+tombstones)
	}
}

func copyTombstone(ctx context.Context, t *testing.T, store objstore.Store, count int) {
	body, _, err := objstore.ReadAll(ctx, store, "logs/job.json", 1<<20)
	check(t, err)
	for i := range count {
		name := fmt.Sprint("job-", i)
		copied := strings.Replace(string(body), `"job"`, `"`+name+`"`, 1)
		_, err := store.Put(ctx, "logs/"+name+".json", []byte(copied), nil, objstore.IfAbsent())
		check(t, err)
	}
}
