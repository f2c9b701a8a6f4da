package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitEvery is far shorter than usual, so that commits race with the records under them.
const commitEvery = 50 * time.Millisecond

func laneOf(topic string, number int32) int {
	return slices.Index(lanes, partition{topic: topic, number: number})
}

// progress is what the consumer has read from one partition, once it has committed that.
type progress struct {
	Lane      int
	First     int64
	Committed int64
}

func consume(ctx context.Context, address string) error {
	// With a fixed instance, the group does not wait for a member that was killed.
	client, err := connect(address, kgo.ConsumerGroup(group), kgo.InstanceID("reader"), kgo.DisableAutoCommit(),
		kgo.ConsumeTopics(plainTopic, compactedTopic))
	if err != nil {
		return err
	}
	defer client.Close()
	out := json.NewEncoder(os.Stdout)
	read := map[int]progress{}
	for range time.Tick(commitEvery) {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			fmt.Fprintln(os.Stderr, "fetch:", err)
		}
		for r := range fetches.RecordsAll() {
			lane := laneOf(r.Topic, r.Partition)
			p, found := read[lane]
			if !found {
				p = progress{Lane: lane, First: r.Offset}
			}
			p.Committed = r.Offset + 1
			read[lane] = p
		}
		if err := client.CommitRecords(ctx, fetches.Records()...); err != nil {
			return err
		}
		for _, p := range read {
			if err := out.Encode(p); err != nil {
				return err
			}
		}
		clear(read)
	}
	return nil
}

type record struct {
	Offset     int64
	Key, Value string
}

// contents is one partition. Its last record is the marker that dump has produced.
type contents struct {
	Committed int64
	Records   []record
}

// dump reads each partition up to a marker. After a loss, offsets jump, so the end offset does not
// say which record is the last.
func dump(ctx context.Context, address string) error {
	client, err := connect(address, kgo.ConsumeTopics(plainTopic, compactedTopic))
	if err != nil {
		return err
	}
	defer client.Close()
	marker := "marker-" + rand.Text()
	for _, p := range lanes {
		if err := client.ProduceSync(ctx, p.record(marker, "-")).FirstErr(); err != nil {
			return err
		}
	}
	all := make([]contents, len(lanes))
	for ended := 0; ended < len(lanes); {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			c := &all[laneOf(r.Topic, r.Partition)]
			c.Records = append(c.Records, record{Offset: r.Offset, Key: string(r.Key), Value: string(r.Value)})
			if string(r.Key) == marker {
				ended++
			}
		}
	}
	if err := addOffsets(ctx, client, all); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(all)
}

func addOffsets(ctx context.Context, client *kgo.Client, all []contents) error {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = group
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			all[laneOf(topic.Topic, p.Partition)].Committed = p.Offset
		}
	}
	return kerr.ErrorForCode(response.ErrorCode)
}
