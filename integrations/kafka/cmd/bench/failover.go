package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// failover returns a part that kills one of two gateways on a distant store, under a running
// producer of librdkafka. That names one partition in each request.
func failover(partitions int, target float64) func(*bench) {
	return func(b *bench) {
		p := newProducer(b.seeds, "t", int32(2*partitions))
		check(wait.Poll(ctx, "even shares", func() (bool, error) { return p.ledBy(1) == partitions, nil }))
		p.Close()
		cmd := exec.Command("python3", "cmd/bench/failover.py", strings.Join(b.seeds, ","), p.topic,
			fmt.Sprint(p.partitions), fmt.Sprint(b.gateways[1].Pid))
		cmd.Stderr = os.Stderr
		var seconds float64
		must(fmt.Sscan(string(must(cmd.Output())), &seconds))
		what := fmt.Sprintf("seconds until %d partitions take librdkafka's writes, store %v", partitions, storeDelay)
		b.rows.AtMost(what, stats.Ratio{Ratio: seconds}, target, 0)
	}
}

// ledBy counts the partitions of one gateway.
func (p producer) ledBy(id int32) (led int) {
	req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &p.topic}}}
	for _, partition := range must(req.RequestWith(ctx, p)).Topics[0].Partitions {
		if partition.Leader == id {
			led++
		}
	}
	return led
}
