package sim

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// link is the takeover.Link of a simulated client. It also injects the faults that the nemesis has
// planned for a stage of an open.
type link struct {
	*client
	cfg     protocol.OpenerConfig
	members protocol.Ensemble
	began   time.Time
	call    *takeover.Call

	sends     []protocol.OpenSend
	tick      protocol.Time
	awake     bool           // Wait must return
	stage     protocol.Stage // the last one before a failure
	installed bool
}

// Dial implements takeover.Network. The sizes vary, so that every way to send a tail is taken.
func (h host) Dial(_ context.Context, members protocol.Ensemble, cfg *protocol.OpenerConfig) takeover.Link {
	c, w, in := h.client, h.world, h.intent
	if cfg.Log != in.log.id {
		panic(abort{errNameTaken}) // for the other log, this looks like an opener that died
	}
	cfg.Zone, cfg.Rules = c.zone(), w.mutant.Rules
	cfg.BlockBytes, cfg.FetchBytes, cfg.CopyBytes = w.params.blockBytes, 16<<10, 8<<10
	cfg.JoinedBytes = []int{0, 0, 0, 16 << 10}[cfg.Epoch%4]
	cfg.TailBytes = []int{0, 256, cfg.TailBytes}[cfg.Epoch%3]
	cfg.Patience = []protocol.Time{cfg.Patience, 50 * millisecond}[cfg.Epoch%2]
	l := &link{client: c, cfg: *cfg, members: members, began: w.wall()}
	in.attempt.link = l
	w.targets[c], c.targetQw = cfg.Target, cfg.TargetQw
	w.opening[cfg.Log]++
	if w.opening[cfg.Log] > 1 {
		w.counters.add(&w.counters.OverlappingTakeovers)
	}
	if !cfg.Recorded.Equal(cfg.Target) {
		w.counters.add(&w.counters.EnsembleChanges)
	}
	if in.stray {
		return l
	}

	w.tracef("%s: log %s: token for epoch %d, history %v", c.name, in.log.name, cfg.Epoch, cfg.History)
	c.acquired(cfg.Epoch)
	l.checkConfig()
	discards := slices.ContainsFunc(cfg.Lost, func(r protocol.Lost) bool { return r.Epoch == cfg.Epoch })
	if cfg.Loss != nil || discards && !in.refused {
		w.check.consented(cfg.Log, cfg.Epoch)
	}
	return l
}

// standing returns the log's record and its nodes, unless another open has replaced this one.
func (l *link) standing() (_ *meta.LogRecord, _ protocol.Ensemble, ok bool) {
	catalog, ctx := l.world.newBareCatalog(), context.Background()
	log, err := catalog.Load(ctx, l.intent.log.name)
	if rec := &log.Record; err == nil && rec.OpenNonce == l.intent.attempt.nonce && rec.Ensemble != "" {
		e, err := catalog.LoadEnsemble(ctx, rec.Ensemble)
		return rec, e, err == nil
	}
	return nil, nil, false
}

// checkConfig verifies what the opener takes on trust. A mistake there loses records only after
// further faults, which few seeds bring together.
func (l *link) checkConfig() {
	w, cfg := l.world, &l.cfg
	rec, recorded, ok := l.standing()
	if !ok {
		return
	}
	var committed protocol.LSN
	if live := l.intent.live; live != nil {
		committed = live.writer.Committed()
	}
	forgetsLoss := slices.ContainsFunc(rec.LostRanges(), func(r protocol.Lost) bool {
		return !slices.Contains(cfg.Lost, r)
	})
	if !cfg.Recorded.Equal(recorded) || cfg.Qw != rec.Options.Qw || cfg.History.Last() != rec.History.Last() ||
		cfg.Trimmed >= rec.TrimBefore || forgetsLoss || cfg.Committed != committed ||
		cfg.Loss != nil && (cfg.Loss.Lag != w.params.listLag || cfg.Loss.Repeats) {
		w.fail("P4", "log %s: %s opens %+v at the watermark %d with %+v", rec.Name, l.name, *rec, committed, *cfg)
	}
}

func (l *link) Attach(call *takeover.Call) { l.call = call }

func (l *link) Close() {
	w, name := l.world, l.intent.log.name
	w.opening[l.cfg.Log]--
	if l.call == nil {
		w.fail("open", "log %s: %s has an invalid configuration: %+v", name, l.name, l.cfg)
		return
	}
	status := l.call.Status()
	if contradicts(status.Err) && !l.intent.stray {
		w.fail("S3", "log %s: the replies to %s contradict the metadata: %v", name, l.name, status.Err)
	}
	if len(status.Disputed) > 0 && w.mutant.Name == "" { // only a mutant lies
		w.fail("LY4", "log %s: %s disputes the watermark of %v", name, l.name, status.Disputed)
	}
}

func (l *link) Push() {
	if !l.proc.running { // a task beside the open has news
		l.proc.wake()
		return
	}
	l.awake = l.call.Advance(l.world.now, func(sends []protocol.OpenSend, tick protocol.Time) {
		l.sends, l.tick = append(l.sends[:0], sends...), tick
	})
	status := l.call.Status()
	if status.Installed != nil && !l.installed {
		l.installed = true
		l.checkInstall(status.Installed)
	}
	isNew := status.Stage != l.stage && status.Err == nil
	if isNew {
		l.stage = status.Stage
		l.enterStage()
	}

	breakOff := l.intent.breakOff
	for _, s := range l.sends {
		if breakOff.comesBefore(s.Msg) {
			panic(abort{errBrokenOff})
		}
		l.sendVia(s.To, s.Msg, s.Also)
		l.dieRepairing(status.Stage)
	}
	if breakOff.comesIn(status.Stage) {
		panic(abort{errBrokenOff})
	}
	if isNew && l.stage == protocol.StageInstall {
		l.world.reach(afterPromise)
	}
}

// enterStage kills the opener or wipes a disk, if the nemesis has waited for this stage.
func (l *link) enterStage() {
	switch w := l.world; {
	case w.healed:
	case l.stage == w.killAt && l.respawn != nil:
		w.killAt = protocol.StageFence
		w.counters.add(&w.counters.OpenersKilled)
		l.die()
	case l.stage == w.wipeAt:
		w.wipeAt = protocol.StageFence
		w.wipeMember(l.members)
	}
}

func (l *link) checkInstall(in *protocol.Install) {
	w, cfg := l.world, &l.cfg
	if rec, e, ok := l.standing(); ok && (!e.Equal(cfg.Target) || rec.Options.N != len(e) ||
		rec.Options.Qw != cfg.TargetQw || rec.History.Last() != in.History.Last()) {
		w.fail("P7", "log %s: %s has installed %+v, but the record is %+v", rec.Name, l.name, *in, *rec)
	}
	if (shape{len(cfg.Target), cfg.TargetQw}) != (shape{len(cfg.Recorded), cfg.Qw}) {
		w.counters.add(&w.counters.Resizes)
	}
	if in.History.Floor() > cfg.History.Floor() {
		w.counters.add(&w.counters.HistoriesShortened)
	}
	if cfg.Loss != nil {
		l.checkGivenUp(in.Lost)
	}
}

func (l *link) countPartial() {
	if l.stage == protocol.StageActivate {
		l.world.counters.add(&l.world.counters.PartialActivations)
	}
}

// Wait never returns false, because the opener ends at the same deadline as the context.
func (l *link) Wait(context.Context) bool {
	for {
		if !l.awake {
			l.idle(l.tick)
		}
		for m := l.nextReply(); m != nil; m = l.nextReply() {
			if l.duringOpen != nil {
				l.duringOpen(m)
			}
			l.call.Handle(l.world.now, m)
		}
		l.call.Tick(l.world.now)
		l.Push()
		if l.awake {
			return true
		}
	}
}

func (l *link) Repeat(m *protocol.Open) {
	for _, member := range l.members {
		l.send(member.Node, m)
	}
}

func (*link) Absent() (missing, replaced []string) { return nil, nil }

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
	w.killAfterRepairs--
	if w.killAfterRepairs > 0 {
		return
	}
	w.counters.add(&w.counters.RepairsCutShort)
	w.net.unreachable[w.repairSource.endpoint] = w.now + between(w.faultRand, second, 4*second)
	c.die()
}
