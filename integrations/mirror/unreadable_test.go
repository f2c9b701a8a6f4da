package mirror

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// Only a scan finds a log that was never opened, and it reads the denied records first.
func TestADeniedRecordHidesNoOtherLog(t *testing.T) {
	east, west := twoRegions(t)
	for i := range 2 * logsAtOnce {
		east.Create(east.client, fmt.Sprint("denied-", i), btrlog.LogOptions{})
	}
	east.Create(east.client, "idle", btrlog.LogOptions{})
	store := faulty.New(east.Store, faulty.Config{})
	store.Add(faulty.Rule{Ops: faulty.Get, Prefix: "logs/denied-", Fault: faulty.Denied})

	startMirror(t, east.Client(func(cfg *btrlog.Config) { cfg.Store = store }), west.client)
	wait.For(t, "the copy of the readable log", func() bool { return west.record("idle").ID != 0 })
}
