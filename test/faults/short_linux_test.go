package faults_test

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// priorityStore counts the archive's objects that threads of a given priority have written.
type priorityStore struct {
	objstore.Store
	priority int
	puts     *atomic.Int64
}

func (s priorityStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if got, _ := syscall.Getpriority(syscall.PRIO_PROCESS, 0); got == s.priority && strings.Contains(key, "arch/") {
		s.puts.Add(1)
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

// On a busy host, a background thread would keep the appends waiting for many seconds.
func TestShortNodeArchivesAtNormalPriority(t *testing.T) {
	t.Parallel()
	normal, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	cluster.Must(t, err)
	var puts atomic.Int64
	c := smallDisks(t, func(cfg *node.Config) {
		cfg.Store = priorityStore{cfg.Store, normal, &puts}
		cfg.PackEvery = -1
	})
	client := c.Client()
	c.Create(client, "busy", btrlog.LogOptions{FlushAge: -1}) // Only a lack of space starts the archiving.
	importRecords(t, c.Writer(client, "busy"), 60, 100<<10)
	if puts.Load() == 0 {
		t.Error("the nodes archived only in the background, although appends waited for that")
	}
}
