package node

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// storeCheck keeps a new node from joining through a copy of the bucket. The copy has the cluster's
// id and lists its nodes, so the new node would take them for its peers, and its healer would give
// orders about their logs. Only a new object tells a fresh copy from the original.
type storeCheck struct {
	cfg     *Config
	store   objstore.Store
	catalog *meta.Catalog
	client  *http.Client
}

// run fails only if a running node of the cluster is sure to use another store.
func (c *storeCheck) run(ctx context.Context) error {
	defer c.client.CloseIdleConnections()
	peer := c.findPeer(ctx)
	if peer == nil {
		return nil
	}
	// Every caller may read the nodes' directory, and its listings skip what is no record.
	key := path.Join(c.cfg.Root, "nodes", fmt.Sprintf("%s.probe-%016x", c.cfg.ID, random64()))
	if _, err := objstore.Write(ctx, c.store, key, []byte("probe"), nil, objstore.IfAbsent()); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	status, _ := c.get(ctx, peer, key)
	_ = c.store.Delete(ctx, key) // a leftover is harmless
	if status != http.StatusNotFound {
		return nil
	}
	return fmt.Errorf("node: node %s of this cluster runs at %s on another object store, so %s is a copy of the "+
		"cluster's bucket, or the other way round. Correct --store. To restore from a copy, first stop the "+
		"original's nodes, or block the network to them", peer.ID, peer.HTTP, c.cfg.Store)
}

// findPeer returns a node that answers, and whose store has the same record of it. It may be nil.
func (c *storeCheck) findPeer(ctx context.Context) *meta.NodeRecord {
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan *meta.NodeRecord, 1)
	var wg sync.WaitGroup
	for n, err := range c.catalog.Nodes(asking) {
		r := &n.Record
		if err != nil || r.ID == c.cfg.ID || r.State == meta.Retired || r.HTTP == "" {
			continue
		}
		wg.Go(func() {
			status, body := c.get(asking, r, path.Join(c.cfg.Root, "nodes", string(r.ID)+".json"))
			if status != http.StatusOK || !strings.Contains(body, r.Incarnation.String()) {
				return
			}
			select {
			case found <- r:
				cancel()
			default:
			}
		})
	}
	wg.Wait()
	close(found)
	return <-found
}

// get reads a small object from a peer's store. The status is zero if the peer does not answer.
func (c *storeCheck) get(ctx context.Context, peer *meta.NodeRecord, key string) (status int, body string) {
	ctx, cancel := context.WithTimeout(ctx, aliveTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+peer.HTTP+httpstore.Path+key, nil)
	if err != nil {
		return 0, ""
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return 0, ""
	}
	defer func() { _ = resp.Body.Close() }() // it was only read
	text, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err != nil || resp.Header.Get("Btrlog-Store") == "" { // without it, the reply is not the store's
		return 0, ""
	}
	return resp.StatusCode, string(text)
}
