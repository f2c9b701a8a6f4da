package conn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
)

// This file asks the given nodes who they are. The first answer gives the cluster's root. All must
// name one cluster, or the fastest node would decide which of two logs gets a record.

const (
	identityPath = "/btrlog/v1/identity"
	// startingPause is the delay between requests to nodes that are still starting.
	startingPause = 50 * time.Millisecond
	// nearbyWait is how long a connect waits for the remaining answers before it looks up whether
	// it needs them.
	nearbyWait = 50 * time.Millisecond
)

// identity is the part of a node's self-description that the client needs.
type identity struct {
	Cluster string `json:"cluster_id"`
	Root    string
	Lag     int64 `json:"listing_lag_ms"`

	KeepsCopiesApart bool       `json:"keeps_copies_apart"`
	Unsafe           hazard.Set `json:"unsafe_names"`

	starting bool // the node is not ready yet
}

type identityReply struct {
	identity
	url string
	err error
}

// introductions is one request to each of the given nodes.
type introductions struct {
	replies chan identityReply
	silent  map[string]bool   // the URLs that have not replied yet
	heard   map[string]string // a URL for each cluster that has replied
}

// askIdentities asks all nodes concurrently. Each request ends with ctx, or after AskTimeout.
func (c *Conn) askIdentities(ctx context.Context, urls []string) *introductions {
	in := &introductions{make(chan identityReply, len(urls)), map[string]bool{}, map[string]string{}}
	for _, u := range urls {
		if in.silent[u] {
			continue
		}
		in.silent[u] = true
		go func() {
			ctx, cancel := context.WithTimeout(ctx, AskTimeout)
			defer cancel()
			id, err := c.askIdentity(ctx, u)
			in.replies <- identityReply{id, u, err}
		}()
	}
	return in
}

func (in *introductions) note(r identityReply) identityReply {
	delete(in.silent, r.url)
	if r.err == nil && r.Cluster != "" {
		in.heard[r.Cluster] = r.url
	}
	return r
}

// awaitNearby takes the replies that arrive within nearbyWait.
func (in *introductions) awaitNearby() {
	limit := time.NewTimer(nearbyWait)
	defer limit.Stop()
	for len(in.silent) > 0 {
		select {
		case r := <-in.replies:
			in.note(r)
		case <-limit.C:
			return
		}
	}
}

// mixed returns an error if nodes of two clusters have replied.
func (in *introductions) mixed() error {
	if len(in.heard) < 2 {
		return nil
	}
	ids := slices.Sorted(maps.Keys(in.heard))
	return fmt.Errorf("the list of nodes names two clusters: %s belongs to %s, and %s to %s; list the nodes of "+
		"only one, or name each as a context of its own, in Go with Config.Clusters",
		hostOf(in.heard[ids[0]]), ids[0], hostOf(in.heard[ids[1]]), ids[1])
}

func hostOf(url string) string {
	return strings.TrimPrefix(strings.TrimPrefix(url, "http://"), "https://")
}

// refuseMixedList waits for the nodes that may belong to another cluster. The cluster's own are not
// among them, so one that hangs causes no delay. A node that stays silent passes; it will refuse
// this client's requests if it is a stranger.
func (c *Conn) refuseMixedList(ctx context.Context, in *introductions, hasCluster bool) error {
	if hasCluster && in.heard[c.ClusterID()] == "" {
		in.heard[c.ClusterID()] = "one of them"
	}
	in.awaitNearby()
	if hasCluster && len(in.silent) > 0 {
		nodes, _ := c.NodeRecords(ctx) // without them, every node is awaited
		maps.DeleteFunc(in.silent, func(url string, _ bool) bool {
			return slices.ContainsFunc(nodes, func(n meta.NodeRecord) bool { return n.HTTP == hostOf(url) })
		})
	}
	limit := time.NewTimer(min(AskTimeout, c.Config.Timeout/4))
	defer limit.Stop()
	for len(in.silent) > 0 && in.mixed() == nil {
		select {
		case r := <-in.replies:
			in.note(r)
		case <-limit.C:
			return nil
		}
	}
	return in.mixed()
}

// learnRoot asks the nodes for the cluster's key prefix. It waits for nodes that are still
// starting, because programs often start together with their cluster. It also asks again if nodes
// are slow.
func (c *Conn) learnRoot(ctx context.Context, urls []string) (*introductions, error) {
	var waiting error
	for {
		in := c.askIdentities(ctx, urls)
		starting, err := c.takeRoot(in)
		if ctx.Err() != nil && waiting != nil {
			return nil, waiting // more informative than the timeout
		}
		if err == nil || !starting && !unanswered(err) {
			return in, err
		}
		waiting = err
		if retry.Sleep(ctx, startingPause) != nil {
			return nil, waiting
		}
	}
}

// unanswered reports whether a request failed because its node was silent. A request also fails
// when its connection misses a ping, and net/http has no type for that error.
func unanswered(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "http2: client connection lost")
}

// takeRoot uses the first successful reply, so a hung node causes no delay. If all fail, starting
// reports whether any node is still starting.
func (c *Conn) takeRoot(in *introductions) (starting bool, _ error) {
	var errs []error
	var denied error
	for len(in.silent) > 0 {
		r := in.note(<-in.replies)
		if r.err == nil {
			if c.Config.ListingLag == 0 {
				c.Config.ListingLag = time.Duration(r.Lag) * time.Millisecond
				if r.Lag == 0 {
					c.Config.ListingLag = -1 // no lag
				}
			}
			c.Config.Root = r.Root
			return false, nil
		}
		if kind, _, _ := failure.KindOf(r.err); errors.Is(kind, failure.ErrDenied) {
			denied = r.err
		}
		starting = starting || r.starting
		errs = append(errs, r.err)
	}
	if denied != nil && !starting { // one reason is easier to read than the same one from each node
		return false, denied
	}
	return starting, fmt.Errorf("no node reported its identity: %w", errors.Join(errs...))
}

func (c *Conn) askIdentity(ctx context.Context, url string) (id identity, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+identityPath, nil)
	if err != nil {
		return id, err
	}
	resp, err := c.Transport.HTTP().Do(req)
	if err != nil {
		return id, err
	}
	defer func() { _ = resp.Body.Close() }() // it was only read
	if resp.StatusCode != http.StatusOK {
		id.starting = resp.StatusCode == http.StatusServiceUnavailable
		return id, fmt.Errorf("%s: %w", req.URL.Host, transport.ResponseError(resp))
	}
	return id, json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id)
}
