package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/sim/simkit"
)

// client is one simulated process that uses logs.
type client struct {
	world      *world
	name       string
	endpoint   endpoint
	proc       *proc
	rng        *rand.Rand
	catalog    *meta.Catalog
	inbox      []protocol.Reply
	paused     protocol.Time          // stopped until this time, as by SIGSTOP; replies queue up
	duringOpen func(m protocol.Reply) // also receives the replies that arrive during an open
	raced      *raceStore             // only for the mutant LostRace
	targetQw   int                    // the write quorum that this client's latest open installs
	// beganOpen is when this client's latest open sent its first request to a node.
	beganOpen time.Time
	respawn   func() // starts a replacement after this process is killed

	addresses map[protocol.NodeID]*whereabouts         // see address.go
	nodeOf    map[protocol.Incarnation]protocol.NodeID // the node that each addressed incarnation belongs to
	writing   *protocol.Writer                         // notified when a member's disk is gone; may be nil
}

// newClient starts a process that runs fn.
func (w *world) newClient(kind string, fn func(c *client)) *client {
	w.clients++
	c := &client{world: w, name: fmt.Sprintf("%s%d", kind, w.clients), endpoint: w.clients,
		rng: derive(w.params.seed, fmt.Sprintf("client%d", w.clients)), catalog: w.newCatalog(),
		addresses: map[protocol.NodeID]*whereabouts{}, nodeOf: map[protocol.Incarnation]protocol.NodeID{}}
	if w.mutant.LostRace {
		c.raced = &raceStore{store: w.store}
		c.catalog = w.catalogOn(c.raced)
	}
	w.net.hosts[c.endpoint] = c.receive
	w.actors = append(w.actors, c)
	c.proc = w.spawn(c.name, func(p *proc) {
		c.proc = p
		fn(c)
	})
	c.proc.atEnd = func() {
		delete(w.net.hosts, c.endpoint)
		delete(w.targets, c)
		w.actors = slices.DeleteFunc(w.actors, func(o *client) bool { return o == c })
	}
	return c
}

func (c *client) receive(from endpoint, b []byte) {
	const limit = 4096 // further packets are dropped, as in a full socket buffer
	var r wire.Reader
	if err := r.Reset(b, cluster); err != nil || len(c.inbox) >= limit {
		return
	}
	for r.Next() {
		m, err := r.Message()
		reply, ok := m.(protocol.Reply)
		if err != nil || !ok {
			c.world.fail("wire", "%s cannot decode a node's message: %T, %v", c.name, m, err)
			return
		}
		c.heard(from, r.Header(), m)
		c.inbox = append(c.inbox, reply)
	}
	if c.world.now >= c.paused {
		c.proc.wake()
	}
}

// idle waits for a message or the deadline. A paused process also waits for its pause to end.
func (c *client) idle(deadline protocol.Time) {
	if len(c.inbox) == 0 && c.world.now < deadline {
		c.proc.wait(deadline)
	}
	for c.world.now < c.paused {
		c.proc.wait(c.paused)
	}
}

// nextReply removes and returns the oldest reply in the inbox, or nil if the inbox is empty.
func (c *client) nextReply() protocol.Reply {
	if len(c.inbox) == 0 {
		return nil
	}
	m := c.inbox[0]
	c.inbox = c.inbox[1:]
	return m
}

func (c *client) send(to protocol.NodeID, m protocol.Request) {
	n := c.addressee(to)
	if n == nil {
		return
	}
	var w wire.Writer
	w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
	if err := w.Message(m); err != nil {
		c.world.fail("wire", "%s cannot encode %s: %v", c.name, simkit.Describe(m), err)
		return
	}
	packet := w.Finish()
	if c.world.params.addresses {
		c.nodeOf[protocol.Incarnation(binary.LittleEndian.Uint64(packet[16:]))] = to
	}
	if !c.share(n.endpoint, packet) {
		c.world.net.send(c.endpoint, n.endpoint, classOf(m), packet)
	}
}

func (c *client) context(d protocol.Time) context.Context { return c.proc.context(c.world.now + d) }

// load reads a log's metadata record and its ensemble.
func (c *client) load(l *simLog) (meta.LogRecord, protocol.Ensemble, error) {
	rec, err := c.catalog.Load(c.context(3*second), l.name)
	if err != nil {
		return meta.LogRecord{}, nil, err
	}
	if rec.Record.ID != l.id {
		return meta.LogRecord{}, nil, errNameTaken
	}
	if rec.Record.Ensemble == "" {
		return rec.Record, nil, nil
	}
	e, err := c.catalog.LoadEnsemble(c.context(3*second), rec.Record.Ensemble)
	return rec.Record, e, err
}

// choose picks n nodes to install. It starts from the recorded ensemble and replaces the members
// that are gone. If o.change is set, it also picks a node at random for the place of one healthy
// member.
func (c *client) choose(
	l *simLog, recorded protocol.Ensemble, n int, o *openOptions, gone []protocol.Incarnation,
) (protocol.Ensemble, error) {
	alive := map[protocol.NodeID]protocol.Member{}
	var all []protocol.Member
	for rec, err := range c.catalog.Nodes(c.context(3 * second)) {
		if err != nil {
			return nil, err
		}
		m := protocol.Member{Node: rec.Record.ID, Incarnation: rec.Record.Incarnation, Zone: rec.Record.Zone}
		if slices.Contains(gone, m.Incarnation) {
			continue // its old disk must not hold the log
		}
		alive[m.Node] = m
		all = append(all, m)
	}
	var e protocol.Ensemble
	for _, m := range recorded {
		// A node with a new incarnation counts as a new, empty node.
		if a, ok := alive[m.Node]; ok && a.Incarnation == m.Incarnation {
			e = append(e, m)
		}
	}
	if o.resize != (shape{}) && !c.world.healed {
		// The new quorum may tolerate fewer damaged disks than the old one.
		e = slices.DeleteFunc(e, func(m protocol.Member) bool { return c.world.byID[m.Node].damageOf(l.id).any })
	}
	for drop := o.change; len(e) > n || drop && len(e) > 0; drop = false {
		i := c.rng.IntN(len(e))
		e = slices.Delete(e, i, i+1)
	}
	c.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, m := range all {
		// Adding another damaged disk to an ensemble would exceed the failure model (S6).
		if len(e) < n && e.Index(m.Incarnation) < 0 && (c.world.healed || !c.world.byID[m.Node].damageOf(l.id).any) {
			e = append(e, m)
		}
	}
	if len(e) != n {
		return nil, fmt.Errorf("%w: %d, need %d", errFewNodes, len(all), n)
	}
	return e, nil
}

// others picks n nodes, of which as few as possible are recorded.
func (c *client) others(recorded protocol.Ensemble, n int) (protocol.Ensemble, error) {
	var e, old protocol.Ensemble
	for rec, err := range c.catalog.Nodes(c.context(3 * second)) {
		if err != nil {
			return nil, err
		}
		m := protocol.Member{Node: rec.Record.ID, Incarnation: rec.Record.Incarnation, Zone: rec.Record.Zone}
		if recorded.Index(m.Incarnation) < 0 {
			e = append(e, m)
		} else {
			old = append(old, m)
		}
	}
	return append(e, old...)[:n], nil
}

// openOptions say how a log is opened.
type openOptions struct {
	from    meta.Owner // if not zero, this owner reopens its own log
	change  bool       // install another ensemble
	move    bool       // replace as many members as possible
	survey  bool       // replace the members that are gone
	consent bool       // the owner accepts the loss of missing records
	timeout protocol.Time

	maintenance bool  // the open leaves the log's last user on record (P16)
	resize      shape // if not zero, the shape to install

	breakOff   *breakOff   // if not nil, the open fails there
	discarding *discarding // if not nil, the open ends with errPassedToHeir once it has recorded that

	// These fields are for an owner that reopens its log.
	committed protocol.LSN     // its watermark
	nonce     string           // stays the same until the request for an epoch has succeeded (P1)
	taken     func(meta.Owner) // is called when it has
}

// opened is the result of a completed open, along with the owner's token.
type opened struct {
	res   *protocol.OpenResult
	owner meta.Owner
}

// open takes over a log, using the real opener and the real catalog. It acquires the token and then
// calls the drive method to fence the nodes, repair the tail, and install and activate the epoch.
// It reports the outcome to the checker.
func (c *client) open(l *simLog, o openOptions) (*opened, error) {
	w := c.world
	w.counters.add(&w.counters.Opens)
	deadline := w.now + o.timeout
	nonce := o.nonce
	if nonce == "" {
		nonce = c.catalog.Nonce()
	}
	var loss *protocol.AcceptLoss
	if o.consent {
		var err error
		if loss, o.from, err = c.consent(l); err != nil {
			return nil, err
		}
	}
	raised, err := c.catalog.RaiseEpoch(c.proc.context(deadline), l.name,
		meta.Raise{Nonce: nonce, Opener: c.name, From: o.from, Maintenance: o.maintenance})
	if c.raced.takeLost() {
		err = meta.ErrFenced
	}
	if lostTheRace(err) {
		c.checkFenced(l, meta.Owner{Nonce: nonce})
	}
	if err != nil {
		return nil, err
	}
	rec := raised.Record
	if rec.ID != l.id {
		return nil, errNameTaken // for the other log, this looks like an opener that died
	}
	if o.taken != nil {
		o.taken(rec.Owner())
	}
	if o.discarding != nil && !o.discarding.refused {
		w.check.consented(l.id, rec.Epoch)
	}
	if loss != nil {
		w.check.consented(l.id, rec.Epoch)
		w.tracef("%s: log %s: its owner calls %v gone", c.name, l.name, loss.Gone)
	}
	w.tracef("%s: log %s: token for epoch %d, history %v", c.name, l.name, rec.Epoch, rec.History)
	w.opening[l.id]++
	if w.opening[l.id] > 1 {
		w.counters.add(&w.counters.OverlappingTakeovers)
	}
	stage := protocol.StageFence
	over := false
	defer func() {
		// This also runs when the process is killed, because a kill unwinds the stack.
		w.opening[l.id]--
		delete(w.targets, c)
		delete(w.openers, c)
		if !over {
			w.counters.add(&w.counters.OpensKilled)
			if stage == protocol.StageActivate {
				w.counters.add(&w.counters.PartialActivations)
			}
			w.tracef("%s: died in stage %s of opening epoch %d of log %s", c.name, stage, rec.Epoch, l.name)
		}
	}()
	res, err := c.drive(l, rec, o, loss, deadline, &stage)
	over = true
	if errors.Is(err, errPassedToHeir) {
		w.tracef("%s: log %s: epoch %d has discarded %+v", c.name, l.name, rec.Epoch, o.discarding.lost)
		return nil, err
	}
	if lostTheRace(err) {
		c.checkFenced(l, rec.Owner())
	}
	if contradicts(err) {
		w.fail("S3", "log %s: the replies to %s contradict the metadata: %v", l.name, c.name, err)
	}
	if err != nil {
		w.counters.add(&w.counters.OpensFailed)
		if stage == protocol.StageActivate {
			w.counters.add(&w.counters.PartialActivations)
		}
		w.tracef("%s: open of log %s at epoch %d failed in stage %s: %v", c.name, l.name, rec.Epoch, stage, err)
		return nil, err
	}
	w.counters.add(&w.counters.OpensDone)
	if rec.Epoch > 1 {
		w.counters.add(&w.counters.Takeovers)
	}
	w.counters.Repaired += res.Repaired
	w.counters.Copied += res.Copied
	if loss != nil {
		w.counters.add(&w.counters.LossesAccepted)
	}
	w.tracef("%s: log %s opened: epoch %d start %d B %d tail %d ensemble %v",
		c.name, l.name, rec.Epoch, res.Config.Start, res.Config.B, res.Config.Tail, res.Config.Ensemble)
	w.check.opened(l.id, rec.Epoch, res.Config.Start, res.Config.Tail, c.name)
	return &opened{res, rec.Owner()}, nil
}

// target returns the n nodes that an open installs.
func (c *client) target(
	l *simLog, recorded protocol.Ensemble, n int, o *openOptions, loss *protocol.AcceptLoss,
) (protocol.Ensemble, error) {
	if recorded != nil && !o.change && !o.survey && !o.move {
		return recorded, nil
	}
	var gone []protocol.Incarnation
	if loss != nil {
		gone = loss.Gone
	}
	e, err := c.choose(l, recorded, n, o, gone)
	if err == nil && o.move {
		return c.others(recorded, n)
	}
	return e, err
}

// drive chooses the target ensemble, creates the opener, and runs it until it succeeds or fails.
// Each turn of the loop sends the opener's messages, performs its object store requests, and feeds
// it the replies. Faults that the nemesis has planned for a particular stage are injected here.
func (c *client) drive(
	l *simLog, rec meta.LogRecord, o openOptions, loss *protocol.AcceptLoss, deadline protocol.Time,
	stage *protocol.Stage,
) (*protocol.OpenResult, error) {
	w := c.world
	var recorded protocol.Ensemble
	var err error
	if rec.Ensemble != "" {
		if recorded, err = c.catalog.LoadEnsemble(c.proc.context(deadline), rec.Ensemble); err != nil {
			return nil, err
		}
	}
	old := shape{rec.Options.N, rec.Options.Qw}
	to := cmp.Or(o.resize, old)
	target, err := c.target(l, recorded, to.n, &o, loss)
	if err != nil {
		return nil, err
	}
	id, target, err := c.catalog.PutEnsemble(c.proc.context(deadline), target)
	if err != nil {
		return nil, err
	}
	if recorded == nil {
		recorded = target // nothing was ever installed, so nothing was ever acknowledged
	}
	w.targets[c], c.targetQw = target, to.qw
	w.openers[c] = slices.Concat(recorded, target)
	if !recorded.Equal(target) {
		w.counters.add(&w.counters.EnsembleChanges)
	}
	op, err := protocol.NewOpener(protocol.OpenerConfig{
		Log: rec.ID, Epoch: rec.Epoch, Nonce: rec.Owner().Short(), Recorded: recorded, Qw: rec.Options.Qw,
		History: rec.History, Trimmed: rec.TrimBefore - 1, Lost: o.discarding.addTo(&rec), Loss: loss,
		Target: target, TargetQw: to.qw, BlockBytes: w.params.blockBytes, FetchBytes: 16 << 10,
		JoinedBytes: []int{0, 0, 0, 16 << 10}[rec.Epoch%4],
		CopyBytes:   8 << 10, TailBytes: []int{0, 256, 16 << 10}[rec.Epoch%3],
		Deadline: deadline, Rules: w.mutant.Rules, HistoryLimit: w.params.entries,
		Settings: rec.Settings(), Committed: o.committed, Zone: c.zone(),
		Patience: []protocol.Time{protocol.DefaultPatience, 50 * millisecond}[rec.Epoch%2],
	})
	if err != nil {
		w.fail("open", "%s: %v", c.name, err)
		return nil, err
	}
	c.beganOpen = w.wall()
	op.Start(w.now)
	var sends []protocol.OpenSend
	for {
		if op.Err() == nil {
			if s := op.Stage(); s != *stage && s == w.killAt && c.respawn != nil && !w.healed {
				w.killAt = protocol.StageFence
				w.counters.add(&w.counters.OpenersKilled)
				*stage = s
				c.die()
			} else if s != *stage && s == w.wipeAt && !w.healed {
				w.wipeAt = protocol.StageFence
				w.wipeMember(w.openers[c])
			}
			*stage = op.Stage() // reported if the open fails
		}
		sends = op.Sends(sends[:0])
		for _, s := range sends {
			if o.breakOff.comesBefore(s.Msg) {
				return nil, errBrokenOff
			}
			c.sendVia(s.To, s.Msg, s.Also)
			c.dieRepairing(op.Stage())
		}
		if o.breakOff.comesIn(op.Stage()) {
			return nil, errBrokenOff
		}
		if op.NeedsRecordCheck() {
			look := protocol.Lookup{Log: rec.ID, Name: rec.Name}
			if r, err := c.catalog.OnRecord(c.proc.context(deadline), look); err == nil {
				op.RecordSeen(r.Epoch, r.State == protocol.RecordDeleted)
			}
		}
		if c.queryArchive(op, l, rec.Epoch, deadline) {
			continue
		}
		if in := op.PendingInstall(); in != nil {
			w.reach(afterPromise)
			lost := in.Lost
			if w.mutant.ForgetLoss {
				lost = nil
			}
			install := meta.Install{Owner: rec.Owner(), Ensemble: id, Start: in.Start, Floor: in.History.Floor(),
				Lost: lost, N: to.n, Qw: to.qw}
			_, err := c.catalog.Install(c.proc.context(deadline), l.name, o.discarding.complete(install, l.name))
			if err == nil && o.discarding != nil {
				return nil, errPassedToHeir
			}
			if err == nil && to != old {
				w.counters.add(&w.counters.Resizes)
			}
			if err == nil && in.History.Floor() > rec.History.Floor() {
				w.counters.add(&w.counters.HistoriesShortened)
			}
			if err == nil && loss != nil {
				c.checkGivenUp(l, rec.Epoch, loss, recorded, rec.History, in.Lost)
			}
			if c.raced.takeLost() || w.mutant.InstallUnchecked && lostTheRace(err) {
				err = nil
				if !w.mutant.InstallUnchecked {
					err = meta.ErrFenced
				}
			}
			op.Installed(w.now, err)
			continue
		}
		if nodes := op.Disputed(); len(nodes) > 0 && w.mutant.Name == "" { // only a mutant lies
			w.fail("LY4", "log %s: %s disputes the watermark of %v", l.name, c.name, nodes)
		}
		if op.Result() != nil {
			return op.Result(), nil
		}
		if op.Err() != nil {
			return nil, op.Err()
		}
		c.idle(op.NextTick())
		for m := c.nextReply(); m != nil; m = c.nextReply() {
			if c.duringOpen != nil {
				c.duringOpen(m)
			}
			op.Handle(w.now, m)
		}
		op.Tick(w.now)
	}
}

// die kills the calling process and starts a replacement a little later.
func (c *client) die() {
	w, again := c.world, c.respawn
	w.after(between(c.rng, millisecond, second), func() {
		if !w.healed {
			again()
		}
	})
	c.proc.kill()
}

// dieRepairing kills an opener in the middle of its repair, if the nemesis has planned that. The
// repair has then reached only some nodes. A node chosen by the nemesis also becomes unreachable
// for a while.
func (c *client) dieRepairing(stage protocol.Stage) {
	w := c.world
	if w.killAfterRepairs == 0 || stage != protocol.StageRepair || c.respawn == nil || w.healed {
		return
	}
	if w.killAfterRepairs--; w.killAfterRepairs > 0 {
		return
	}
	w.counters.add(&w.counters.RepairsCutShort)
	w.net.unreachable[w.repairSource.endpoint] = w.now + between(w.faultRand, second, 4*second)
	c.die()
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
		!errors.As(err, &outside) && !errors.Is(err, errFewNodes) && !errors.Is(err, errNameTaken)
}

// errFewNodes means that a listing shows fewer registered nodes than the log needs.
var errFewNodes = errors.New("not enough nodes registered")

// errNameTaken means that the log was deleted and another log now has its name.
var errNameTaken = errors.New("the log was deleted, its name was taken again")

// lostTheRace reports whether err means that another client now owns the log.
func lostTheRace(err error) bool {
	return errors.Is(err, meta.ErrFenced) || errors.Is(err, protocol.ErrFenced)
}
