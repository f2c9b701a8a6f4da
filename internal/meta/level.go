package meta

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/objstore"
)

// level3Name is a marker beside a cluster's record of level 2. In that record, level 3 would lock
// the clients of 0.2.0 out of every log, although only logs with holds have a new format.
const level3Name = "level-3.json"

type levelJSON struct {
	Format int `json:"format"`
}

func (j *levelJSON) decode(body []byte) error { return decodeStrict(body, j, &j.Format, firstVersion) }

// recorded returns the level that the cluster's record has at level l.
func recorded(l release.Level) release.Level {
	if l == release.Level3 {
		return release.Level2
	}
	return l
}

// LoadLevel is like LoadCluster, but also finds level 3. That may cost a second request.
func (c *Catalog) LoadLevel(ctx context.Context) (ClusterRecord, error) {
	r, err := c.LoadCluster(ctx)
	if err != nil {
		return r, err
	}
	return c.markLevel(ctx, operation{op: "load", object: "cluster"}, r, r.Level)
}

// markLevel writes the marker if the wanted level needs it, and returns r with its true level.
func (c *Catalog) markLevel(
	ctx context.Context, w operation, r ClusterRecord, wanted release.Level,
) (ClusterRecord, error) {
	key := c.cfg.Root + level3Name
	switch {
	case r.Level != release.Level2:
		return r, c.admit(w, r.Level)
	case wanted == release.Level3:
		if _, err := c.createOnce(ctx, w, key, levelJSON{firstVersion}); err != nil {
			return r, err
		}
	case c.Level() < release.Level3:
		// A node of 0.2.0 denies the key to most clients.
		if _, err := c.store.Head(ctx, key); errors.Is(err, objstore.ErrNotFound) ||
			errors.Is(err, objstore.ErrDenied) {
			return r, c.admit(w, r.Level)
		} else if err != nil {
			return r, w.err(ErrUnavailable, err)
		}
	}
	r.Level = release.Level3
	return r, c.admit(w, r.Level)
}

// requireHolds returns ErrInvalid if the cluster's level does not allow holds.
func (c *Catalog) requireHolds(ctx context.Context) error {
	if c.Level() >= release.Level3 {
		return nil
	}
	r, err := c.LoadLevel(ctx)
	if err != nil || r.Level >= release.Level3 {
		return err
	}
	return operation{op: "hold a log of", object: "cluster"}.err(ErrInvalid, fmt.Errorf("holds need format level 3, "+
		"and the cluster is at %d: upgrade all nodes, then run 'btrlog cluster finalize'", r.Level))
}

// knowsHolds ends the start nonce of a node that can read a log with holds. A new field would make
// 0.2.0 refuse the node's record. The nonce is opaque to it, and a node that is rolled back
// replaces it.
const knowsHolds = "-holds"

// StartNonce returns a new value for NodeRecord.Start.
func (c *Catalog) StartNonce() string { return c.Nonce() + knowsHolds }

// AdmitHold returns ErrInvalid if a log has no hold yet, and a node could not read it with one.
// Level 3 does not rule that out, because 0.2.0 does not see it. A node that is down counts with
// the release that it ran last.
func (c *Catalog) AdmitHold(ctx context.Context, name string) error {
	if log, err := c.Load(ctx, name); err != nil || len(log.Record.Holds) > 0 {
		return err
	}
	var old []string
	for n, err := range c.Nodes(ctx) {
		if err != nil {
			return err
		}
		if n.Record.State != Retired && !strings.HasSuffix(n.Record.Start, knowsHolds) {
			old = append(old, string(n.Record.ID))
		}
	}
	if len(old) == 0 {
		return nil
	}
	return logOperation("hold", name).err(ErrInvalid, fmt.Errorf("a node older than release 0.3.0 cannot read a log "+
		"that has a hold: first upgrade or retire %s", strings.Join(old, ", ")))
}
