package homes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// reconnectEvery is the pause between two attempts to connect to a cluster.
	reconnectEvery = time.Second
	// sampleSize limits the logs that are read to learn something about a whole cluster.
	sampleSize = 1000
)

var errSilent = fmt.Errorf("no answer within %v", Patience)

// member is a listed cluster, which may never have answered.
type member struct {
	Cluster
	index   int
	tried   chan struct{}                 // is closed when the first attempt to connect has ended
	client  atomic.Pointer[client.Client] // nil until an attempt has succeeded
	failure atomic.Pointer[error]         // of the latest attempt that has failed
}

// connect tries until it succeeds or ctx ends. It sends the result of its first attempt.
func (m *member) connect(ctx context.Context, first chan<- error) {
	logger := cmp.Or(m.Config.Logger, slog.Default()).With("cluster", m.Name)
	err := m.attempt(ctx)
	close(m.tried)
	first <- m.named(err)
	if err == nil || ctx.Err() != nil {
		return
	}
	logger.Warn("btrlog: cannot connect to one of the listed clusters; trying on", "error", err)
	for retry.Sleep(ctx, reconnectEvery) == nil {
		if m.attempt(ctx) == nil {
			logger.Info("btrlog: connected to a cluster that was silent")
			return
		}
	}
}

func (m *member) attempt(ctx context.Context) error {
	c, err := client.Connect(ctx, m.Config)
	if err != nil {
		m.failure.Store(&err)
		return err
	}
	m.client.Store(c)
	return nil
}

func (m *member) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cluster %s: %w", m.Name, err)
}

// await returns the cluster's client. It waits only for the first attempt to connect.
func (m *member) await(ctx context.Context) (*client.Client, error) {
	select {
	case <-m.tried:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	c := m.client.Load()
	if c == nil {
		return nil, *m.failure.Load()
	}
	return c, nil
}

// ask reads the cluster's record of a log.
func (m *member) ask(ctx context.Context, name string) answer {
	c, err := m.await(ctx)
	if err != nil {
		return answer{member: m, silence: m.named(err)}
	}
	a := answer{member: m, cluster: c.ClusterID()}
	log, err := c.Catalog.LoadLast(ctx, name)
	switch {
	case err == nil:
		a.take(&log.Record)
	case !errors.Is(err, meta.ErrNotFound):
		return m.silent(ctx, name, err)
	}
	return a
}

// silent returns the answer of a cluster whose read has failed.
func (m *member) silent(ctx context.Context, name string, err error) answer {
	if ctx.Err() != nil {
		return answer{member: m, silence: m.named(context.Cause(ctx))}
	}
	return answer{member: m, silence: m.named(failure.Wrap("read", name, err))}
}

// askAbout finds out whether clusters that have reused a name have deleted the given log before.
// Only that tells a former home from an equal rival.
func (all answers) askAbout(ctx context.Context, name string, id protocol.LogID) {
	ctx, cancel := context.WithTimeoutCause(ctx, Patience, errSilent)
	defer cancel()
	for i, a := range all {
		last := cmp.Or(a.record, a.tombstone)
		if last == nil || last.ID == id || last.Role.Kind != meta.Writable {
			continue
		}
		deletion, err := a.member.client.Load().Catalog.DeletionOf(ctx, id)
		switch {
		case err != nil:
			all[i] = a.member.silent(ctx, name, err)
		case deletion.Deleted:
			all[i].deletions = append(a.deletions, version{id: id, term: deletion.Term()})
		}
	}
}

// askAboutRivals calls askAbout for each writable log among the answers.
func (all answers) askAboutRivals(ctx context.Context, name string) {
	for _, a := range all {
		if a.isWritable() {
			all.askAbout(ctx, name, a.record.ID)
		}
	}
}

// askAll returns an answer for each of the members, in their order, within Patience (rule 1).
func askAll(ctx context.Context, members []*member, name string) answers {
	ctx, cancel := context.WithTimeoutCause(ctx, Patience, errSilent)
	defer cancel()
	// A store may ignore its context, as a directory on a dead server does. So nothing waits for
	// the goroutines.
	var mu sync.Mutex
	all := make(answers, len(members))
	done := make(chan struct{}, len(members))
	for i, m := range members {
		all[i] = answer{member: m, silence: m.named(errSilent)}
		go func() {
			a := m.ask(ctx, name)
			mu.Lock()
			defer mu.Unlock()
			all[i] = a
			done <- struct{}{}
		}()
	}
	for range members {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	mu.Lock()
	defer mu.Unlock()
	return append(answers{}, all...)
}

// sample returns one of the first logs of a connected cluster that passes a test, or nil.
func (m *member) sample(ctx context.Context, passes func(*meta.LogRecord) bool) (*meta.LogRecord, error) {
	seen := 0
	for log, err := range m.client.Load().Logs(ctx, "") {
		if err != nil && log.Name == "" { // one damaged log says nothing about the others
			return nil, err
		}
		if log.Record != nil && passes(log.Record) {
			return log.Record, nil
		}
		seen++
		if seen == sampleSize {
			break
		}
	}
	return nil, nil
}
