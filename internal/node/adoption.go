package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node that returns with an empty disk has a new incarnation, and its logs lack a copy until they
// have adopted it. Whoever replaces machines takes the next one as soon as this node is ready. So
// it is not ready while a log names its former disk, unless that log cannot be opened anyway.

const (
	// adoptedName is a file in the data directory. It names the incarnation once no log waits for
	// it, which saves later starts from reading the metadata of all logs.
	adoptedName = "adopted"
	// firstLookWithin is how long a start waits for the first look at the logs.
	firstLookWithin = time.Second
	// adoptionLookTimeout bounds the wait for each answer of the object store.
	adoptionLookTimeout = 30 * time.Second
)

var errNotLooked = errors.New("it has not read yet whether a log names a former disk of it")

// adoption follows the logs that name a former disk of the node.
type adoption struct {
	cfg          *Config
	dir          *datadir.Set
	storeContext func(context.Context, time.Duration) (context.Context, context.CancelFunc)

	waiting atomic.Pointer[error] // nil once no log waits

	// Only run uses these. The index is nil until it has listed the logs.
	logs  *index.Index
	names []string // of the logs that may still wait
}

// problem returns why the node is not ready, or nil.
func (a *adoption) problem() error {
	if err := a.waiting.Load(); err != nil {
		return *err
	}
	return nil
}

// start needs the record that the node had before it registered, which is nil for a new node.
func (a *adoption) start(ctx context.Context, catalog *meta.Catalog, former *meta.NodeRecord, spawn func(func())) {
	noted, _ := os.ReadFile(filepath.Join(a.dir.Home, adoptedName)) // without it, the metadata tells
	switch {
	case former == nil:
		a.note(a.dir.Inc.String())
		return
	case string(noted) != a.dir.Inc.String():
	case former.Incarnation == a.dir.Inc:
		return
	default: // another disk has had the name meanwhile
		a.note("")
	}
	a.waiting.Store(&errNotLooked)
	first, looked := context.WithTimeout(ctx, firstLookWithin)
	spawn(func() { a.run(ctx, catalog, looked) })
	<-first.Done()
}

func (a *adoption) note(text string) {
	if err := a.dir.WriteFile(adoptedName, []byte(text)); err != nil {
		a.cfg.Logger.Debug("cannot note whether the logs have adopted the disk", "error", err)
	}
}

func (a *adoption) run(ctx context.Context, catalog *meta.Catalog, looked func()) {
	defer looked()
	for {
		err := a.look(ctx, catalog)
		if err == nil {
			a.logs = nil
			a.waiting.Store(nil)
			a.note(a.dir.Inc.String())
			return
		}
		a.waiting.Store(&err)
		looked()
		if retry.Sleep(ctx, 2*a.cfg.PeerInterval) != nil {
			return
		}
	}
}

// look returns nil if no log waits. It stops at the first that does, so it costs a few requests
// however many there are.
func (a *adoption) look(ctx context.Context, catalog *meta.Catalog) error {
	ctx, cancel := a.storeContext(ctx, adoptionLookTimeout)
	defer cancel()
	if err := a.list(ctx, catalog); err != nil {
		return fmt.Errorf("%w: %w", errNotLooked, err)
	}
	if len(a.names) == 0 {
		return nil
	}
	disks, err := remainingDisks(ctx, catalog)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotLooked, err)
	}
	for ; len(a.names) > 0; a.names = a.names[1:] {
		log, err := a.logs.Read(ctx, a.names[0])
		if err != nil {
			return fmt.Errorf("%w: %w", errNotLooked, err)
		}
		if log != nil && a.namesFormerDisk(log) && isRecoverable(log, disks) {
			return fmt.Errorf("log %s still names the node's former disk, so it cannot bear the loss of another. "+
				"Bring that disk back, or run 'btrlog cluster replace %s %[2]s'", log.Name, a.cfg.ID)
		}
	}
	return nil
}

// list finds the logs that name a former disk. No log gets such a member later.
func (a *adoption) list(ctx context.Context, catalog *meta.Catalog) error {
	if a.logs != nil {
		return nil
	}
	logs := index.New(catalog.WithAhead(indexReadAhead), "")
	if err := logs.Refresh(ctx, index.Listing{}); err != nil {
		return err
	}
	for _, log := range logs.Logs() {
		if a.namesFormerDisk(log) {
			a.names = append(a.names, log.Name)
		}
	}
	slices.Sort(a.names)
	a.logs = logs
	return nil
}

func (a *adoption) namesFormerDisk(log *index.Log) bool {
	return slices.ContainsFunc(log.Members(), func(m protocol.Member) bool {
		return m.Node == a.cfg.ID && m.Incarnation != a.dir.Inc
	})
}

// remainingDisks returns the incarnations that the cluster still counts on, also silent ones.
func remainingDisks(ctx context.Context, catalog *meta.Catalog) (map[protocol.Incarnation]bool, error) {
	disks := map[protocol.Incarnation]bool{}
	for n, err := range catalog.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		disks[n.Record.Incarnation] = n.Record.State != meta.Retired && !n.Record.Failed
	}
	return disks, nil
}

// isRecoverable reports whether a read quorum of the log's disks remains.
func isRecoverable(log *index.Log, disks map[protocol.Incarnation]bool) bool {
	gone := 0
	for _, m := range log.Members() {
		if !disks[m.Incarnation] {
			gone++
		}
	}
	return gone < log.Qw
}
