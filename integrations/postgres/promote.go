package postgres

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/btrlog/btrlog"
)

// peerPatience is how long Promote waits for the servers other than the candidate. After a failure
// the old primary rarely answers, and the failover waits meanwhile.
const peerPatience = 300 * time.Millisecond

// PromoteConfig configures Promote. Log and Dir are required.
type PromoteConfig struct {
	// Source's DSN names the candidate first. It may go on to list the other servers, whose
	// settings are then checked too if they answer at once.
	Source
	// Dir is the candidate's data directory. The caller must be its owner, or root.
	Dir string
	// Candidate is the name in the seal. The default is this host's name and the server's port.
	Candidate string
	// Replace names a candidate whose seal may be replaced. ReplaceAfter, if not zero, allows that
	// for any seal of at least this age. Receivers refuse a replaced candidate that is promoted.
	Replace      string
	ReplaceAfter time.Duration
	// AcceptUnprotected accepts the loss of commits that a living primary or another standby has.
	AcceptUnprotected bool
	// AcceptOtherScope lets the candidate replace a living primary of another Patroni scope.
	AcceptOtherScope bool
	// Patience is how long the candidate's replay may stand still. The default is DefaultPatience.
	Patience time.Duration
	// Progress, if not nil, is called with the bytes that were written plus those that were
	// replayed, and their total.
	Progress func(done, total int64)
	// Logger receives warnings. Nil means slog.Default().
	Logger *slog.Logger
}

// Promotion is the result of Promote.
type Promotion struct {
	// Primary means that the server was a primary already. Seal is then zero, unless the call has
	// sealed the log against the old primary.
	Primary bool `json:"already_primary"`
	Seal    Seal `json:"seal,omitzero"`
	// From and Replayed say how far the candidate had replayed before and after the call.
	From     LSN `json:"from"`
	Replayed LSN `json:"replayed"`
}

// Promote prepares a running standby for its promotion, so that it loses no acknowledged commit. It
// seals the log against the old primary, and then makes the standby replay the log's last complete
// record. The caller promotes the standby afterwards, and the receivers follow it. Promote may be
// repeated, and works only on Linux. For a server that was promoted without it, Promote only seals
// the log, provided that the server has every commit.
//
// It refuses a standby that cannot reach the end of the log with ErrDiverged or ErrGap. It returns
// ErrUnprotected if a living primary or another standby may have commits that the log lacks. These
// checks also run before the seal, so such a call leaves a working primary alone. So does
// ErrWrongServer, for a standby that is bound to another log, or is of another Patroni scope than a
// primary that is alive. ErrSealed means that another candidate was faster.
func Promote(ctx context.Context, client *btrlog.Client, config PromoteConfig) (Promotion, error) {
	hosts, err := parseHosts(config.DSN)
	if err := cmp.Or(err, config.Check()); err != nil {
		return Promotion{}, err
	}
	config.Source = config.withDefaults()
	config.Logger = cmp.Or(config.Logger, slog.Default())
	if config.Progress == nil {
		config.Progress = func(int64, int64) {}
	}
	peers := make(chan []peer, 1)
	go func() { peers <- findPrimaries(ctx, hosts[1:], config.Slot) }()
	c, err := openCandidate(ctx, hosts[0], config.Dir)
	if err != nil {
		return Promotion{}, err
	}
	defer c.close()
	if config.Candidate == "" {
		name, _ := os.Hostname() // The port alone is a name too.
		config.Candidate = name + ":" + c.dir.Port()
	}
	p := promoter{PromoteConfig: config, candidate: c}
	s, err := OpenSnapshot(ctx, client, config.Log)
	if err != nil {
		return Promotion{}, err
	}
	if p.timeline, _ = s.End(); p.timeline == 0 {
		return Promotion{}, fmt.Errorf("%w: log %q is empty; check the log's name", ErrGap, config.Log)
	}
	if err := s.Identity().Admits(c.state.Identity); err != nil {
		return Promotion{}, err
	}
	if !c.isStandby() {
		return p.adopt(ctx, s, peers)
	}
	if err := p.checkCandidate(ctx, s, peers); err != nil {
		return Promotion{}, err
	}
	return p.run(ctx, s)
}

type promoter struct {
	PromoteConfig
	candidate *candidate
	timeline  Timeline // the log's, at the first look
}

// checkCandidate refuses a server whose settings or scope speak against a seal.
func (p *promoter) checkCandidate(ctx context.Context, s *Snapshot, peers <-chan []peer) error {
	view, err := p.candidate.view(ctx, p.Slot)
	if err != nil {
		return err
	}
	if err := p.checkBinding(ctx, s); err != nil {
		return err
	}
	if err := p.checkReplay(ctx, s, view); err != nil {
		return err
	}
	if err := p.checkSettings(ctx, s, view, <-peers); err != nil {
		return err
	}
	return p.checkScope(ctx, s, view.scope())
}

// prepareSeal runs the last check, and makes the first change.
func (p *promoter) prepareSeal(ctx context.Context, s *Snapshot) error {
	if err := s.permits(ctx, btrlog.RightAppend); err != nil {
		return err
	}
	// Without a slot, the checkpoint after the promotion could remove WAL that the log lacks.
	_, _, err := p.candidate.ensureSlot(ctx, p.Slot)
	return err
}

func (p *promoter) run(ctx context.Context, s *Snapshot) (result Promotion, err error) {
	c := p.candidate
	decide := func(s *Snapshot) (Seal, error) { return p.decide(ctx, s) }
	if result.Seal, err = decide(s); err != nil {
		return Promotion{}, err
	}
	if err := p.prepareSeal(ctx, s); err != nil {
		return Promotion{}, err
	}
	if result.Seal != s.end.Seal {
		if receiving, _ := s.Receiving(ctx); receiving { // A warning is no reason to fail.
			p.Logger.Warn("a receiver has just heard from the primary, which the seal will stop", "timeline",
				p.timeline)
		}
		if s, err = commitSeal(ctx, s.client, p.Log, decide); err != nil {
			return Promotion{}, err
		}
	}
	result.Seal = s.end.Seal
	result.From = c.replayed
	err = c.catchUp(ctx, s, cmp.Or(p.Patience, DefaultPatience), p.Progress)
	if err == nil {
		err = c.reserve(s, result.Seal.Next)
	}
	if err != nil {
		return Promotion{}, fmt.Errorf("%w; the log is sealed, so commits wait until you repeat this command, "+
			"or run it on another standby with --replace %s", err, ShellLine(p.Candidate))
	}
	result.Replayed = c.replayed
	return result, nil
}

// decide returns the seal that the log should have. That is its present one after a repeated call.
func (p *promoter) decide(ctx context.Context, s *Snapshot) (Seal, error) {
	old, sealed := s.Seal()
	timeline, end := s.End()
	mine := old.Candidate == p.Candidate
	replaces := old.Candidate == p.Replace || p.ReplaceAfter > 0 && time.Since(old.Time) >= p.ReplaceAfter
	switch {
	case timeline != p.timeline:
		return Seal{}, fmt.Errorf("%w: another server has just become the primary, on timeline %d; "+
			"leave this one a standby", ErrSealed, timeline)
	case sealed && !mine && !replaces:
		return Seal{}, fmt.Errorf("%w: %v; if that standby cannot be promoted, add --replace %s",
			ErrSealed, old, ShellLine(old.Candidate))
	}
	if err := p.candidate.check(ctx, s); err != nil {
		return Seal{}, err
	}
	next := p.candidate.nextTimeline(s)
	if mine && next <= old.Next {
		return old, nil
	}
	return Seal{timeline, end, p.Candidate, max(next, s.NextTimeline()), time.Now().UTC().Truncate(time.Second)}, nil
}
