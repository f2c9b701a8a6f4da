package csi

import (
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog/retry"
)

const (
	// watchEvery is how often a node looks for daemons that have ended.
	watchEvery = 500 * time.Millisecond
	// examineEvery is how often it asks the others how they are.
	examineEvery = 5 * time.Second
	// sweepEvery is how often it looks for daemons that belong to no publication.
	sweepEvery = time.Minute
)

// watch looks after the published volumes until ctx ends.
func (n *node) watch(ctx context.Context) {
	var watched sync.Map
	var swept time.Time
	for ; ctx.Err() == nil; _ = retry.Sleep(ctx, watchEvery) {
		found, err := publications(n.Dir, "")
		if err != nil {
			n.Logger.Warn("cannot read the published volumes", "error", err)
		}
		for _, p := range found {
			if !p.isInUse() {
				continue
			}
			if _, known := watched.LoadOrStore(p.id(), nil); !known {
				go func() {
					defer watched.Delete(p.id())
					n.watchVolume(ctx, p)
				}()
			}
		}
		if time.Since(swept) > sweepEvery {
			swept = time.Now()
			go n.sweep(ctx)
		}
	}
}

func (p *publication) isInUse() bool { return p.has(publishedFile) && !p.has(stopFile) }

// watchVolume tells the pod's owner about each change of the volume's health. If the daemon ends,
// it has the pod replaced: a new mount could not heal the files that the database has open.
func (n *node) watchVolume(ctx context.Context, p *publication) {
	var known ailment
	var examined time.Time
	replaced := false
	for ; p.isInUse() && ctx.Err() == nil; _ = retry.Sleep(ctx, watchEvery) {
		state, _, err := p.daemon()
		isNews := state == ended && known.reason != lostReason
		if err != nil || replaced || !isNews && time.Since(examined) < examineEvery {
			continue
		}
		now := p.examine(ctx)
		examined = time.Now()
		if !p.isInUse() { // the daemon has ended because it was asked to
			return
		}
		if now.reason != known.reason {
			n.announce(ctx, p, now)
		}
		known = now
		if now.reason != lostReason {
			continue
		}
		err = n.Daemons.replaceUser(ctx, p)
		replaced = err == nil
		if err != nil {
			n.Logger.Warn("cannot delete the pod of a lost volume; trying again", "pod", p.Pod.Name, "error", err)
		}
	}
}

func (n *node) announce(ctx context.Context, p *publication, a ailment) {
	e := event{warning: true, reason: a.reason, message: a.message}
	switch a.reason {
	case "":
		e = event{reason: "VolumeRecovered", message: "the volume serves again"}
	case lostReason:
		e.message = "the pod must be replaced, so that it recovers as after a crash: " + a.message
	}
	n.Logger.Warn(e.message, "volume", p.Volume, "pod", p.Pod.Name)
	n.Daemons.tell(ctx, p, e)
}

// sweep removes the daemons whose directories went with the machine's restart.
func (n *node) sweep(ctx context.Context) {
	if err := n.Daemons.sweep(ctx, n.Dir); err != nil && ctx.Err() == nil {
		n.Logger.Warn("cannot look for daemons that are left over", "error", err)
	}
}
