package takeover

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// # The takeover
//
// A log takes appends from one writer, which may die, hang or be cut off at any moment. Whoever
// wants the log next must make sure that the old writer commits nothing more, and must find every
// record that it has committed, although no node need store them all and the nodes' watermarks lag.
// The same procedure replaces nodes and records losses, so there is no separate protocol for
// changes of membership (P11).
//
// Two things make that possible. The log's metadata changes only by compare-and-swap, which puts
// all opens in one order. And any read quorum of nodes overlaps every write quorum. Once a read
// quorum refuses the old epoch, too few nodes are left to commit in it, and each committed record
// is on one of those that replied, or in the archive. docs/PROTOCOL.md works through an example.
//
// An intent, such as [Client.Write], [Client.Reopen] or [Client.Move], describes the open as a
// [plan]. [Client.open] carries it out in an [attempt], which owns one epoch. The decisions about
// records are made by [protocol.Opener], a pure state machine. A [Call] feeds it the replies and
// timeouts of a [Link], from any goroutine, while the caller's own goroutine makes the requests to
// the object store, which block ([Call.drive]).
//
// # The steps of an attempt
//
//  1. Check. [attempt.request] verifies the nodes that the caller names, the consent to a loss and
//     the old writer's silence. It comes first, so that a typo fences nobody.
//  2. Acquire. [attempt.acquire] raises the epoch in the metadata, together with a nonce by which
//     the open recognizes its own write after a lost reply (P1). The old writer can still commit.
//     [attempt.chooseNodes] then settles the ensemble of the new epoch.
//  3. Fence. The opener asks the old and the new nodes to promise the epoch. A node makes its
//     promise durable, and replies with its watermark and the LSNs that it stores (P2).
//  4. Decide. Above the highest LSN known to be committed, a record stays if any reply lists a
//     valid copy, because it may have been acknowledged. The log ends before the first LSN that
//     lacks a copy and that a read quorum reports as absent (P5).
//  5. Repair. The opener fetches that uncertain tail, and writes it to a write quorum with the new
//     epoch as its label. If the ensemble changes, it also copies the committed records that are
//     not archived yet (P6).
//  6. Install. [Call.install] makes a second compare-and-swap, which records the ensemble and the
//     epoch's first LSN. From that LSN on, copies with older labels are void (P7, P8).
//  7. Activate. The nodes learn the result and drop their void copies. When a write quorum
//     confirms, the caller gets a [Result], from which a writer starts.
//
// # Why in this order
//
// The fence precedes the decision, or an append could commit after the replies and then be cut off.
// The repair precedes the install, because the install voids the old copies, which may be the only
// ones. The install precedes the activation, or a node would drop records for an epoch that never
// takes effect (H1). The repair overwrites nothing, since each label is stored apart (H6).
//
// An opener may therefore die after any step, and leaves nothing that must be undone. The next open
// takes a higher epoch and finds every committed record again. Of two concurrent opens, the one
// with the lower epoch is refused by the nodes or fails its install, unless it has completed.
//
// # What it does not do
//
// It never guesses. A node with a damaged disk answers "unknown", and a wiped node does not count
// (P3, P4). If the replies do not decide an LSN, the open waits, and fails at its deadline with an
// error that says what is missing. Only [AcceptLoss] lets it give such records up.
//
// It takes no lease and trusts no clock. A writer's silence decides whether a standby begins, but
// fencing a live writer is as safe as fencing a dead one. An open for maintenance even expects that
// writer to come back, and leaves it the right to reopen the log with its LSNs (P16).
//
// It does not fight for the log. [Client.open] takes at most [furtherEpochs] more epochs, and only
// if a new one helps: when nodes that have lost data abstain from this one ([ErrAbstained]), or
// when other nodes would form the quorum that the chosen ones do not ([ErrStranded]). A further
// epoch names the previous one as the owner that it replaces, so it fences nobody who came in
// between. A new writer that was fenced by maintenance alone starts over ([Client.openAsUser]),
// because it lost to no other user.

// plan describes one open. Only a retry changes it, in its own copy.
type plan struct {
	op, name string
	purpose  meta.Purpose
	to       Target
	live     Live // nil unless a writer reopens its log

	// These decide whether the open gets an epoch.
	admit      func(*meta.LogRecord) error // may be nil
	from       meta.Owner                  // if not zero, the log's owner must be this one
	silence    time.Duration               // if not zero, the owner must have been silent so long
	generation uint64
	log        protocol.LogID // if not zero, the id that admit requires
	resumes    protocol.Epoch
	inherits   string // the successor of an earlier open, whose epoch this one uses

	// These are about records that the open gives up.
	consent   *AcceptLoss
	vanished  protocol.LostRanges // to be recorded as lost
	gate      *meta.Destruction   // if not nil, it decides on that loss
	successor string              // see meta.Install.Heir; the open ends with that write
}

// attempt is the part of an open that has one epoch.
type attempt struct {
	*Client
	plan
	mayRetry bool // it may end with ErrAbstained or ErrStranded

	began  protocol.Time
	raised meta.Log // zero until it has its epoch
	layout layout
}

func (a *attempt) run(ctx context.Context) (*Result, error) {
	request, err := a.request(ctx)
	if err != nil {
		return nil, err
	}

	a.began = a.host.Now()
	ended := a.host.Attempting(request.Nonce)
	res, err := a.takeOver(ctx, request)
	if a.resumes != 0 && (a.raised.Record.Epoch != 0 || errors.Is(err, meta.ErrUnknown)) {
		a.noteResumption(&a.plan, request.Nonce, err)
	}
	ended(res, err)
	return res, err
}

// request returns the request for an epoch. It first checks all options that name something, so
// that a typo cannot cause the present writer to be fenced.
func (a *attempt) request(ctx context.Context) (meta.Raise, error) {
	r := meta.Raise{
		Nonce:       a.nonce(),
		Opener:      a.opener,
		From:        a.from,
		Generation:  a.generation,
		Maintenance: a.purpose.IsMaintenance(),
		Admit:       a.admit,
	}
	checksOwner := a.consent != nil || a.silence > 0
	if a.to.namesNodes() || checksOwner {
		var err error
		if r.Known, err = a.check(ctx, &a.plan); err != nil {
			return r, err
		}
	}
	if checksOwner {
		r.From = r.Known.Record.Owner() // consent and silence hold only for this owner
	}
	if a.live != nil {
		r = a.live.Raise(r)
	}
	return r, nil
}

func (a *attempt) nonce() string {
	switch {
	case a.inherits != "":
		return a.inherits
	case a.resumes != 0:
		return a.resumption(a.resumes).Nonce(a.catalog.Nonce(), a.resuming.isSpent(a.log, a.resumes))
	}
	return a.purpose.Nonce(a.catalog.Nonce())
}

// check finds what would refuse a plan, and fences nobody.
func (c *Client) check(ctx context.Context, p *plan) (*meta.Log, error) {
	log, err := c.catalog.Load(ctx, p.name)
	rec := &log.Record
	if err == nil && p.admit != nil {
		err = p.admit(rec) // a standby should not learn of a wrong key only when it is needed
	}
	if err != nil || !p.to.namesNodes() && p.consent == nil && p.silence == 0 {
		return &log, err
	}

	l, err := c.layoutOf(ctx, rec, p.to, nil)
	switch {
	case err != nil:
	case p.consent != nil:
		err = c.checkConsent(ctx, p.consent, rec, l)
	case p.to.namesNodes() && p.to.ChosenBy == ByUser:
		err = c.checkProfile(ctx, rec, l)
	}
	if err == nil && p.silence > 0 {
		err = c.host.RequireSilence(ctx, rec, p.silence)
	}
	return &log, err
}

// takeOver acquires an epoch (P1), and runs the opener on the nodes that it chooses.
func (a *attempt) takeOver(ctx context.Context, request meta.Raise) (*Result, error) {
	nodes, err := a.acquire(ctx, request)
	if err != nil {
		return nil, err
	}
	to, err := a.chooseNodes(ctx, nodes)
	if err != nil {
		return nil, err
	}
	cfg, err := a.openerConfig(ctx, to)
	if err != nil {
		return nil, err
	}
	if !a.layout.target.Equal(a.layout.recorded) {
		// This write precedes the fence, so that the old epoch goes on if the store fails here.
		if _, _, err := a.catalog.PutEnsemble(ctx, a.layout.target); err != nil {
			return nil, err
		}
	}

	res, err := a.call(ctx, cfg)
	if err != nil {
		return nil, err
	}
	a.warnLongHistory(&res.Metadata)
	if to.ChosenBy == ByRescue {
		a.host.Warn("btrlog: too few of the log's nodes reply, so it goes on below its profile", "log", a.name,
			"profile", res.Metadata.Goal().Survive.String(), "nodes", to.Nodes)
		a.host.Rescued(a.name)
	}
	return res, nil
}

// acquire raises the epoch. It returns the records of all nodes, if it has read them meanwhile.
func (a *attempt) acquire(ctx context.Context, request meta.Raise) ([]meta.NodeRecord, error) {
	ahead := readAhead{client: a.Client}
	defer ahead.stop()
	if a.live == nil && len(a.to.Nodes) == 0 {
		request.Admit = ahead.after(ctx, request.Admit)
	}

	raised, err := a.raise(ctx, request)
	if err != nil && a.silence > 0 {
		return nil, lostRace(a.name, err)
	}
	if err != nil {
		return nil, err
	}
	a.raised = raised
	if a.live != nil {
		if err := a.live.TokenTaken(raised.Record.Owner()); err != nil {
			return nil, err
		}
	}
	return ahead.await(), nil
}

// lostRace converts the error of a conditional open if another client acquired the epoch first. The
// result must not match ErrFenced, because the caller never owned the log.
func lostRace(name string, err error) error {
	var m *meta.Error
	if !errors.As(err, &m) || !errors.Is(m.Kind, meta.ErrFenced) {
		return err
	}
	return &failure.Error{Kind: failure.ErrWriterActive, Log: name, Epoch: m.Epoch, Retryable: true, Err: m.Err}
}

// chooseNodes sets the layout, and returns the target that it comes from.
func (a *attempt) chooseNodes(ctx context.Context, nodes []meta.NodeRecord) (to Target, err error) {
	rec := &a.raised.Record
	to = a.to
	if a.mayRescue() {
		if rescue, needed := a.Rescue(ctx, rec); needed {
			to = rescue
		}
	}
	if a.layout, err = a.layoutOf(ctx, rec, to, nodes); err == nil {
		a.replacing.begin(rec.ID, a.to.Replace)
	}
	return to, err
}

func (a *attempt) mayRescue() bool {
	return !a.to.namesNodes() && a.consent == nil && needsRescues(&a.raised.Record)
}

// tailBytes is how much of its tail a node should include in its reply to Open. The node sends at
// most one datagram. The opener fetches the rest from one node.
const tailBytes = 16 << 10

func (a *attempt) openerConfig(ctx context.Context, to Target) (cfg protocol.OpenerConfig, err error) {
	rec, l := &a.raised.Record, a.layout
	cfg = protocol.OpenerConfig{
		Log:              rec.ID,
		Epoch:            rec.Epoch,
		Nonce:            rec.Owner().Short(),
		Recorded:         l.recorded,
		Qw:               l.recordedQw,
		History:          rec.History,
		Trimmed:          rec.TrimBefore - 1,
		Target:           l.target,
		TargetQw:         l.qw,
		Settings:         rec.Settings(),
		TailBytes:        tailBytes,
		Patience:         protocol.DefaultPatience,
		AllTargetsWithin: to.allWithin(),
		HistoryLimit:     a.History.Shorten,
	}
	if g := rec.Adopts(len(l.target), l.qw); g != (placement.Goal{}) {
		cfg.Settings.Survive = g.Survive
	}
	if a.live != nil {
		cfg.Committed = a.live.Committed()
	}
	var invalid error
	if a.consent != nil {
		cfg.Loss, invalid = a.lossFor(ctx, a.consent, rec, l)
	}
	cfg.Lost, err = withVanished(rec, a.vanished)
	return cfg, cmp.Or(err, invalid)
}

// install records the new ensemble, the start of the epoch and what it has lost (P7).
func (a *attempt) install(ctx context.Context, in *protocol.Install) (meta.Log, error) {
	id, _, err := a.catalog.PutEnsemble(ctx, in.Ensemble)
	if err != nil {
		return meta.Log{}, err
	}
	rec, n, qw := &a.raised.Record, len(in.Ensemble), a.layout.qw
	request := meta.Install{
		Owner:    rec.Owner(),
		Ensemble: id,
		Start:    in.Start,
		Floor:    in.History.Floor(),
		Lost:     in.Lost,
		Loses:    a.gate,
		Heir:     a.successor,
		Adopts:   rec.Adopts(n, qw),
		Known:    &a.raised,
	}
	if o := rec.Options; o.N != n || o.Qw != qw {
		request.N, request.Qw, request.Zones = n, qw, min(o.Zones, n)
	}
	return a.catalog.Install(ctx, a.name, request)
}
