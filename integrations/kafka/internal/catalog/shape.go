package catalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// MinInSync is the setting that bounds the write quorum of a topic's logs from below.
const MinInSync = "min.insync.replicas"

// resizePatience limits the wait for the nodes to resize one log.
const resizePatience = 20 * time.Second

// Shape is how many nodes keep a log, and how many of them must have a record before it counts.
type Shape struct{ Copies, Quorum int }

// AnyShape is what every log has.
var AnyShape = Shape{Copies: 1, Quorum: 1}

// ShapeOf returns the shape of a log with the given options.
func ShapeOf(o btrlog.LogOptions) Shape {
	usual := Shape{Copies: 3}
	switch o.Survive {
	case btrlog.SurviveZoneAndNode:
		usual = Shape{Copies: 6, Quorum: 4}
	case btrlog.SurviveZoneAndNodeCheap:
		usual = Shape{Copies: 4, Quorum: 4}
	}
	copies := cmp.Or(o.Replicas, usual.Copies)
	return Shape{Copies: copies, Quorum: cmp.Or(o.WriteQuorum, usual.Quorum, copies/2+1)}
}

// Covers reports whether s is at least as safe as need.
func (s Shape) Covers(need Shape) bool { return s.Copies >= need.Copies && s.Quorum >= need.Quorum }

// raised returns the least shape that covers both, and commits on a majority.
func (s Shape) raised(need Shape) Shape {
	copies := max(s.Copies, need.Copies, need.Quorum)
	return Shape{Copies: copies, Quorum: max(s.Quorum, need.Quorum, copies/2+1)}
}

// Quorum returns the value of [MinInSync].
func (s Settings) Quorum() int { return int(s.number(MinInSync)) }

// Needs returns the shape that a topic's replication factor and settings ask for.
func (t *Topic) Needs() Shape {
	return Shape{Copies: int(max(t.Replicas, 1)), Quorum: t.Settings.Quorum()}
}

// errChanged means that a topic got new logs while it was given another shape.
var errChanged = fmt.Errorf("%w Another request has changed the topic meanwhile; try again", kerr.RequestTimedOut)

// OptionsFor returns the options of a topic's new logs, or Kafka's refusal if they cannot be as
// safe as it asks.
func (c *Catalog) OptionsFor(ctx context.Context, t *Topic) (btrlog.LogOptions, error) {
	o := c.Options
	o.Positions = true
	need := t.Needs()
	if ShapeOf(o).Covers(need) {
		return o, nil
	}
	shape, err := c.raise(ctx, o, need)
	o.Replicas, o.WriteQuorum = shape.Copies, shape.Quorum
	return o, err
}

// raise returns the shape that a log with the given options must get, if the cluster allows that.
func (c *Catalog) raise(ctx context.Context, o btrlog.LogOptions, need Shape) (Shape, error) {
	has := ShapeOf(o)
	refusal := kerr.InvalidConfig
	if need.Copies > has.Copies {
		refusal = kerr.InvalidReplicationFactor
	}
	if o.Survive != "" { // another shape would lose the profile's promise
		return has, fmt.Errorf("%w The profile %s keeps %d replicas and commits on %d; ask for no higher replication "+
			"factor or %s", refusal, o.Survive, has.Copies, has.Quorum, MinInSync)
	}
	shape := has.raised(need)
	if shape.Copies == has.Copies {
		return shape, nil
	}

	nodes, err := c.Client.Nodes(ctx)
	if err != nil {
		return has, err
	}
	usable := 0
	for _, n := range nodes {
		if n.State == "active" && !n.Failed {
			usable++
		}
	}
	if most := min(usable, MaxReplicas); shape.Copies > most {
		return has, fmt.Errorf("%w The topic asks for %d replicas, but the cluster's log nodes can keep only %d; "+
			"lower its replication factor, or add nodes", refusal, shape.Copies, most)
	}
	return shape, nil
}

// CheckQuorum refuses a value of [MinInSync] that so many copies can never meet.
func CheckQuorum(quorum, copies int) error {
	if quorum > copies {
		return fmt.Errorf("%w %s is %d, but the topic has %d replicas; lower it, or raise the replication factor",
			kerr.InvalidConfig, MinInSync, quorum, copies)
	}
	return nil
}

// Strengthen resizes those of a topic's logs that are less safe than needed, and waits for that.
func (c *Catalog) Strengthen(ctx context.Context, t *Topic, need Shape, dryRun bool) error {
	return c.strengthen(ctx, t, 0, t.Partitions, need, dryRun)
}

func (c *Catalog) strengthen(ctx context.Context, t *Topic, from, to int32, need Shape, dryRun bool) error {
	if AnyShape.Covers(need) {
		return nil
	}
	return createAll(ctx, int(from), int(to), func(ctx context.Context, i int) error {
		log, err := c.Client.Info(ctx, t.Log(i))
		if err != nil || ShapeOf(log.Options).Covers(need) {
			return err
		}
		if err := CheckQuorum(need.Quorum, max(need.Copies, log.Options.Replicas)); err != nil {
			return err
		}
		shape, err := c.raise(ctx, log.Options, need)
		if err != nil || dryRun {
			return err
		}

		ctx, cancel := context.WithTimeout(ctx, resizePatience)
		defer cancel()
		log, err = c.resize(ctx, log, shape)
		for err == nil && !ShapeOf(log.Options).Covers(need) {
			if err = retry.Sleep(ctx, beatEvery); err == nil {
				log, err = c.Client.Info(ctx, log.Name)
			}
		}
		if err != nil {
			return fmt.Errorf("resizing the log %s: %w", t.Log(i), err)
		}
		return nil
	})
}

// Relax lowers the write quorums that a former value of [MinInSync] has raised, so that the topic
// takes records with fewer nodes again. It does not wait for the nodes.
func (c *Catalog) Relax(ctx context.Context, t *Topic, former, quorum int) error {
	if former <= quorum {
		return nil
	}
	return createAll(ctx, 0, int(t.Partitions), func(ctx context.Context, i int) error {
		log, err := c.Client.Info(ctx, t.Log(i))
		if err != nil {
			return err
		}
		has := ShapeOf(log.Options)
		shape := Shape{Copies: has.Copies}.raised(Shape{Quorum: quorum})
		if log.Options.Survive == "" && has.Quorum == former && shape.Quorum < former {
			_, err = c.resize(ctx, log, shape)
		}
		return err
	})
}

func (c *Catalog) resize(ctx context.Context, log btrlog.LogInfo, to Shape) (btrlog.LogInfo, error) {
	resize := &btrlog.Resize{Replicas: to.Copies, WriteQuorum: to.Quorum, Zones: log.Options.Zones}
	return c.Client.UpdateLog(ctx, log.Name, btrlog.LogUpdate{Log: log.ID, Resize: resize})
}

// EditStrengthened is like [Catalog.Edit], for a change that relies on [Catalog.Strengthen]. It
// refuses to ask more of a topic that has grown since.
func (c *Catalog) EditStrengthened(ctx context.Context, checked *Topic, edit func(*Topic) error) error {
	return c.Edit(ctx, checked.ID, func(_ *View, t *Topic) error {
		before := t.Needs()
		if err := edit(t); err != nil {
			return err
		}
		if t.Partitions != checked.Partitions && !before.Covers(t.Needs()) {
			return errChanged
		}
		return nil
	})
}
