package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta"
)

// levelMigration raises a cluster to release.Oldest. All programs write the formats of that level
// without asking, so it must be done before this node serves. Only the cluster's record changes.
//
// Releases before release.Previous cannot read all of those formats, and a running node does not
// stop when the level rises. So none of them may answer. A silent node counts as stopped, or a
// cluster with a dead node could never be upgraded. The level keeps it from starting again.
type levelMigration struct {
	cfg       *Config
	cluster   string // its id
	catalog   *meta.Catalog
	transport peerTransport
}

// run needs a catalog that has read the cluster's record.
func (m *levelMigration) run(ctx context.Context) error {
	before := m.catalog.Level()
	if before >= release.Oldest {
		return nil
	}

	obstacles, err := m.obstacles(ctx)
	if err != nil {
		return fmt.Errorf("node: cannot tell which releases the other nodes run: %w", err)
	}
	if len(obstacles) > 0 {
		return fmt.Errorf("node: release %s cannot join nodes older than %s: %s. Stop all such nodes, and then start "+
			"them with this release. To avoid that stop, upgrade them release by release to %s. "+
			"The cluster is unchanged",
			release.Version, release.Previous, strings.Join(obstacles, "; "), release.Previous)
	}

	if _, err := m.catalog.RaiseLevel(ctx, release.Oldest); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	m.cfg.Logger.Info("raised the format level in the cluster's record", "from", before, "to", release.Oldest)
	return nil
}

// obstacles describes the nodes that answer, and are not known to be new enough.
func (m *levelMigration) obstacles(ctx context.Context) ([]string, error) {
	var records []meta.NodeRecord
	for n, err := range m.catalog.Nodes(ctx) {
		if errors.Is(err, meta.ErrUnavailable) {
			return nil, err
		}
		// One damaged record must not keep all nodes from starting.
		if err == nil && n.Record.State != meta.Retired && n.Record.HTTP != "" {
			records = append(records, n.Record)
		}
	}

	defer m.transport.CloseIdleConnections()
	found := make([]string, len(records))
	var wg sync.WaitGroup
	for i := range records {
		wg.Go(func() { found[i] = m.objection(ctx, &records[i]) })
	}
	wg.Wait()
	// After a cancellation, all nodes look silent.
	return slices.DeleteFunc(found, func(why string) bool { return why == "" }), context.Cause(ctx)
}

// objection says why a node forbids the migration, or returns "".
func (m *levelMigration) objection(ctx context.Context, r *meta.NodeRecord) string {
	ctx, cancel := context.WithTimeout(ctx, aliveTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.HTTP+IdentityPath, nil)
	if err != nil {
		return ""
	}
	resp, err := m.transport.RoundTrip(req)
	if errors.Is(err, auth.ErrNoTLS) { // this node is the first to get credentials
		resp, err = m.transport.plain.RoundTrip(req)
	}
	if err != nil {
		return ""
	}
	defer func() { _ = resp.Body.Close() }() // it was only read

	if resp.StatusCode == http.StatusForbidden {
		return fmt.Sprintf("%s at %s does not tell its release to this node, so check --credentials", r.ID, r.HTTP)
	}
	// A node that is still starting sends no identity, and neither does another program.
	var id Identity
	err = json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id)
	if err != nil || id.Cluster != m.cluster || !release.IsTooOld(id.Version) {
		return ""
	}
	return fmt.Sprintf("%s at %s runs %s", id.Node, r.HTTP, release.Name(id.Version))
}
