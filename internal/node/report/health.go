package report

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/node/respond"
)

// HealthReport is the response body of /healthz and /readyz.
//
// /healthz returns 503 when the process needs a restart. /readyz returns 503 whenever the node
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
	// DiskHung and DiskFull mean that the node is not ready, although it serves the shards of its
	// other disks. If all its disks hang, it is not healthy either.
	DiskHung ProblemKind = "disk_hung"
	DiskFull ProblemKind = "disk_full"
	// StoreLost means that the node is not ready because the store does not belong to its cluster.
	StoreLost        ProblemKind = "object_store_lost"
	StoreUnreachable ProblemKind = "object_store_unreachable" // not ready: no answer for Config.StoreGrace
	// NotArchiving means that archiving has been failing for as long as Config.StoreGrace, although
	// the store is reachable. The node is therefore not ready.
	NotArchiving ProblemKind = "not_archiving"
	// CredentialsExpired and CredentialsRevoked mean that the node is not ready, because its
	// certificate or its CA is no longer valid.
	CredentialsExpired ProblemKind = "credentials_expired"
	CredentialsRevoked ProblemKind = "credentials_revoked"
	// Displaced means that the node is not ready, because another directory has taken its name.
	Displaced ProblemKind = "displaced"
	// DiskReplaced means that the node is not ready, because a log still names its former disk.
	DiskReplaced ProblemKind = "disk_replaced"
)

// StuckAfter is how long one turn may take before the shard counts as stuck, by default.
const StuckAfter = 10 * time.Second

// Unhealthy lists the problems that require a restart. It takes none of the node's locks.
func (rep *Reporter) Unhealthy() []Problem { return unhealthy(rep.host.Snapshot(Vitals)) }

func unhealthy(v *Snapshot) (ps []Problem) {
	// While one disk works, a restart would only cost the logs on that disk their node too.
	helpless := allHang(v.Disks) && !v.Stopping
	for i, t := range v.Shards {
		part := fmt.Sprintf("shard %d", i)
		switch err := t.Latched; {
		case err != nil:
			ps = append(ps, Problem{part, StoreLatched, err.Error()})
		case !t.Alive && !v.Stopping:
			ps = append(ps, Problem{part, ShardDead, part + " does not run"})
		case t.StuckFor > 0 && !t.Storeless && helpless:
			ps = append(ps, Problem{
				part, ShardStuck, fmt.Sprintf("%s has been in one write to %s for %v; its disk may hang",
					part, t.Dir, t.StuckFor.Round(time.Second)),
			})
		}
	}
	if helpless && len(ps) == 0 {
		return hungDisks(v.Disks)
	}
	return ps
}

// Unready lists why the node should get no work.
func (rep *Reporter) Unready() []Problem { return rep.unready(rep.host.Snapshot(Readiness)) }

func (rep *Reporter) unready(v *Snapshot) (ps []Problem) {
	if !v.Serving() {
		ps = append(ps, Problem{"node", Starting, "the node is starting: " + v.Phase})
	}
	if v.Stopping {
		ps = append(ps, Problem{"node", Stopping, "the node is stopping"})
	}
	ps = append(ps, unhealthy(v)...)
	if err := v.Displaced; err != nil {
		ps = append(ps, Problem{"node", Displaced, err.Error()})
	}
	if err := v.Unadopted; err != nil {
		ps = append(ps, Problem{"node", DiskReplaced, err.Error()})
	}
	if !allHang(v.Disks) {
		ps = append(ps, hungDisks(v.Disks)...)
	}
	if err := v.Credentials; err != nil {
		kind := CredentialsExpired
		if r := (*auth.Refusal)(nil); errors.As(err, &r) && r.Reason == auth.Revoked {
			kind = CredentialsRevoked
		}
		ps = append(ps, Problem{"credentials", kind, err.Error()})
	}
	if v.Serving() {
		for _, t := range rep.shards {
			if t.metrics.Full.Load() {
				ps = append(ps, Problem{fmt.Sprintf("shard %d", t.index), DiskReserveOnly, whyRefusing(v, t.index)})
			}
		}
	}
	ps = append(ps, fullDisks(v)...) // after the shards, because a refusal matters more than its cause
	if err := v.StoreLost; err != nil {
		ps = append(ps, Problem{"object store", StoreLost, fmt.Sprintf("%s: %v. No log can be opened, "+
			"and nothing is archived", rep.cfg.Store, err)})
	} else if d, err := v.StoreFailing, v.StoreError; d > rep.cfg.StoreGrace {
		ps = append(ps, Problem{
			"object store", StoreUnreachable,
			fmt.Sprintf("%s has not answered for %v: %v", rep.cfg.Store, d.Round(time.Second), err),
		})
	} else if d, why := v.ArchiveFailing, v.ArchiveError; d > rep.cfg.StoreGrace {
		ps = append(ps, Problem{
			"archive", NotArchiving, fmt.Sprintf("nothing could be archived for %v, and the disk is filling up: %s",
				d.Round(time.Second), why),
		})
	}
	return ps
}

// storeNoticed is how long the store must fail before the assessment says so. It outlasts a few
// retries.
const storeNoticed = 3 * time.Second

// storeOf returns the object store's state, as the node sees it.
func (rep *Reporter) storeOf(v *Snapshot) health.Store {
	switch {
	case v.StoreLost != nil:
		return health.Store{Fault: health.StoreLost, Why: v.StoreLost.Error()}
	case v.StoreRefusing > storeNoticed && v.StoreFailing < v.StoreRefusing: // reads have succeeded meanwhile
		return health.Store{Fault: health.StoreReadOnly, Why: v.StoreRefusal.Error()}
	case v.StoreFailing > min(2*storeNoticed, rep.cfg.StoreGrace):
		return health.Store{Fault: health.StoreDown, Why: v.StoreError.Error()}
	case v.ArchiveFailing > rep.cfg.StoreGrace:
		return health.Store{Fault: health.NotArchiving, Why: v.ArchiveError}
	}
	return health.Store{SlowMS: v.StoreSlow.Milliseconds()}
}

// Ready returns the first reason why the node should get no work, or nil.
func (rep *Reporter) Ready() error { return firstOf(rep.Unready()) }

func firstOf(ps []Problem) error {
	if len(ps) > 0 {
		return fmt.Errorf("%s: %s", ps[0].Part, ps[0].Detail)
	}
	return nil
}

// Healthy returns an error if the node is stopping or needs a restart. Heartbeats use it to tell
// peers whether they can rely on the node. It never waits for a shard.
func (rep *Reporter) Healthy() error {
	v := rep.host.Snapshot(Vitals)
	if v.Stopping {
		return errors.New("the node is stopping")
	}
	if ps := unhealthy(v); len(ps) > 0 {
		return errors.New(ps[0].Detail)
	}
	return nil
}

// writeReport omits the details for a caller that is not allowed to monitor the node, because the
// details name files and the object store.
func (rep *Reporter) writeReport(w http.ResponseWriter, from *http.Request, ps []Problem) {
	if len(ps) > 0 {
		if _, monitor := rep.host.Access(from); !monitor {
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
	respond.JSON(w, r)
}

// ServeHealth serves the problems that require a restart.
func (rep *Reporter) ServeHealth(w http.ResponseWriter, r *http.Request) {
	rep.writeReport(w, r, rep.Unhealthy())
}

// ServeReady serves the reasons why the node should get no work.
func (rep *Reporter) ServeReady(w http.ResponseWriter, r *http.Request) {
	rep.writeReport(w, r, rep.Unready())
}
