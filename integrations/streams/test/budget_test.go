package test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/filter"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// sharing runs exports with one budget, and notes what their sinks get.
type sharing struct {
	t       *testing.T
	client  *btrlog.Client
	options export.Options
	// gate, if not nil, is called before each Write.
	gate func(log string)

	mu       sync.Mutex
	batches  []string        // as "log first-last", in the order of their writes
	buffered map[string]bool // the sinks that were called, and not released since
	resumed  int
	most     int // of buffered
}

func share(t *testing.T, budgetBytes int64, o export.Options) *sharing {
	t.Parallel()
	o.Budget = must(export.NewBudget(budgetBytes))(t)
	o.Follow = true
	o.Logger = cluster.Logger(t)
	return &sharing{t: t, client: cluster.New(t, cluster.Three...).Client(), options: o, buffered: map[string]bool{}}
}

// follow returns when the export has resumed. The function that it returns stops the export.
func (s *sharing) follow(log string) (stop func()) {
	s.mu.Lock()
	before := s.resumed
	s.mu.Unlock()
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		err := export.Run(ctx, s.client, log, sharer{sharing: s, log: log}, s.options)
		if ctx.Err() == nil {
			s.t.Errorf("the export of %s has ended: %v", log, err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	s.await("a resume", func() bool { return s.resumed > before })
	return stop
}

func (s *sharing) await(what string, done func() bool) {
	s.t.Helper()
	wait.For(s.t, what, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return done()
	})
}

// written waits until there are that many batches and no sink has buffers, and returns the batches.
func (s *sharing) written(count int) (batches []string) {
	s.t.Helper()
	s.await(fmt.Sprint(count, " batches, and the release of all sinks"), func() bool {
		batches = slices.Clone(s.batches)
		return len(batches) >= count && len(s.buffered) == 0
	})
	return batches
}

// numbered returns records of 100 bytes, each of which spells its LSN.
func numbered(first, last int) (records []string) {
	for lsn := first; lsn <= last; lsn++ {
		records = append(records, fmt.Sprintf("%0100d", lsn))
	}
	return records
}

// sharer is the sink of one log of numbered records.
type sharer struct {
	*sharing
	log string
}

func (s sharer) Resume(context.Context, btrlog.LogInfo) (btrlog.LSN, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resumed++
	s.buffered[s.log] = true
	s.most = max(s.most, len(s.buffered))
	return 1, nil
}

func (s sharer) Write(_ context.Context, b export.Batch) error {
	if s.gate != nil {
		s.gate(s.log)
	}
	if !slices.EqualFunc(b.Records, numbered(int(b.First), int(b.Last)), func(r btrlog.Record, want string) bool {
		return string(r.Data) == want
	}) {
		return fmt.Errorf("the batch from %d to %d has other records", b.First, b.Last)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = append(s.batches, fmt.Sprintf("%s %d-%d", s.log, b.First, b.Last))
	s.buffered[s.log] = true
	s.most = max(s.most, len(s.buffered))
	return nil
}

func (s sharer) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.buffered, s.log)
}

// Both budgets allow one turn at a time, so a log that kept its turn would stop all others.
func TestFollowersFillWholeBatchesInTurns(t *testing.T) {
	for name, budgetBytes := range map[string]int64{"with room to wait": 1 << 20, "without room": 1} {
		t.Run(name, func(t *testing.T) {
			s := share(t, budgetBytes, export.Options{BatchBytes: 600, BatchAge: time.Hour})
			logs := []string{"a", "b", "c"}
			for _, log := range append(logs, "idle") {
				add(t, s.client, log)
				s.follow(log)
			}
			for lsn := 1; lsn <= 9; lsn++ {
				for _, log := range logs {
					add(t, s.client, log, numbered(lsn, lsn)...)
				}
			}
			got := slices.Sorted(slices.Values(s.written(6)))
			equal(t, strings.Join(got, ", "), "a 1-4, a 5-8, b 1-4, b 5-8, c 1-4, c 5-8")
			s.await("only one sink to have had buffers at a time", func() bool { return s.most == 1 })
		})
	}
}

func TestABatchThatIsDueIsWrittenEvenIfItHadNoRoom(t *testing.T) {
	s := share(t, 1, export.Options{BatchAge: 50 * time.Millisecond})
	add(t, s.client, "log", numbered(1, 3)...)
	s.follow("log")
	equal(t, s.written(1)[0], "log 1-3")
}

func TestAStoppedExportWritesTheBatchThatWaited(t *testing.T) {
	s := share(t, 1<<20, export.Options{BatchBytes: 600, BatchAge: time.Hour})
	add(t, s.client, "log", numbered(1, 6)...)
	stop := s.follow("log")
	s.written(1)
	stop()
	equal(t, strings.Join(s.written(2), ", "), "log 1-4, log 5-6")
}

func TestABacklogGivesWayAndTheWaitingLogKeepsItsHold(t *testing.T) {
	s := share(t, 1, export.Options{
		BatchBytes: 1,
		BatchAge:   time.Millisecond,
		Hold:       btrlog.Hold{Name: "lake", StuckAfter: time.Second},
	})
	add(t, s.client, "short")
	add(t, s.client, "long", numbered(1, 30)...)
	blocked := make(chan struct{}, 31)
	open := make(chan struct{})
	s.gate = func(string) {
		blocked <- struct{}{}
		select {
		case <-open:
		case <-t.Context().Done():
		}
	}
	s.follow("short")
	s.follow("long")
	s.await("the long log's turn", func() bool { return len(blocked) > 0 })
	add(t, s.client, "short", numbered(1, 1)...)
	s.await("the short log to wait", func() bool { return s.options.Budget.Waiting() == 1 })
	cluster.Must(t, s.client.ReleaseHold(cluster.Patient(t), "short", s.options.Hold))
	wait.For(t, "a renewal of the hold", func() bool {
		return len(must(s.client.Info(t.Context(), "short"))(t).Holds) == 1
	})
	close(open)
	var want []string
	for lsn := 1; lsn <= 30; lsn++ {
		want = append(want, fmt.Sprintf("long %d-%d", lsn, lsn))
	}
	equal(t, strings.Join(s.written(31), ", "), strings.Join(slices.Insert(want, 8, "short 1-1"), ", "))
}

func TestAFilterGoesOnAfterItsRelease(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	add(t, client, "log", "a", "b")
	f := must(filter.Compile(t.Context(), module(""), filter.Limits{}))(t)
	dir := t.TempDir()
	sink := f.Before(files.NewFiltered(files.InDirectory(dir), files.JSONLines))
	options := export.Options{Budget: must(export.NewBudget(0))(t)}
	cluster.Must(t, export.Run(cluster.Patient(t), client, "log", sink, options))
	cluster.Must(t, f.Close(t.Context()))
	equal(t, strings.Count(string(must(os.ReadFile(dir+"/00000000000000000001.jsonl"))(t)), "\n"), 2)
}
