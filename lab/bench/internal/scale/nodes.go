package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	zones       = 3
	logsPerNode = 20
)

// perNode is what a node of an idle cluster causes in a minute, on average.
type perNode struct {
	requests float64 // to the store; without the healer's leader
	packets  float64 // all on the loopback, including those of the leader and the store
}

func (o *options) compareNodes(ctx context.Context, rows *stats.Rows) error {
	small, err := o.measureNodes(ctx, o.nodes)
	if err != nil {
		return err
	}
	large, err := o.measureNodes(ctx, 2*o.nodes)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("%d nodes: ", o.nodes)
	rows.Printed(what+"a node's requests in a minute", small.requests)
	rows.Printed(what+"packets for each node in a minute", small.packets)
	what = fmt.Sprintf("%d nodes over %d: ", 2*o.nodes, o.nodes)
	rows.AtMost(what+"a node's requests", over(large.requests, small.requests), 1.5, 0)
	rows.AtMost(what+"packets for each node", over(large.packets, small.packets), 1.5, 0)
	return nil
}

func (o *options) measureNodes(ctx context.Context, nodes int) (perNode, error) {
	progress("starting %d nodes", nodes)
	s, err := o.start(nodes, func(i int, n *process.Node) {
		n.Flags = append(n.Flags, "--zone", fmt.Sprint("z", i%zones))
		// With more, the idle threads of sixty nodes would use up two cores, and heartbeats time
		// out.
		n.Env = append(n.Env, "GOMAXPROCS=1")
	})
	defer s.close()
	steps := []func() error{
		func() error { return s.fill(ctx, nodes*logsPerNode/zones, 0) },
		func() error { return s.moveStore(ctx) },
		// A round of collection then falls into the window, which overstates its share.
		func() error { return s.restart(ctx, "--collect-every", s.window.String()) },
		// Each node reads the lease within 20 s, and learns who the leader is.
		func() error { return retry.Sleep(ctx, 30*time.Second) },
	}
	for i := 0; err == nil && i < len(steps); i++ {
		err = steps[i]()
	}
	if err != nil {
		return perNode{}, err
	}
	return s.countPerNode(ctx)
}

func (s *site) countPerNode(ctx context.Context) (perNode, error) {
	leader, err := s.awaitScan(ctx)
	if err != nil {
		return perNode{}, err
	}
	leaderBefore, err1 := s.requestsOf(ctx, leader)
	packetsBefore, err2 := loopbackPackets()
	requests, _, err3 := s.count(ctx, s.window)
	packets, err4 := loopbackPackets()
	ofLeader, err5 := s.requestsOf(ctx, leader)
	nodes, minutes := float64(len(s.Nodes)), s.window.Minutes()
	return perNode{
		requests: (requests.sum() - (ofLeader - leaderBefore)) / (nodes - 1) / minutes,
		packets:  (packets - packetsBefore) / nodes / minutes,
	}, errors.Join(err1, err2, err3, err4, err5)
}

// requestsOf returns the requests that a node has sent to the store.
func (s *site) requestsOf(ctx context.Context, n *process.Node) (float64, error) {
	all, err := s.Metrics(ctx, n.Address)
	return all["btrlog_object_store_requests_total"].Sum, err
}

// loopbackPackets returns the packets that this network namespace has carried.
func loopbackPackets() (float64, error) {
	text, err := os.ReadFile("/proc/self/net/dev")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 2 && fields[0] == "lo:" {
			return strconv.ParseFloat(fields[2], 64)
		}
	}
	return 0, errors.New("/proc/self/net/dev has no line for the loopback")
}
