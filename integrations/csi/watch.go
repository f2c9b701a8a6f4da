package csi

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// A node does not rely on the kubelet's calls, which may never come. It compares each publication
// with its pod, its daemon and its mount:
//
//   - If the daemon has ended, it deletes the pod.
//   - If the daemon hangs, it kills it, and does not wait long if the pod is being deleted.
//   - If the pod is gone, or nobody repeats an unfinished call, it ends the publication.
//   - If a daemon has no publication, it removes it.

const (
	// watchEvery is how often a node looks for daemons that have ended.
	watchEvery = 500 * time.Millisecond
	// examineEvery is how often it asks the others how they are.
	examineEvery = 5 * time.Second
	// hangPatience is how long a daemon may fail to answer.
	hangPatience = 20 * time.Second
	// userEvery is how often it asks for the pod of a published volume. A pod that is gone at two
	// looks has had the time to end, and its kubelet to unpublish.
	userEvery = 30 * time.Second
	// forgottenAfter is several times a kubelet's longest pause between two calls.
	forgottenAfter = 10 * time.Minute
	// sweepEvery is how often it looks for daemons that belong to no publication.
	sweepEvery = time.Minute
)

// watch looks after the publications until ctx ends.
func (n *node) watch(ctx context.Context) {
	var watched sync.Map
	var swept time.Time
	for ; ctx.Err() == nil; _ = retry.Sleep(ctx, watchEvery) {
		found, err := publications(n.Dir, "")
		if err != nil {
			n.Logger.Warn("cannot read the published volumes", "error", err)
		}
		for _, p := range found {
			if p.Volume == "" { // it is being made or removed, and has no daemon
				continue
			}
			if _, known := watched.LoadOrStore(p.id(), nil); !known {
				go func() {
					defer watched.Delete(p.id())
					(&supervisor{node: n, p: p}).run(ctx)
				}()
			}
		}
		if time.Since(swept) > sweepEvery {
			swept = time.Now()
			go n.sweep(ctx)
		}
	}
}

// supervisor looks after one publication.
type supervisor struct {
	node *node
	p    *publication

	known       condition // what the pod's owner has been told
	hangsSince  time.Time
	hasReplaced bool // the pod
	askedForPod time.Time
	podWasGone  bool
}

func (s *supervisor) run(ctx context.Context) {
	examined := time.Now()
	for ; s.p.has(orderFile) && ctx.Err() == nil; _ = retry.Sleep(ctx, watchEvery) {
		state, _, err := s.p.daemon()
		isNews := state == ended && s.p.isInUse() && s.known.reason != lostReason
		if err != nil || !isNews && time.Since(examined) < examineEvery {
			continue
		}

		if why := s.whyUnwanted(ctx); why != "" {
			s.end(ctx, why)
		} else if s.p.isInUse() && !s.hasReplaced {
			s.checkHealth(ctx)
		}
		examined = time.Now()
	}
}

func (p *publication) isInUse() bool { return p.has(publishedFile) && !p.has(stopFile) }

// whyUnwanted returns "" unless the publication should end.
func (s *supervisor) whyUnwanted(ctx context.Context) string {
	p := s.p
	switch {
	case p.has(stopFile):
		if _, r, _ := p.daemon(); r.isFlushing() { // it ends by itself
			return ""
		}
		return "its removal is unfinished"
	case p.has(publishedFile):
		if time.Since(s.askedForPod) < userEvery {
			return ""
		}
		wasGone := s.podWasGone
		s.askedForPod = time.Now()
		s.podWasGone = s.node.Daemons.user(ctx, p) == userIsGone
		if wasGone && s.podWasGone {
			return p.Pod.String() + " is gone"
		}
	case s.node.Daemons.user(ctx, p) != userLives:
		return p.Pod.String() + " was deleted"
	case p.isForgotten():
		return "no call has asked for it any more"
	}
	return ""
}

func (p *publication) isForgotten() bool {
	info, err := os.Stat(p.path(askedFile))
	if err != nil { // a plugin of release 0.4.0 has made it
		info, err = os.Stat(p.path(orderFile))
	}
	return err == nil && time.Since(info.ModTime()) > forgottenAfter
}

// end leaves the publication to a call that is under way, or that has just changed it.
func (s *supervisor) end(ctx context.Context, why string) {
	// The reason was found without the claim, so the publication is looked at again under it.
	wasInUse := s.p.isInUse()
	release, err := s.node.busy.claim(dirPrefix(s.p.Volume))
	if err != nil {
		return
	}
	defer release()
	if !s.p.has(orderFile) || s.p.isInUse() && !wasInUse {
		return
	}

	s.node.Logger.Info("ending a publication", "volume", s.p.Volume, "why", why)
	if err := s.node.remove(ctx, s.p); err != nil {
		s.node.Logger.Warn("cannot end a publication; trying again", "volume", s.p.Volume, "error", err)
	}
}

// checkHealth tells the pod's owner about each change of the volume's health. If the daemon ends,
// it has the pod replaced: a new mount could not heal the database's open files.
func (s *supervisor) checkHealth(ctx context.Context) {
	n, p := s.node, s.p

	began := time.Now()
	now := n.examine(ctx, p)

	// This is asked after the examination, because a removal may have begun during it.
	if !p.isInUse() { // the daemon has ended because it was asked to
		return
	}

	if now.reason != s.known.reason {
		n.announce(ctx, p, now)
		s.hangsSince = began
	}
	s.known = now

	switch now.reason {
	case lostReason:
		err := n.Daemons.replaceUser(ctx, p)
		s.hasReplaced = err == nil
		if err != nil {
			n.Logger.Warn("cannot delete the pod of a lost volume; trying again", "pod", p.Pod.Name, "error", err)
		}
	case hangsReason:
		s.killIfHopeless(ctx)
	}
}

// killIfHopeless spares a daemon while its nodes are away, because a new one could not start.
func (s *supervisor) killIfHopeless(ctx context.Context) {
	n, p := s.node, s.p
	hung := time.Since(s.hangsSince).Round(time.Second)
	if n.Daemons.user(ctx, p) == userLives {
		if hung < hangPatience {
			return
		}
		if _, err := p.Cluster.silenceOf(ctx, p.path(secretDir), p.Volume, n.Logger); err != nil {
			return
		}
	}

	n.warn(ctx, p, hangsReason, fmt.Sprintf("its daemon has not answered for %v, so it is killed", hung))
	p.abortRequests()
	if err := n.Daemons.remove(ctx, p); err != nil {
		n.Logger.Warn("cannot kill a daemon that hangs; trying again", "volume", p.Volume, "error", err)
		return
	}
	p.awaitEnd(ctx, stopPatience)
}

func (n *node) announce(ctx context.Context, p *publication, a condition) {
	switch a.reason {
	case "":
		n.Logger.Info("the volume serves again", "volume", p.Volume, "pod", p.Pod.Name)
		n.Daemons.tell(ctx, p, event{reason: "VolumeRecovered", message: "the volume serves again"})
	case lostReason:
		n.warn(ctx, p, a.reason, "the pod must be replaced, so that it recovers as after a crash: "+a.message)
	default:
		n.warn(ctx, p, a.reason, a.message)
	}
}

// warn tells both the operator and the pod's owner.
func (n *node) warn(ctx context.Context, p *publication, reason, message string) {
	n.Logger.Warn(message, "volume", p.Volume, "pod", p.Pod.Name)
	n.Daemons.tell(ctx, p, event{warning: true, reason: reason, message: message})
}

// sweep removes the daemons whose directories went with the machine's restart.
func (n *node) sweep(ctx context.Context) {
	if err := n.Daemons.sweep(ctx, n.Dir); err != nil && ctx.Err() == nil {
		n.Logger.Warn("cannot look for daemons that are left over", "error", err)
	}
}
