package main

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// watched runs a command, and calls before ahead of each of its requests to the store.
func (s *site) watched(line string, before func(ctx context.Context, op faulty.Op, key string) error) string {
	s.T.Helper()
	wire, url := s.wire()
	wire.Store = faulty.New(s.Store, faulty.Config{Delay: before})
	code, output := execute(rig.Patient(s.T), url, line)
	if code != 0 {
		s.T.Fatalf("btrlog %s ends with %d: %s", line, code, output)
	}
	return output
}

// settled creates a log, and returns when all three nodes have its records.
func (s *site) settled(name string, records int) *btrlog.Writer {
	s.T.Helper()
	s.Create(s.client, name, btrlog.LogOptions{})
	w := s.Writer(s.client, name)
	last := rig.Fill(s.T, w, records)
	for _, node := range rig.Three {
		wait.For(s.T, node+" to have the records", func() bool { return s.HoldsOf(node, name, last) })
	}
	return w
}

func TestInfoReadsEachRecordOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settled("orders", 3)

	// On a busy machine, a node may seem silent, which is a reason to read its record again.
	wait.Until(t, wait.Patience/6, func() string {
		var mu sync.Mutex
		requests := map[string]int{}
		output := s.watched("log info orders", func(_ context.Context, op faulty.Op, key string) error {
			mu.Lock()
			defer mu.Unlock()
			requests[op.String()+" "+key]++
			return nil
		})
		mu.Lock()
		defer mu.Unlock()
		if requests["get logs/orders.json"] == 0 || !strings.Contains(output, "without stopping appends") {
			return "the log was not read, or not assessed:\n" + output
		}
		repeated := ""
		for request, count := range requests {
			if count > 1 {
				repeated += strings.Repeat("\n"+request, count)
			}
		}
		return repeated
	})
}

func TestInfoListsTheNodesWhileItReadsTheLog(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settled("orders", 3)

	listing, began := context.WithCancel(t.Context())
	defer began()
	s.watched("log info orders", func(ctx context.Context, op faulty.Op, key string) error {
		switch {
		case op == faulty.List && key == "nodes/":
			began()
		case key == "logs/orders.json":
			select {
			case <-listing.Done():
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
}

// The command reads the log's record before it asks the nodes, so an open may come in between.
func TestInfoRereadsTheRecordAfterATakeover(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settled("orders", 3)

	var takeover sync.Once
	var mu sync.Mutex
	reads := 0
	output := s.watched("log info orders", func(ctx context.Context, _ faulty.Op, key string) (err error) {
		if strings.HasPrefix(key, "ensembles/") {
			takeover.Do(func() { _, err = s.client.OpenWriter(ctx, "orders", btrlog.WriterOptions{}) })
		}
		mu.Lock()
		defer mu.Unlock()
		if key == "logs/orders.json" {
			reads++
		}
		return err
	})
	if reads < 2 || !strings.Contains(output, "tail        3\n") {
		t.Errorf("after %d reads of the log's record:\n%s", reads, output)
	}
}
