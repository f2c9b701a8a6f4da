// Package reserved guards what only a credential with the right "mirror" may use.
//
// The logs of Kafka's gateways hold what their ACLs protect. The nodes know nothing of ACLs, but
// they accept the same credentials, so an ordinary client must not reach those logs. A mirror's
// receipts and reports decide what the cluster believes about its copies, so an ordinary client
// must not write those.
//
// Credentials from before format level 7 lack the right. Below that level, a Guard therefore allows
// everything, and remembers the holders whom it would have refused.
package reserved

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// holderLasts is how long a holder is remembered. An export may run only once a week.
	holderLasts = 8 * 24 * time.Hour
	// maxHolders bounds the memory and the node's status.
	maxHolders = 100
)

// ErrPending means that the Guard has to read the object store first. The caller should retry.
var ErrPending = errors.New("the node does not know yet whether the log belongs to Kafka's gateways")

// Config configures a Guard.
type Config struct {
	Catalog *meta.Catalog
	Now     func() time.Time
	// Spawn runs a read of the object store in the background, with a time limit.
	Spawn func(read func(context.Context))
}

// Guard is safe for concurrent use. It holds no lock during a request to the object store.
type Guard struct {
	cfg   Config
	marks marks

	mu      sync.Mutex
	holders map[string]time.Time // by subject
}

// New returns a Guard. It makes no request.
func New(cfg Config) *Guard {
	return &Guard{cfg: cfg, marks: newMarks(cfg), holders: map[string]time.Time{}}
}

// Enforces reports whether the Guard refuses anybody, which depends on the cluster's format level.
func (g *Guard) Enforces() bool { return g.cfg.Catalog.Level() >= release.Level7 }

// Restricts reports whether the holder is kept from the logs of Kafka's gateways.
func (g *Guard) Restricts(id *auth.Identity) bool { return !id.ReachesGateways() && g.Enforces() }

// RequireMirror returns a refusal of the action unless the holder has the right "mirror".
func (g *Guard) RequireMirror(id *auth.Identity, action string) error {
	if id.Has(auth.Mirror) || g.tolerates(id) {
		return nil
	}
	return id.Forbid(action + " without the operation mirror")
}

// RequireGateway returns a refusal unless the holder may use the named log of Kafka's gateways.
func (g *Guard) RequireGateway(id *auth.Identity, name string) error {
	if id.ReachesGateways() || g.tolerates(id) {
		return nil
	}
	return id.Forbid(fmt.Sprintf("use log %q, which belongs to Kafka's gateways, without the operation mirror", name))
}

// CheckLog returns a refusal if a log belongs to Kafka's gateways, and the holder may not use it.
// The log's id is zero if it is unknown. Other errors are those of meta.Catalog.Load.
func (g *Guard) CheckLog(ctx context.Context, id *auth.Identity, name string, log protocol.LogID) error {
	if id.ReachesGateways() {
		return nil
	}
	isGateways, err := g.marks.read(ctx, name, log)
	return g.decide(id, name, isGateways, err)
}

// TryLog is CheckLog for a shard's thread. It returns ErrPending instead of waiting, and allocates
// nothing for a log that it knows.
func (g *Guard) TryLog(id *auth.Identity, name string, log protocol.LogID) error {
	if id.ReachesGateways() {
		return nil
	}
	isGateways, err := g.marks.recall(name, log)
	return g.decide(id, name, isGateways, err)
}

func (g *Guard) decide(id *auth.Identity, name string, isGateways bool, unknown error) error {
	switch {
	case isGateways:
		return g.RequireGateway(id, name)
	case g.Enforces():
		return unknown
	}
	return nil
}

// tolerates reports whether the holder may still do without the right. If so, it remembers it.
func (g *Guard) tolerates(id *auth.Identity) bool {
	if g.Enforces() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, known := g.holders[id.Subject]; known || len(g.holders) < maxHolders {
		g.holders[id.Subject] = g.cfg.Now()
	}
	return true
}

// Seen tells the Guard of a caller, so that it can forget a holder whose credential was reissued.
func (g *Guard) Seen(id *auth.Identity) {
	if id.Has(auth.Mirror) {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.holders, id.Subject)
	}
}

// Tolerated returns the subjects that level 7 would have refused, and when that has last happened.
func (g *Guard) Tolerated() map[string]time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.cfg.Now()
	maps.DeleteFunc(g.holders, func(_ string, at time.Time) bool { return g.Enforces() || now.Sub(at) > holderLasts })
	return maps.Clone(g.holders)
}
