package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// This file joins the coordinator of transactions to the partitions and the shards of groups.

const (
	ordersAtOnce = 64
	// strayAfter is how often a gateway asks whether its open transactions will ever end.
	strayAfter = 30 * time.Second
)

// leadCoordinator is like leadPartition.
func (g *gateway) leadCoordinator() *leader[*coordinator.Coordinator] {
	if !g.catalog.View().HasTransactions {
		return nil
	}
	return g.coordinators.get(g, txn.Place{}, opener[*coordinator.Coordinator]{
		slot: catalog.CoordinatorSlot,
		name: func(int) string { return g.catalog.TransactionLog() },
		load: func(w *btrlog.Writer, r *btrlog.Reader, _ int32) (*coordinator.Coordinator, error) {
			return coordinator.Open(g.ctx, g.client, w, r, coordinator.Host{
				Send:       g.sendOrder,
				Places:     g.allPlaces,
				Describe:   g.describePlace,
				ProducerID: g.session.Load().ProducerID,
				Warn:       g.warn,
				Logger:     g.cfg.Logger,
				Counters:   &g.counters.transactions,
			})
		},
	})
}

func (g *gateway) awaitCoordinator(ctx context.Context) (*coordinator.Coordinator, error) {
	l := g.leadCoordinator()
	if l == nil {
		return nil, kerr.NotCoordinator
	}
	co, err := l.awaitBriefly(ctx)
	if err != nil {
		return nil, kerr.CoordinatorNotAvailable // a failed open is logged where it happens
	}
	return co, nil
}

func slotOf(v *catalog.View, p txn.Place) (slot int, exists bool) {
	if t := v.ByID[p.Topic]; t != nil {
		return t.Slot(p.Index), p.Index < t.Partitions
	}
	return int(p.Index), p.IsShard() && p.Index < catalog.GroupShards
}

func (g *gateway) allPlaces() (all []txn.Place) {
	for i := range int32(catalog.GroupShards) {
		all = append(all, txn.Place{Index: i})
	}
	for _, t := range g.catalog.View().Topics {
		for i := range t.Partitions {
			all = append(all, keyOf(t, i))
		}
	}
	return all
}

func (g *gateway) describePlace(p txn.Place) string {
	if t := g.catalog.View().ByID[p.Topic]; t != nil {
		return fmt.Sprint(t.Name, "-", p.Index)
	}
	if p.IsShard() {
		return "the offsets in " + g.catalog.GroupLog(int(p.Index))
	}
	return "a deleted topic"
}

// sendOrder sends one message to each gateway that leads some of the places.
func (g *gateway) sendOrder(ctx context.Context, places []txn.Place, o txn.Order) ([]txn.Answer, error) {
	v := g.catalog.View()
	byOwner := map[int32][]int{} // indexes into places
	for i, p := range places {
		if slot, exists := slotOf(v, p); exists {
			byOwner[v.Owners[slot]] = append(byOwner[v.Owners[slot]], i)
		}
	}

	shares := slices.Collect(maps.Values(byOwner))
	answers := make([]txn.Answer, len(places))
	errs := make([]error, len(shares))
	inParallel(len(shares), func(n int) {
		m := message{Order: o}
		for _, i := range shares[n] {
			m.Places = append(m.Places, places[i])
		}
		slot, _ := slotOf(v, m.Places[0])
		a, err := g.tell(ctx, v, slot, m)
		if err != nil || len(a.Answers) != len(m.Places) {
			errs[n] = cmp.Or(err, errors.New("a gateway has not answered for each partition"))
			return
		}
		for j, i := range shares[n] {
			answers[i] = a.Answers[j]
		}
	})
	return answers, cmp.Or(errs...)
}

// carryOut passes an order to participants that this gateway leads.
func (g *gateway) carryOut(ctx context.Context, places []txn.Place, o txn.Order) ([]txn.Answer, error) {
	answers := make([]txn.Answer, len(places))
	errs := make([]error, len(places))
	atOnce(ordersAtOnce, len(places), func(i int) {
		p := places[i]
		v := g.catalog.View()
		var err error
		switch _, exists := slotOf(v, p); {
		case !exists: // the sender's view is ahead or behind
			err = errMoved
		case p.IsShard():
			answers[i], err = carryOutAt(ctx, g.leadShard(int(p.Index)), o)
		default:
			answers[i], err = carryOutAt(ctx, g.leadPartition(v.ByID[p.Topic], p.Index), o)
		}
		// The cause is not wrapped, because its code is not meant for the coordinator's client.
		if err != nil {
			errs[i] = fmt.Errorf("%s: %v", g.describePlace(p), err)
		}
	})
	return answers, cmp.Or(errs...)
}

var errOtherLeader = errors.New("it has another leader by now")

func carryOutAt[P txn.Participant](ctx context.Context, l *leader[P], o txn.Order) (a txn.Answer, _ error) {
	if l == nil {
		return a, errOtherLeader
	}
	p, err := l.await(ctx)
	if errors.Is(err, btrlog.ErrNotFound) { // a restore has lost the deletion of its topic
		return a, nil
	}
	if err == nil {
		a, err = o.CarryOut(ctx, p)
	}
	if err != nil || o.Mark != nil || o.Repair != nil {
		return a, err
	}

	// Only a recovery acts on what it has read. A vote serves one that may come later.
	prove := l.session.Renew
	if o.Survey != nil {
		prove = l.session.Confirm
	}
	if prove(ctx) != nil || l.ended() {
		return a, errOtherLeader
	}
	return a, nil
}

// unfinished sums up the participants that are open here.
func (g *gateway) unfinished() (serials []int64, hasGap bool) {
	for _, p := range g.partitions.serving() {
		open, gap := p.Unfinished()
		serials = append(serials, open...)
		hasGap = hasGap || gap
	}
	for _, s := range g.shards.serving() {
		open, gap := s.Unfinished()
		serials = append(serials, open...)
		hasGap = hasGap || gap && g.catalog.View().HasTransactions
	}
	return serials, hasGap
}

// watchCoordinator returns a background task that keeps the coordinator open for its timeouts, and
// asks for a recovery when a log has a gap, or a transaction that the coordinator does not know.
func (g *gateway) watchCoordinator() func(context.Context) error {
	var looked time.Time
	return func(ctx context.Context) error {
		g.leadCoordinator()
		g.peers.CloseIdle(time.Minute)

		// The flag is cleared before the look, so that a log which opens meanwhile gets another.
		if !g.hasNewLogs.Swap(false) && time.Since(looked) < strayAfter {
			return nil
		}
		looked = time.Now()

		isDue, err := g.isRecoveryDue(ctx)
		if isDue {
			_, err = g.tellCoordinator(ctx, message{Recover: true})
		}
		if isDue || err != nil {
			looked = time.Time{}
		}
		if errors.Is(err, errMoved) {
			return nil
		}
		return err
	}
}

func (g *gateway) isRecoveryDue(ctx context.Context) (bool, error) {
	serials, hasGap := g.unfinished()
	if len(serials) == 0 && !hasGap {
		return false, nil
	}

	// A second region may have got the records of the very first transactions, and nothing else.
	if err := g.catalog.AllowTransactions(ctx); err != nil || hasGap {
		return err == nil, err
	}

	// A transaction that ends during the question is unknown to the coordinator too. So only one
	// that is open both before and after it is a stray.
	a, err := g.tellCoordinator(ctx, message{Strays: serials})
	if err != nil {
		return false, err
	}
	serials, _ = g.unfinished() // the others have ended in between
	return slices.ContainsFunc(a.Strays, func(stray int64) bool { return slices.Contains(serials, stray) }), nil
}
