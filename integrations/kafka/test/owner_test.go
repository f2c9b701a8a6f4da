package test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/own/owntest"
)

// owner is a gateway for package owntest. Each entry is a key in a compacted topic.
type owner struct {
	client *btrlog.Client
	cfg    kafka.Config
}

const (
	ledgerTopic = "ledger"
	// never, as the least lag of compaction, leaves it to Checkpoint to begin one.
	never = "86400000"
)

func TestGatewaySurvivesEveryDisaster(t *testing.T) {
	var ids atomic.Int32
	owntest.Run(t, func(client *btrlog.Client, name string) owntest.Program {
		return &owner{client: client, cfg: kafka.Config{Name: name, ID: ids.Add(1), Listen: testport.Address(t),
			Takeover: 2 * time.Second, MaintainEvery: 200 * time.Millisecond, Logger: cluster.Logger(t)}}
	})
}

func (o *owner) Run(ctx context.Context) error { return kafka.Run(ctx, o.client, o.cfg) }
func (o *owner) FirstLog() string              { return o.cfg.Name + "-catalog" }
func (*owner) Format() own.Format              { return kafka.Format() }

// request returns errors instead of ending the test, because the gateway may be gone.
func request[R kmsg.Response](ctx context.Context, o *owner, req kmsg.Request) (none R, _ error) {
	conn, err := net.Dial("tcp", o.cfg.Listen)
	if err != nil {
		return none, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	w := &wire{Conn: conn}
	w.send(req)
	reply, err := w.receive(req)
	if err != nil {
		return none, err
	}
	return reply.(R), nil
}

func (o *owner) EntryLog(ctx context.Context) (string, error) {
	r, err := request[*kmsg.MetadataResponse](ctx, o, metadata(ledgerTopic))
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s-%x-0", o.cfg.Name, r.Topics[0].TopicID), errorOf(r.Topics[0].ErrorCode)
}

func (o *owner) Add(ctx context.Context, entry int) error {
	r, err := request[*kmsg.ProduceResponse](ctx, o, produce(ledgerTopic, batchOf(fmt.Sprint(entry, "=value"))))
	if err != nil {
		return err
	}
	err = errorOf(r.Topics[0].Partitions[0].ErrorCode)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		_, failure := request[*kmsg.CreateTopicsResponse](ctx, o, lab.NewTopic(ledgerTopic, 1, "cleanup.policy=compact",
			eager, "min.compaction.lag.ms="+never))
		return cmp.Or(failure, err)
	}
	return err
}

func (o *owner) Entries(ctx context.Context) (entries []int, _ error) {
	for offset := int64(0); ; {
		r, err := request[*kmsg.FetchResponse](ctx, o, fetch(ledgerTopic, offset, 1<<20))
		if err != nil {
			return nil, err
		}
		p := &r.Topics[0].Partitions[0]
		if err := errorOf(p.ErrorCode); err != nil || offset == p.HighWatermark {
			return entries, err
		}
		var some []record
		some, offset = records(p, offset)
		for _, r := range some {
			entries = append(entries, must(strconv.Atoi(r.key)))
		}
	}
}

func (o *owner) setLag(ctx context.Context, lag string) error {
	r, err := request[*kmsg.IncrementalAlterConfigsResponse](ctx, o, alter(ledgerTopic, "min.compaction.lag.ms", lag))
	if err != nil {
		return err
	}
	return errorOf(r.Resources[0].ErrorCode)
}

func (o *owner) Checkpoint(ctx context.Context) error {
	log, err := o.EntryLog(ctx)
	if err != nil {
		return err
	}
	reader, err := o.client.OpenReader(ctx, log)
	if err != nil {
		return err
	}
	tail, err := reader.Tail(ctx)
	if err := cmp.Or(err, o.setLag(ctx, "0")); err != nil {
		return err
	}
	err = wait.Poll(ctx, "a trim", func() (bool, error) {
		info, err := o.client.Info(ctx, log)
		for _, h := range info.Holds {
			tail = min(tail, h.From)
		}
		return info.TrimBefore >= tail, err
	})
	return cmp.Or(err, o.setLag(ctx, never))
}
