// Package homes finds the cluster in which a log can be written, for a client that lists several.
// docs/HOMES.md describes it for users. It keeps these rules:
//
//  1. A search asks all listed clusters and no other, and waits at most Patience for a silent one.
//  2. The home has the writable log of the highest term. If any cluster shows a higher term, or has
//     shown one before it fell silent, the log has no home at present. A deletion in a higher term
//     is final.
//  3. No log is created while a cluster is silent, unless the creating cluster was promoted.
//  4. A Place never changes its cluster. So no writer, reader or object crosses to another.
//
// None of this keeps two writers apart; the roles in the logs' records do. A wrong choice meets
// ErrReadOnly, or reaches a former home that nobody has sealed yet.
package homes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// Patience is how long a search waits for a silent cluster.
const Patience = 2 * time.Second

// Cluster is one entry of a client's list.
type Cluster struct {
	Name   string
	Config conn.Config
}

// Set is the inner form of a btrlog.Client that lists several clusters. It is safe for concurrent
// use.
type Set struct {
	members    []*member
	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	connecting sync.WaitGroup

	mu sync.Mutex // guards the rest
	// moved has the highest term that was seen of each log that has ever changed its home (rule 2).
	moved map[string]version
	// latest is the last home that was found. A new log goes where that log is.
	latest *Place
}

// Connect returns as soon as one cluster has answered. It goes on connecting to the others.
func Connect(ctx context.Context, clusters []Cluster) (*Set, error) {
	err := check(clusters)
	if err != nil {
		return nil, &failure.Error{Kind: failure.ErrInvalid, Op: "connect", Err: err}
	}
	s := &Set{moved: map[string]version{}}
	s.ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	attempts := make(chan error, len(clusters))
	for i, cluster := range clusters {
		m := &member{Cluster: cluster, index: i, tried: make(chan struct{})}
		s.members = append(s.members, m)
		s.connecting.Go(func() { m.connect(s.ctx, attempts) })
	}
	err = awaitFirst(ctx, attempts)
	if err != nil {
		_ = s.Close() // the reason for the failure says more
		return nil, err
	}
	return s, nil
}

// check finds the mistakes that no later attempt would mend.
func check(clusters []Cluster) error {
	names := map[string]bool{}
	for _, cluster := range clusters {
		err := meta.CheckName(cluster.Name)
		if err != nil {
			return fmt.Errorf("each of Config.Clusters needs a Name: %w", err)
		}
		if names[cluster.Name] {
			return fmt.Errorf("cluster %s is listed twice", cluster.Name)
		}
		names[cluster.Name] = true
		err = cluster.Config.Check()
		if err != nil {
			return fmt.Errorf("cluster %s: %w", cluster.Name, err)
		}
	}
	return nil
}

// awaitFirst gets the result of each cluster's first attempt, which Config.Timeout limits.
func awaitFirst(ctx context.Context, attempts chan error) error {
	var failures []error
	for range cap(attempts) {
		select {
		case <-ctx.Done():
			return unheard("connect", "", append(failures, context.Cause(ctx)), "no cluster has answered")
		case err := <-attempts:
			if err == nil {
				return nil
			}
			failures = append(failures, err)
		}
	}
	return unheard("connect", "", failures, "no cluster has answered")
}

// Close ends the attempts to connect, and closes all connections.
func (s *Set) Close() error {
	s.cancel()
	s.connecting.Wait()
	var first error
	for _, c := range s.connected() {
		err := c.Close()
		if first == nil {
			first = err
		}
	}
	return first
}

// connected returns the clients of the clusters that have ever answered. The latest home is first.
func (s *Set) connected() (clients []*client.Client) {
	latest := s.latestHome()
	if latest != nil {
		clients = append(clients, latest.Client)
	}
	for _, m := range s.members {
		c := m.client.Load()
		if c != nil && (latest == nil || m != latest.member) {
			clients = append(clients, c)
		}
	}
	return clients
}

func (s *Set) latestHome() *Place {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

// unheard returns the error of a call that needs an answer from silent clusters. It is ErrDenied if
// all of them have refused the credentials, because waiting does not help then.
func unheard(op, log string, silences []error, consequence string) *failure.Error {
	e := &failure.Error{Kind: failure.ErrDenied, Op: op, Log: log}
	text := consequence
	for _, silence := range silences {
		text += "; " + silence.Error()
		if !errors.Is(silence, failure.ErrDenied) {
			e.Kind = failure.ErrUnavailable
			e.Retryable = true
		}
	}
	// The causes are not wrapped, or one cluster's ErrNotFound would pass for that of the log.
	e.Err = auth.ReadRefusal(errors.New(text))
	return e
}
