package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

const (
	workers  = 4   // each has a member of the set
	maxGroup = 100 // requests that share a commit
	// mint is the only account that may be overdrawn.
	mint            = "mint"
	checkpointEvery = time.Minute
	// queueTimeout ends the wait for a worker, of which a standby has none.
	queueTimeout = time.Second
)

var (
	errNoWorker = errors.New("this process is a standby, or is overloaded")
	errNoFunds  = errors.New("the account has too little money")
)

// request is a transfer. Its worker sets balance, and then sends the result to done.
type request struct {
	from, to string
	amount   int64

	balance int64 // of the receiver
	refusal error
	done    chan error
}

// bank is the database. Each of its records has the new balances of some accounts, as JSON. The
// methods of own.SetState are never called while the workers run, so they need no lock.
type bank struct {
	requests chan *request

	mu       sync.Mutex
	balances map[string]int64
}

func newBank() *bank { return &bank{requests: make(chan *request)} }

// Reset implements own.SetState.
func (b *bank) Reset(_ context.Context, snapshot []byte) error {
	b.balances = map[string]int64{}
	if len(snapshot) == 0 {
		return nil
	}
	return json.Unmarshal(snapshot, &b.balances)
}

// Apply implements own.SetState. Decoding into the map keeps the other accounts.
func (b *bank) Apply(_ int, record btrlog.Record) error {
	return json.Unmarshal(record.Data, &b.balances)
}

// run stands by and serves in turn, until ctx ends.
func (b *bank) run(ctx context.Context, client *btrlog.Client, name string, takeoverAfter time.Duration) error {
	cfg := own.SetConfig{
		Config: own.Config{
			Log:           name,
			Mark:          btrlog.Mark{Kind: "bank-tutorial"},
			Create:        &btrlog.LogOptions{},
			TakeoverAfter: takeoverAfter,
		},
		Members: workers,
		State:   b,
	}
	return own.RunSet(ctx, client, cfg, b.serve)
}

// serve runs the workers until the set is lost, and returns only when all have stopped.
func (b *bank) serve(ctx context.Context, set *own.Set) error {
	slog.Info("serving", "generation", set.Generation())
	defer slog.Info("no longer serving")
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() { stop(b.work(ctx, set, worker)) })
	}
	running.Go(func() { b.checkpointRegularly(ctx, set) })
	running.Wait()
	return context.Cause(ctx)
}

// work commits one group after another. The next group gathers while this one waits for its commit.
func (b *bank) work(ctx context.Context, set *own.Set, worker int) error {
	for {
		group, err := b.nextGroup(ctx)
		if err != nil {
			return err
		}
		position, err := b.execute(ctx, set, worker, group)
		if err == nil {
			err = set.Sync(ctx, position)
		}
		for _, r := range group {
			r.done <- err
		}
		if err != nil {
			return err
		}
	}
}

// nextGroup waits for one request, and adds those that are waiting too.
func (b *bank) nextGroup(ctx context.Context) (group []*request, _ error) {
	select {
	case r := <-b.requests:
		group = append(group, r)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for len(group) < maxGroup {
		select {
		case r := <-b.requests:
			group = append(group, r)
		default:
			return group, nil
		}
	}
	return group, nil
}

// execute makes the transfers, and returns the position on which their results depend. It appends
// under the lock, so that the positions have the order of the changes.
func (b *bank) execute(ctx context.Context, set *own.Set, worker int, group []*request) (btrlog.Position, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	changed := map[string]int64{}
	balance := func(account string) int64 {
		if amount, ok := changed[account]; ok {
			return amount
		}
		return b.balances[account]
	}
	for _, r := range group {
		if r.from != mint && balance(r.from) < r.amount {
			r.refusal = errNoFunds
			continue
		}
		changed[r.from] = balance(r.from) - r.amount
		changed[r.to] = balance(r.to) + r.amount
		r.balance = changed[r.to]
	}
	if len(changed) == 0 {
		return set.Last(), nil // even a refusal may rest on a change that is not committed yet
	}

	record, err := json.Marshal(changed)
	if err != nil {
		return 0, err
	}
	position, err := set.Append(ctx, worker, record)
	if err == nil {
		maps.Copy(b.balances, changed)
	}
	return position, err
}

// transfer returns the receiver's new balance, once that is durable.
func (b *bank) transfer(from, to string, amount int64) (int64, error) {
	r := &request{from: from, to: to, amount: amount, done: make(chan error, 1)}
	select {
	case b.requests <- r:
	case <-time.After(queueTimeout):
		return 0, errNoWorker
	}
	if err := <-r.done; err != nil {
		return 0, err
	}
	return r.balance, r.refusal
}

func (b *bank) checkpointRegularly(ctx context.Context, set *own.Set) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(checkpointEvery):
		}
		if err := b.checkpoint(ctx, set); err != nil && ctx.Err() == nil {
			slog.Warn("the checkpoint has failed, and the next one tries again", "error", err)
		}
	}
}

func (b *bank) checkpoint(ctx context.Context, set *own.Set) error {
	b.mu.Lock()
	through := set.Last()
	snapshot, err := json.Marshal(b.balances)
	b.mu.Unlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	return set.Checkpoint(ctx, through, snapshot)
}
