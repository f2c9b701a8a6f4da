package read

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// listenFor is how long a follower listens before it renews its subscription and looks around.
const listenFor = time.Second

// subscribe reports whether the follower has a subscription at the source. It begins or renews one.
func (p *follower) subscribe(source *transport.Source, next protocol.LSN) bool {
	if s := p.subscription; s != nil && s.Source() == source && s.Renew() {
		return true
	}
	p.unsubscribe()
	if p.more > 0 {
		next = 0 // it wants all records, not the news of one
	}
	p.subscription = source.Subscribe(next)
	return p.subscription != nil
}

func (p *follower) unsubscribe() {
	if p.subscription != nil {
		p.subscription.Close()
		p.subscription = nil
	}
}

// listen passes on the records that the node pushes. It ends early if the follower must read a
// record itself.
//
// A busy log costs no timer for each push. The one timer finds out whether a push came since it was
// set, and starts the hedge if not.
func (p *follower) listen(ctx context.Context, w watch, next protocol.LSN, out *sink) (protocol.LSN, error) {
	end, awaited := time.Now().Add(listenFor), next
	timer := time.NewTimer(minHedge)
	defer timer.Stop()
	movedAt, idleSince := time.Now(), p.reader.client.Now()
	var dismiss context.CancelFunc // the hedge; nil if there is none
	for {
		select {
		case <-w.ctx.Done():
			return next, nil
		case <-timer.C:
			left, quiet := time.Until(end), time.Since(movedAt)
			switch {
			case left <= 0:
				return next, nil
			case quiet < minHedge:
				left = min(left, minHedge-quiet)
			case dismiss == nil:
				dismiss = p.reader.startHedge(w, next)
			}
			timer.Reset(left)
		case <-p.subscription.Ready():
			taken := p.waited(idleSince)
			accepted := p.takePushes(w.members[w.member])
			if dismiss != nil && p.omitted >= next {
				dismiss() // before the consumer, which may be slow, gets anything
				dismiss = nil
				timer.Reset(minHedge)
			}
			for _, push := range p.pushes {
				after, err := p.pass(ctx, push, next, out)
				if err != nil {
					return after, err
				}
				if after > next {
					next, movedAt = after, time.Now()
				}
			}
			if !accepted || p.omitted >= next || p.more == 0 && p.claimed >= awaited {
				return next, nil
			}
			if len(p.pushes) > 0 {
				p.caughtUp = taken
			}
			idleSince = p.reader.client.Now()
		}
	}
}

// takePushes replaces p.pushes by the usable ones that have arrived from a member. If that member
// has declined the subscription, takePushes ends it and returns false.
func (p *follower) takePushes(from protocol.Member) (accepted bool) {
	p.pushes, accepted = p.subscription.Take(p.pushes)
	p.pushes = slices.DeleteFunc(p.pushes, func(push *protocol.ReadReply) bool { return !p.reader.observe(from, push) })
	for _, push := range p.pushes {
		p.omitted = max(p.omitted, min(push.Through, push.CLSN))
	}
	if !accepted {
		p.unsubscribe()
	}
	return accepted
}
