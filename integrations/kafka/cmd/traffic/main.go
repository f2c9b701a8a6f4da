// Command traffic is the Kafka client of lab/drills/region. It is a program of its own, so
// that the benchmarks' module needs no library for Kafka.
//
//	traffic ADDRESS create    create the topics
//	traffic ADDRESS produce   store each line "ID VALUE" of the input, and then print 1
//	traffic ADDRESS consume   read as a member of a group, and print the offsets as JSON
//	traffic ADDRESS dump      print each partition's records and committed offset as JSON
//
// The remainder of an ID, divided by three, is the lane of its partition.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
)

const (
	plainTopic     = "events"
	compactedTopic = "state"
	group          = "readers"
)

type partition struct {
	topic  string
	number int32
}

var lanes = []partition{
	{topic: plainTopic, number: 0},
	{topic: plainTopic, number: 1},
	{topic: compactedTopic, number: 0},
}

var actions = map[string]func(ctx context.Context, address string) error{
	"create":  create,
	"produce": produce,
	"consume": consume,
	"dump":    dump,
}

func main() {
	if len(os.Args) != 3 || actions[os.Args[2]] == nil {
		fmt.Fprintln(os.Stderr, "usage: traffic ADDRESS create|produce|consume|dump")
		os.Exit(2)
	}
	if err := actions[os.Args[2]](context.Background(), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "traffic:", err)
		os.Exit(1)
	}
}

func connect(address string, options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.SeedBrokers(address), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0))
	return kgo.NewClient(options...)
}

func create(ctx context.Context, address string) error {
	client, err := connect(address)
	if err != nil {
		return err
	}
	defer client.Close()
	for _, request := range []*kmsg.CreateTopicsRequest{
		lab.NewTopic(plainTopic, 2),
		lab.NewTopic(compactedTopic, 1, "cleanup.policy=compact", "segment.ms=500", "min.cleanable.dirty.ratio=0"),
	} {
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		if err := kerr.ErrorForCode(response.Topics[0].ErrorCode); err != nil {
			return errors.Join(errors.New("cannot create "+request.Topics[0].Topic), err)
		}
	}
	return nil
}
