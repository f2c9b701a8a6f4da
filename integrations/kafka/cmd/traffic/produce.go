package main

import (
	"bufio"
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

func (p partition) record(key, value string) *kgo.Record {
	return &kgo.Record{Topic: p.topic, Partition: p.number, Key: []byte(key), Value: []byte(value)}
}

func produce(ctx context.Context, address string) error {
	client, err := connect(address)
	if err != nil {
		return err
	}
	defer client.Close()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var id int
		var value string
		if _, err := fmt.Sscan(lines.Text(), &id, &value); err != nil {
			return err
		}
		to := lanes[id%len(lanes)]
		records := []*kgo.Record{to.record(fmt.Sprint(id), value)}
		if to.topic == compactedTopic { // the IDs are unique, so they give compaction nothing to remove
			records = append(records, to.record("latest", value))
		}
		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		fmt.Println(1)
	}
	return lines.Err()
}
