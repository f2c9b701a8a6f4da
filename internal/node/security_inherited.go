package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
)

// Release 0.1.0 has no authentication, so its nodes have neither credentials nor Config.Insecure.
// Such a node inherits the right to run insecurely, or it would not survive an upgrade. It has that
// right only as long as all of this holds:
//
//  1. Release 0.1.0 was the last to run in its directory, or the directory has inheritedName.
//  2. The cluster's record of the node names this directory, and the address that it advertises.
//  3. The node has never had credentials. A start with credentials removes inheritedName.
//  4. The cluster has never had credentials. A node that starts with credentials creates the
//     access policy. Nodes of an earlier build do not, so the registered nodes are also asked.

// inheritedName is a file in the data directory. It holds the address that the right applies to.
const inheritedName = "insecure-address"

// mayInherit checks what the directory alone can tell. Every release with authentication keeps
// events.
func mayInherit(dir string) bool {
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return !errors.Is(err, fs.ErrNotExist)
	}
	return has(datadir.IdentityName) && !has(securedName) && !has("audit.log") && (has(inheritedName) ||
		!has(report.EventsName))
}

// inheritance grants and ends the right to run without credentials.
type inheritance struct {
	cfg        *Config
	dir        *datadir.Set
	udp        *net.UDPAddr
	probe      func(context.Context) error   // waits for the object store, and tests it
	newCatalog func() (*meta.Catalog, error) // the node has none before it listens
}

// check must succeed before the node listens, because the store proxy serves at once.
func (h *inheritance) check(ctx context.Context) error {
	if err := h.probe(ctx); err != nil {
		return err
	}
	catalog, err := h.newCatalog()
	if err != nil {
		return err
	}
	address, err := h.cfg.advertised(h.udp, h.udp.Port)
	if err != nil { // no release has started with this configuration
		return fmt.Errorf("node: refusing to listen on %s: %w", h.cfg.Listen, ErrNoCredentials)
	}
	why, err := h.whyNot(ctx, catalog, address)
	if err != nil {
		return fmt.Errorf("node: cannot tell whether it may run without credentials: %w", err)
	}
	if why != "" {
		return fmt.Errorf("node: refusing to listen on %s, because %s: %w", h.cfg.Listen, why, ErrNoCredentials)
	}
	// The file is durable before the first event is. Otherwise a crash would end the right.
	if err := h.dir.WriteFile(inheritedName, []byte(address)); err != nil {
		return err
	}
	h.cfg.Logger.Warn("the node runs without credentials only because release 0.1.0 did, at this address; "+
		"give it credentials, or declare it insecure", "address", address)
	return nil
}

func (h *inheritance) whyNot(ctx context.Context, catalog *meta.Catalog, address string) (string, error) {
	cluster, err := catalog.LoadCluster(ctx)
	var own meta.Node
	if err == nil {
		own, err = catalog.LoadNode(ctx, h.cfg.ID)
	}
	if errors.Is(err, meta.ErrNotFound) {
		return "the object store has no record of this node", nil
	} else if err != nil {
		return "", err
	}
	inherited, err := os.ReadFile(filepath.Join(h.dir.Home, inheritedName))
	first := errors.Is(err, fs.ErrNotExist)
	switch {
	case err != nil && !first:
		return "", err
	case h.dir.Several(), !mayInherit(h.dir.Home), first && own.Record.Host != "":
		return "a release with authentication has run it", nil
	case cluster.ID != uint64(h.dir.Cluster), own.Record.Incarnation != h.dir.Inc:
		return "the object store has no record of this directory", nil
	case own.Record.UDP != address:
		return fmt.Sprintf("it is recorded at %q, not at %s", own.Record.UDP, address), nil
	case !first && string(inherited) != address:
		return fmt.Sprintf("release 0.1.0 ran it at %q, not at %s", inherited, address), nil
	}
	if policy, err := catalog.LoadPolicy(ctx); err != nil || policy.Revision > 0 {
		return "its cluster has had credentials, or has an access policy", err
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	why := ""
	for listed, listErr := range catalog.Nodes(ctx) {
		if err = listErr; err != nil {
			break
		}
		peer := listed.Record
		wg.Go(func() {
			if peer.ID != h.cfg.ID && hasCredentials(ctx, peer, h.dir.Cluster.String()) {
				mu.Lock()
				defer mu.Unlock()
				why = fmt.Sprintf("node %s of its cluster has credentials", peer.ID)
			}
		})
	}
	wg.Wait()
	return why, err
}

// hasCredentials asks a node. One that does not reply counts as without, or a cluster could not
// start after a power cut.
func hasCredentials(ctx context.Context, peer meta.NodeRecord, cluster string) bool {
	ctx, cancel := context.WithTimeout(ctx, aliveTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+peer.HTTP+IdentityPath, nil)
	if err != nil {
		return false
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: hostnet.Dial(hostnet.Of(ctx))}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return false
	}
	defer func() { _ = resp.Body.Close() }() // it was only read
	var id Identity
	return resp.StatusCode == http.StatusForbidden ||
		json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id) == nil && id.Cluster == cluster &&
			(id.Auth == AuthRequired || id.Auth == AuthTransitional)
}

// end records that the node and its cluster have credentials (3 and 4).
func (h *inheritance) end(ctx context.Context, catalog *meta.Catalog, hasPolicy bool) error {
	if err := os.Remove(filepath.Join(h.dir.Home, inheritedName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if hasPolicy {
		return nil
	}
	return catalog.CreatePolicy(ctx)
}
