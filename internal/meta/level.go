package meta

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/objstore"
)

// Levels 3 to 5 are markers beside a cluster's record of level 2. In that record, they would lock
// older clients out of every log, although only some logs have a new format. A cluster also has the
// markers below its level, because each earlier release looks for its own.
const (
	level3Name = "level-3.json"
	level4Name = "level-4.json"
	level5Name = "level-5.json"

	lastMarked = release.Level5
)

var markerNames = map[release.Level]string{
	release.Level3: level3Name,
	release.Level4: level4Name,
	release.Level5: level5Name,
}

// levelOfMarker returns the level that the object at a path shows, or zero if it is no marker.
func levelOfMarker(path string) release.Level {
	for level, name := range markerNames {
		if name == path {
			return level
		}
	}
	return 0
}

type levelJSON struct {
	Format int `json:"format"`
}

func (j *levelJSON) decode(body []byte) error { return decodeStrict(body, j, &j.Format, firstVersion) }

// recorded returns the level that the cluster's record has at level l.
func recorded(l release.Level) release.Level {
	if markerNames[l] != "" {
		return release.Level2
	}
	return l
}

// LoadLevel is like LoadCluster, but also finds levels 3 to 5. That may cost three more requests.
func (c *Catalog) LoadLevel(ctx context.Context) (ClusterRecord, error) {
	r, err := c.LoadCluster(ctx)
	if err != nil {
		return r, err
	}
	return c.markLevel(ctx, operation{op: "load", object: "cluster"}, r, r.Level)
}

// markLevel writes the markers that the wanted level needs, and returns r with its true level.
func (c *Catalog) markLevel(
	ctx context.Context, w operation, r ClusterRecord, wanted release.Level,
) (ClusterRecord, error) {
	if r.Level != release.Level2 {
		return r, c.admit(w, r.Level)
	}
	known := max(r.Level, min(c.Level(), lastMarked))
	for l := release.Level3; l <= min(wanted, lastMarked); l++ {
		if _, err := c.createOnce(ctx, w, c.cfg.Root+markerNames[l], levelJSON{firstVersion}); err != nil {
			return r, err
		}
		known = max(known, l)
	}
	for l := lastMarked; l > known; l-- {
		// An older node denies the key to most clients.
		if _, err := c.store.Head(ctx, c.cfg.Root+markerNames[l]); err == nil {
			known = l
		} else if !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, objstore.ErrDenied) {
			return r, w.err(ErrUnavailable, err)
		}
	}
	r.Level = known
	return r, c.admit(w, r.Level)
}

// requireHolds returns ErrInvalid if the cluster's level does not allow holds.
func (c *Catalog) requireHolds(ctx context.Context) error {
	return c.requireLevel(ctx, "hold a log of", "holds", release.Level3)
}

// RequireKafkaUsers returns ErrInvalid if the cluster's level does not allow a gateway to store
// users.
func (c *Catalog) RequireKafkaUsers(ctx context.Context) error {
	return c.requireLevel(ctx, "add a user to", "the users of gateways", release.Level4)
}

// RequireKafkaExtensions is like RequireKafkaUsers, for transactions, ACLs and the newer groups.
func (c *Catalog) RequireKafkaExtensions(ctx context.Context) error {
	return c.requireLevel(ctx, "extend the gateways of", "transactions, ACLs and the newer groups", release.Level5)
}

func (c *Catalog) requireLevel(ctx context.Context, op, feature string, level release.Level) error {
	if c.Level() >= level {
		return nil
	}
	r, err := c.LoadLevel(ctx)
	if err != nil || r.Level >= level {
		return err
	}
	return operation{op: op, object: "cluster"}.err(ErrInvalid, fmt.Errorf("%s need format level %d, "+
		"and the cluster is at %d: upgrade all nodes, then run 'btrlog cluster finalize'", feature, level, r.Level))
}

// knowsHolds ends the start nonce of a node that can read a log with holds. A new field would make
// 0.2.0 refuse the node's record. The nonce is opaque to it, and a node that is rolled back
// replaces it. knowsMarks does the same for marks.
const (
	knowsHolds = "-holds"
	knowsMarks = "-marks" + knowsHolds
)

// StartNonce returns a new value for NodeRecord.Start.
func (c *Catalog) StartNonce() string { return c.Nonce() + knowsMarks }

// AdmitHold returns ErrInvalid if a log has no hold yet, and a node could not read it with one.
// Level 3 does not rule that out, because 0.2.0 does not see it. A node that is down counts with
// the release that it ran last.
func (c *Catalog) AdmitHold(ctx context.Context, name string) error {
	if log, err := c.Load(ctx, name); err != nil || len(log.Record.Holds) > 0 {
		return err
	}
	old, err := c.nodesWithout(ctx, release.Level3)
	if err != nil || len(old) == 0 {
		return err
	}
	return logOperation("hold", name).err(ErrInvalid, fmt.Errorf("a node older than release 0.3.0 cannot read a log "+
		"that has a hold: first upgrade or retire %s", strings.Join(old, ", ")))
}

// nodesWithout names the nodes that are not retired, and whose release lacks a level.
func (c *Catalog) nodesWithout(ctx context.Context, level release.Level) (old []string, _ error) {
	for n, err := range c.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		if n.Record.State != Retired && n.Record.Reads() < level {
			old = append(old, string(n.Record.ID))
		}
	}
	return old, nil
}
