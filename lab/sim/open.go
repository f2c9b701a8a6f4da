package sim

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// A simulated client takes logs over with package takeover, as a real one does. This file states
// its intents, and checks each attempt that they lead to. host.go and link.go do what the package
// asks for.

// openOptions say how a log is opened.
type openOptions struct {
	change     bool // install another ensemble
	move       bool // replace as many members as possible
	survey     bool // replace the members that are gone
	consent    bool // the owner accepts the loss of missing records
	standby    bool // the open requires the owner's silence
	resumes    protocol.Epoch
	generation uint64
	timeout    protocol.Time

	maintenance bool  // the open leaves the log's last user on record (P16)
	resize      shape // if not zero, the shape to install

	live     *writerActor // if not nil, this writer reopens its own log
	breakOff *breakOff    // if not nil, the open fails there
}

// intent is one call of package takeover.
type intent struct {
	log      *simLog
	live     *writerActor
	breakOff *breakOff
	named    protocol.Ensemble // the nodes of the target
	resumes  protocol.Epoch
	stray    bool // the client uses a copy of the bucket
	deletes  bool
	discards bool
	refused  bool // the gate refuses the discard at the last moment

	// tiedTo is the only epoch that the next attempt may acquire, or zero.
	tiedTo protocol.Epoch
	// earlier is the epoch of the previous attempt.
	earlier protocol.Epoch
	attempt *attempt // nil between attempts
}

// attempt is the part of an intent that has one epoch.
type attempt struct {
	nonce string
	link  *link // nil until the attempt has its epoch and its nodes
}

// userOpen is an attempt that was no maintenance, and has reached the nodes.
type userOpen struct {
	by     *client
	epoch  protocol.Epoch
	opened bool
}

// abort is the panic value that ends an intent at any point, as a crash would.
type abort struct{ err error }

// open takes over a log.
func (c *client) open(l *simLog, o openOptions) (res *takeover.Result, err error) {
	ctx := c.context(o.timeout)
	in := &intent{log: l, live: o.live, breakOff: o.breakOff, resumes: o.resumes}
	err = c.pursue(in, func(t *takeover.Client) (err error) {
		write := takeover.Write{Log: l.id, Resumes: o.resumes, Generation: o.generation}
		write.Force = c.world.healed // the auditor is no log's owner
		var gone []protocol.Incarnation
		if o.consent {
			if write.AcceptLoss, gone, err = c.consent(l); err != nil {
				return err
			}
			in.tiedTo = write.AcceptLoss.Epoch + 1
		}
		if write.Target, err = c.target(ctx, &o, gone); err != nil {
			return err
		}
		if o.standby {
			write.IfSilentFor = 1
		}

		switch {
		case o.live != nil:
			res, err = t.Reopen(ctx, "reopen", &o.live.record, write.Target, o.live)
		case o.maintenance:
			res, err = t.Move(ctx, "move", l.name, write.Target, write.IfSilentFor)
		default:
			res, err = t.Write(ctx, "open", l.name, &write)
		}
		return err
	})
	return res, err
}

// pursue runs an intent, and cleans up after it even if the process is killed.
func (c *client) pursue(in *intent, call func(*takeover.Client) error) (err error) {
	w := c.world
	if c.takeovers == nil {
		c.takeovers = takeover.New(host{c}, c.catalog, c.name)
		c.takeovers.History.Shorten = w.params.entries
	}
	c.intent = in
	defer func() {
		r := recover()
		if end, ok := r.(abort); ok {
			err, r = end.err, nil
			c.attemptEnded(nil, err)
		}
		if a := in.attempt; a != nil && a.link != nil {
			w.counters.add(&w.counters.OpensKilled)
			a.link.countPartial()
			w.tracef("%s: died in stage %s of opening epoch %d of log %s", c.name, a.link.stage, a.link.cfg.Epoch,
				in.log.name)
		}
		c.intent = nil
		delete(w.targets, c)
		if r != nil {
			panic(r)
		}
	}()
	return call(c.takeovers)
}

// acquired checks that an attempt was entitled to its epoch.
func (c *client) acquired(epoch protocol.Epoch) {
	w, in := c.world, c.intent
	if in.tiedTo != 0 && epoch != in.tiedTo {
		w.fail("P1", "log %s: %s has checked epoch %d, but has taken the log from epoch %d",
			in.log.name, c.name, in.tiedTo-1, epoch-1)
	}
	for _, u := range in.log.users {
		switch {
		case u.by == c || u.epoch > epoch:
		case in.earlier != 0 && in.earlier < u.epoch && !in.discards: // a discard may start over
			w.fail("P1", "log %s: %s has lost epoch %d to %s, and has fenced it with a retry",
				in.log.name, c.name, in.earlier, u.by.name)
		case in.resumes != 0 && in.resumes < u.epoch && u.opened:
			w.fail("P1", "log %s: %s resumes epoch %d, although %s has opened epoch %d",
				in.log.name, c.name, in.resumes, u.by.name, u.epoch)
		}
	}
	in.tiedTo, in.earlier = 0, epoch
	if !meta.PurposeOf(in.attempt.nonce).IsMaintenance() {
		in.log.users = append(in.log.users, userOpen{by: c, epoch: epoch})
	}
}

// attemptEnded reports the outcome of an attempt to the checker.
func (c *client) attemptEnded(res *takeover.Result, err error) {
	w, in := c.world, c.intent
	a, l := in.attempt, in.log
	in.attempt = nil
	if lostTheRace(err) {
		c.checkFenced(l, meta.Owner{Nonce: a.nonce})
	}
	if a.link == nil || in.stray {
		return
	}

	cfg := &a.link.cfg
	switch {
	case err != nil:
		w.counters.add(&w.counters.OpensFailed)
		w.countFailure(in, err)
		a.link.countPartial()
		w.tracef("%s: open of log %s at epoch %d failed in stage %s: %v", c.name, l.name, cfg.Epoch, a.link.stage, err)
	case res.Opened == nil:
		w.counters.add(&w.counters.Discards)
		w.tracef("%s: log %s: epoch %d has left the lost ranges %v", c.name, l.name, cfg.Epoch, cfg.Lost)
	default:
		c.opened(cfg, res.Opened)
	}
}

func (w *world) countFailure(in *intent, err error) {
	switch {
	case errors.Is(err, takeover.ErrAbstained):
		w.counters.add(&w.counters.Abstained)
	case errors.Is(err, takeover.ErrStranded):
		w.counters.add(&w.counters.Stranded)
	case in.discards && errors.Is(err, meta.ErrHeld):
		w.counters.add(&w.counters.DiscardsRefused)
	case in.discards && lostTheRace(err):
		w.counters.add(&w.counters.DiscardsOvertaken)
	}
}

func (c *client) opened(cfg *protocol.OpenerConfig, res *protocol.OpenResult) {
	w, l := c.world, c.intent.log
	w.counters.add(&w.counters.OpensDone)
	if cfg.Epoch > 1 {
		w.counters.add(&w.counters.Takeovers)
	}
	w.counters.Repaired += res.Repaired
	w.counters.Copied += res.Copied
	if cfg.Loss != nil {
		w.counters.add(&w.counters.LossesAccepted)
	}
	if c.intent.resumes != 0 {
		w.counters.add(&w.counters.Resumed)
	}
	if i := slices.Index(l.users, userOpen{by: c, epoch: cfg.Epoch}); i >= 0 {
		l.users[i].opened = true
	}
	w.tracef("%s: log %s opened: epoch %d start %d B %d tail %d ensemble %v",
		c.name, l.name, cfg.Epoch, res.Config.Start, res.Config.B, res.Config.Tail, res.Config.Ensemble)
	w.check.opened(l.id, cfg.Epoch, res.Config.Start, res.Config.Tail, c.name)
}

// checkFenced verifies a client's conclusion that it has lost the log. The metadata must then hold
// another client's token (P1, P10). This catches a client that gives up its own log after a single
// refusal, or after a conflict with its own write.
func (c *client) checkFenced(l *simLog, mine meta.Owner) {
	rec, err := c.world.newBareCatalog().Load(context.Background(), l.name)
	if err == nil && rec.Record.ID == l.id && rec.Record.OpenNonce == mine.Nonce {
		c.world.fail("P1", "log %s: %s believes it lost the log, but the metadata holds its token for epoch %d",
			l.name, c.name, rec.Record.Epoch)
	}
}

// contradicts reports whether an open failed without a legitimate cause, such as an outage or a
// competing writer. Such a failure means that the nodes' replies contradict the log's metadata.
func contradicts(err error) bool {
	if err == nil || lostTheRace(err) {
		return false
	}
	var outside *meta.Error
	return !errors.Is(err, protocol.ErrUnavailable) && !errors.Is(err, protocol.ErrDeleted) &&
		!errors.As(err, &outside)
}

// errNameTaken means that the log was deleted and another log now has its name.
var errNameTaken = errors.New("the log was deleted, its name was taken again")

// lostTheRace reports whether err means that another client now owns the log.
func lostTheRace(err error) bool {
	return errors.Is(err, meta.ErrFenced) || errors.Is(err, protocol.ErrFenced)
}
