package kafka

import (
	"golang.org/x/sync/errgroup"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
)

// An open takes several requests to the object store, and a connection's next request waits for it.
// Some clients name one partition in each request, and would have the logs opened one by one. So
// the gateway opens those that are likely to be wanted next.

const (
	opensAtOnce = 160
	// opensAhead applies to each of the two tasks below. That leaves room for requests.
	opensAhead = 64
)

// openAhead tells the tasks below what to open.
type openAhead struct {
	wanted   chan *catalog.Topic
	takeover chan struct{}
}

func newOpenAhead() openAhead {
	return openAhead{wanted: make(chan *catalog.Topic, 256), takeover: make(chan struct{}, 1)}
}

// noteWanted says that a client waits for one of a topic's partitions.
func (a openAhead) noteWanted(t *catalog.Topic) {
	select {
	case a.wanted <- t:
	default: // the partitions are then opened at their first use
	}
}

// noteTakeover says that the clients of another gateway are on their way: it has left, or a
// partition had records when it was opened.
func (a openAhead) noteTakeover() {
	select {
	case a.takeover <- struct{}{}:
	default: // a round is due already
	}
}

// openWantedTopics opens the other partitions of each topic that a client waits for.
func (g *gateway) openWantedTopics() {
	var opens errgroup.Group
	opens.SetLimit(opensAhead)
	for g.ctx.Err() == nil {
		select {
		case t := <-g.ahead.wanted:
			g.openTopic(t, &opens)
		case <-g.ctx.Done():
		}
	}
	_ = opens.Wait() // no function fails
}

// openAfterTakeovers opens all partitions of this gateway.
func (g *gateway) openAfterTakeovers() {
	var opens errgroup.Group
	opens.SetLimit(opensAhead)
	for g.ctx.Err() == nil {
		select {
		case <-g.ahead.takeover:
			for _, t := range g.catalog.View().ByID {
				g.openTopic(t, &opens)
			}
		case <-g.ctx.Done():
		}
	}
	_ = opens.Wait() // no function fails
}

// openTopic opens the partitions of a topic that nothing has used in this term.
func (g *gateway) openTopic(t *catalog.Topic, opens *errgroup.Group) {
	for i := int32(0); i < t.Partitions && g.ctx.Err() == nil; i++ {
		if g.session.Load().Term(t.Slot(i)) < 0 || g.partitions.peek(keyOf(t, i)) != nil {
			continue
		}
		opens.Go(func() error {
			if g.catalog.View().ByID[t.ID] == nil { // it was deleted meanwhile
				return nil
			}
			if l := g.leadPartition(t, i); l != nil {
				_, _ = l.await(g.ctx) // a failed open is logged where it happens
			}
			return nil
		})
	}
}
