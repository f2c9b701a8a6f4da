package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/protocol"
)

// HealthReport is the response body of HealthPath and ReadyPath.
//
// HealthPath returns 503 when the process needs a restart. ReadyPath returns 503 whenever the node
// should get no new work. Most readiness problems clear up on their own, and a restart would only
// make them worse.
type HealthReport struct {
	Status   string    `json:"status"` // ok, starting, or failing
	Problems []Problem `json:"problems,omitempty"`
}

// Problem is one reason why the node is unhealthy or not ready.
type Problem struct {
	Part   string      `json:"part"` // node, shard 0, object store
	Kind   ProblemKind `json:"kind"`
	Detail string      `json:"detail"`
}

// ProblemKind is the machine-readable category of a Problem. More kinds may be added.
type ProblemKind string

const (
	ShardDead       ProblemKind = "shard_dead"        // not healthy: its thread has ended
	ShardStuck      ProblemKind = "shard_stuck"       // not healthy: one turn of its thread takes too long
	StoreLatched    ProblemKind = "store_latched"     // not healthy: its store has failed for good (P14)
	Starting        ProblemKind = "starting"          // not ready: recovering, or waiting for the object store
	Stopping        ProblemKind = "stopping"          // not ready
	DiskReserveOnly ProblemKind = "disk_reserve_only" // not ready: out of disk space, so appends are refused
	// StoreLost means that the node is not ready because the store does not belong to its cluster.
	StoreLost        ProblemKind = "object_store_lost"
	StoreUnreachable ProblemKind = "object_store_unreachable" // not ready: no answer for Config.StoreGrace
	// NotArchiving means that archiving has been failing for as long as Config.StoreGrace, although
	// the store is reachable. The node is therefore not ready.
	NotArchiving ProblemKind = "not_archiving"
)

// stuckAfter is how long one turn may take before the shard counts as stuck.
const stuckAfter = 10 * time.Second

// unhealthy lists the problems that require a restart.
func (n *Node) unhealthy() (ps []Problem) {
	if !n.serving() {
		return nil
	}
	for _, t := range n.threads {
		part := fmt.Sprintf("shard %d", t.index)
		silent := time.Duration(n.now() - protocol.Time(t.beat.Load()))
		switch err := t.core.Store().Err(); {
		case err != nil:
			ps = append(ps, Problem{part, StoreLatched, err.Error()})
		case !t.alive.Load() && !n.stopping():
			ps = append(ps, Problem{part, ShardDead, part + " does not run"})
		case silent > stuckAfter && !n.stopping():
			ps = append(ps, Problem{
				part, ShardStuck, fmt.Sprintf("%s has been in one write for %v; its disk may hang",
					part, silent.Round(time.Second)),
			})
		}
	}
	return ps
}

func (n *Node) stopping() bool {
	select {
	case <-n.done:
		return true
	default:
		return false
	}
}

// unready lists why the node should get no work.
func (n *Node) unready() (ps []Problem) {
	if phase := n.phase.Load(); phase != nil {
		ps = append(ps, Problem{"node", Starting, "the node is starting: " + *phase})
	}
	if n.stopping() {
		ps = append(ps, Problem{"node", Stopping, "the node is stopping"})
	}
	ps = append(ps, n.unhealthy()...)
	if n.serving() {
		for _, t := range n.threads {
			if t.metrics.full.Load() {
				ps = append(ps, Problem{fmt.Sprintf("shard %d", t.index), DiskReserveOnly,
					"the disk budget is used up, except for a reserve for promises and archiving; " +
						"appends are refused until segments are archived"})
			}
		}
	}
	if err := n.guard.problem(); err != nil {
		ps = append(ps, Problem{"object store", StoreLost, fmt.Sprintf("%s: %v. Open writers continue; no log can be "+
			"opened, and nothing is archived", n.cfg.Store, err)})
	} else if d, err := n.requests.health.Failing(); d > n.cfg.StoreGrace {
		ps = append(ps, Problem{
			"object store", StoreUnreachable,
			fmt.Sprintf("%s has not answered for %v: %v", n.cfg.Store, d.Round(time.Second), err),
		})
	} else if d, why := n.flusher.failing(); d > n.cfg.StoreGrace {
		ps = append(ps, Problem{
			"archive", NotArchiving, fmt.Sprintf("nothing could be archived for %v, and the disk is filling up: %s",
				d.Round(time.Second), why),
		})
	}
	return ps
}

// ready returns the first reason why the node should get no work, or nil.
func (n *Node) ready() error {
	if ps := n.unready(); len(ps) > 0 {
		return fmt.Errorf("%s: %s", ps[0].Part, ps[0].Detail)
	}
	return nil
}

// Healthy returns an error if the node is stopping or needs a restart. Heartbeats use it to tell
// peers whether they can rely on the node. It never waits for a shard.
func (n *Node) Healthy() error {
	if n.stopping() {
		return errors.New("the node is stopping")
	}
	if ps := n.unhealthy(); len(ps) > 0 {
		return errors.New(ps[0].Detail)
	}
	return nil
}

// writeReport omits the details for a caller that is not allowed to monitor the node, because the
// details name files and the object store.
func (n *Node) writeReport(w http.ResponseWriter, from *http.Request, ps []Problem) {
	if len(ps) > 0 {
		if by, err := n.authenticate(from); err != nil || by != nil && !by.identity.Has(auth.Monitor) {
			for i := range ps {
				ps[i].Detail = "the details need credentials that allow monitoring"
			}
		}
	}
	r := HealthReport{Status: "ok", Problems: ps}
	code := http.StatusOK
	if len(ps) > 0 {
		r.Status, code = "failing", http.StatusServiceUnavailable
		if ps[0].Kind == Starting {
			r.Status = "starting"
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	writeJSON(w, r)
}

func (n *Node) serveHealth(w http.ResponseWriter, r *http.Request) {
	n.writeReport(w, r, n.unhealthy())
}

func (n *Node) serveReady(w http.ResponseWriter, r *http.Request) {
	_ = n.freshProblem() // orchestrators and operators need the current state
	n.writeReport(w, r, n.unready())
}

// requests counts the node's object store requests by purpose.
type requests struct {
	health                          storecount.Health
	metadata, archive, proxy, probe *storecount.Counter

	startPuts, startGets, startLists atomic.Uint64 // those with which the node tested the store when it started
}

func (r *requests) init() {
	r.metadata, r.archive = storecount.New("metadata", &r.health), storecount.New("archive", &r.health)
	r.proxy, r.probe = storecount.New("proxy", &r.health), storecount.New("probe", &r.health)
}

// prober probes the object store while it is idle or failing, and logs outages and recoveries.
func (n *Node) prober(ctx context.Context) {
	store := n.requests.probe.Wrap(n.cfg.Store)
	key := "cluster.json"
	if n.cfg.Root != "" {
		key = n.cfg.Root + "/" + key
	}
	silent := false
	pause := min(n.cfg.StoreProbe, 5*time.Second)
	for sleep(ctx, pause) == nil {
		if d, _ := n.requests.health.Failing(); d > 0 || n.requests.health.Quiet() >= n.cfg.StoreProbe {
			ask, cancel := context.WithTimeout(ctx, max(n.cfg.StoreProbe, time.Second))
			_, _ = store.Head(ask, key) // its outcome is in the counters
			cancel()
		}
		switch d, err := n.requests.health.Failing(); {
		case d > n.cfg.StoreGrace && !silent:
			silent = true
			n.cfg.Logger.Warn("object store does not answer; nothing is archived, and the disk is filling up",
				"store", n.cfg.Store.String(), "for", d.Round(time.Second), "error", err)
		case d == 0 && silent:
			silent = false
			n.cfg.Logger.Warn("object store answers again", "store", n.cfg.Store.String())
		}
	}
}
