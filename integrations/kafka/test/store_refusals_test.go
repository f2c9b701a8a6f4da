package test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Compaction replaces records with objects, so it must not take a refused object for a stored one.
func TestRefusalsOfSnapshots(t *testing.T) {
	bucket.EachRefusal(t, []int{412}, func(t *testing.T, r *bucket.Trial) {
		address := testport.Address(t)
		start := func() (*process.Process, *wire) {
			gateway := r.Launch("kafka", "--listen", address, "--maintain-every=200ms", "--takeover=1m")
			must(gateway.FirstLine(t.Context()))
			return gateway, dial(t, address)
		}
		gateway, w := start()
		w.create("t", 1, "cleanup.policy=compact", eager)
		// Each round gives one key its only value, and replaces the value of another.
		var want []record
		produce := func(round int) {
			offset := w.produce("t", batchOf(fmt.Sprint("key", round, "=only"), fmt.Sprint("last=", round)))
			want = append(want[:round],
				record{offset: offset, key: fmt.Sprint("key", round), value: "only"},
				record{offset: offset + 1, key: "last", value: fmt.Sprint(round)})
		}
		awaitCompaction := func() {
			t.Helper()
			wait.Until(t, wait.Patience, func() string {
				if got := w.readAll("t"); !slices.Equal(got, want) {
					return fmt.Sprintf("the topic has %v, want %v", got, want)
				}
				return ""
			})
		}
		produce(0)
		produce(1)
		awaitCompaction()

		r.Begin("kafka/")
		produce(2)
		r.AwaitTrouble("kafka/")
		r.AwaitWarning(gateway)
		produce(3)
		r.Lift()

		awaitCompaction()
		gateway.Kill()
		_, w = start()
		awaitCompaction()
	})
}
