package region

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// kafka is a gateway with a producer, and a consumer group that commits its offsets. One of the
// three partitions is compacted all the time.
type kafka struct {
	*site
	address  string
	consumer *process.Process
	arrived  []partition // as they were before the consumer started here
}

// partition is what the client's dump prints.
type partition struct {
	Committed int64
	Records   []kafkaRecord // the last one is the dump's marker
}

type kafkaRecord struct {
	Offset     int64
	Key, Value string
}

// isRow tells the ledger's records from markers, and from those that compaction removes.
func (r kafkaRecord) isRow() bool { return r.Key[0] >= '0' && r.Key[0] <= '9' }

// consumption is what the consumer has read from a partition, and then committed.
type consumption struct {
	Lane             int
	First, Committed int64
}

func (k *kafka) client(action string) *exec.Cmd {
	return exec.Command(k.region.traffic, k.address, action)
}

func (k *kafka) startGateway(ctx context.Context) error {
	// A region's previous gateway is gone before the next one starts.
	k.address = "127.0.0.1:9092"
	gateway, err := k.start(k.daemon("kafka", "--listen", k.address, "--maintain-every", "1s"))
	if err != nil {
		return err
	}
	_, err = gateway.FirstLine(ctx)
	return err
}

func (k *kafka) create(ctx context.Context) error {
	if err := k.startGateway(ctx); err != nil {
		return err
	}
	_, err := k.region.finish(ctx, k.client("create"))
	return err
}

func (k *kafka) resume(ctx context.Context, a arrival) (string, error) {
	if err := k.startGateway(ctx); err != nil {
		return "", err
	}
	if err := k.region.decode(ctx, k.client("dump"), &k.arrived); err != nil {
		return "", err
	}
	before := a.previous.(*kafka).consumed()
	for lane, p := range k.arrived {
		records := p.Records[:len(p.Records)-1]
		if len(records) == 0 || p.Committed > records[len(records)-1].Offset+1 {
			return "", fmt.Errorf("the committed offset %d is ahead of partition %d", p.Committed, lane)
		}
		// Before a disaster, the drill lets the mirror copy the first commit.
		if p.Committed <= before[lane].First || !a.promoted && p.Committed < before[lane].Committed {
			return "", fmt.Errorf("the committed offset is %d after %+v", p.Committed, before[lane])
		}
	}
	return rowsOf(k.arrived), nil
}

// rows returns what the running gateway has.
func (k *kafka) rows(ctx context.Context) (string, error) {
	var dump []partition
	err := k.region.decode(ctx, k.client("dump"), &dump)
	return rowsOf(dump), err
}

func rowsOf(dump []partition) string {
	var rows strings.Builder
	for _, p := range dump {
		for _, r := range p.Records {
			if r.isRow() {
				fmt.Fprintln(&rows, r.Key, r.Value)
			}
		}
	}
	return rows.String()
}

func (k *kafka) connect(context.Context) (_ ledger.Put, err error) {
	if k.consumer, err = k.start(k.client("consume")); err != nil {
		return nil, err
	}
	return k.startWriter(k.client("produce"), "%d %s")
}

// consumed sums up the consumer's output, by lane.
func (k *kafka) consumed() map[int]consumption {
	all := map[int]consumption{}
	for line := range strings.Lines(k.consumer.Stdout()) {
		var c consumption
		if json.Unmarshal([]byte(line), &c) != nil { // the last line may be unfinished
			break
		}
		if earlier, found := all[c.Lane]; found {
			c.First = earlier.First
		}
		all[c.Lane] = c
	}
	return all
}

// confirm checks that the consumer has neither gone back behind its offsets nor skipped a row.
func (k *kafka) confirm(ctx context.Context) error {
	err := k.consumer.Await(ctx, "a commit in each partition", func() bool { return len(k.consumed()) == 3 })
	if err != nil {
		return err
	}
	for lane, p := range k.arrived {
		first := k.consumed()[lane].First
		skipped := func(r kafkaRecord) bool { return r.isRow() && r.Offset >= p.Committed && r.Offset < first }
		if first < p.Committed || slices.ContainsFunc(p.Records, skipped) {
			return fmt.Errorf("the consumer resumes partition %d at %d instead of %d", lane, first, p.Committed)
		}
	}
	return wait.Poll(ctx, "a compacted chunk", func() (bool, error) {
		bytes, err := k.region.bytesBelow(ctx, "kafka/")
		return bytes > 0, err
	})
}
