// Package open takes over a log: it acquires an epoch, fences the nodes, repairs the tail and
// records the new ensemble. It drives protocol.Opener, and leaves the result to package write.
package open

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Client is a connection, together with what its opens remember.
type Client struct {
	*conn.Conn
	History   HistoryLimits
	Replacing replacing
}

// NewClient returns a Client with the default limits.
func NewClient(c *conn.Conn) *Client {
	return &Client{Conn: c, History: HistoryLimits{protocol.DefaultHistoryLimit, protocol.RefuseHistory}}
}

// Live is the existing writer during a reopen.
type Live interface {
	// Raise completes the request for a new epoch.
	Raise(meta.Raise) meta.Raise
	// TokenTaken tells the writer its new epoch, before any node learns of it.
	TokenTaken(meta.Owner) error
	// Committed returns the writer's watermark.
	Committed() protocol.LSN
	// Reached tells the writer how far the open of an epoch has come. Any goroutine may call it.
	Reached(step Step, epoch protocol.Epoch, target protocol.Ensemble)
}

// Step is how far an open has come.
type Step uint8

// The steps of an open, in order.
const (
	Acquiring  Step = iota // it writes to the object store, and no node knows of it
	Fencing                // it asks the nodes for their promises
	Fenced                 // no earlier epoch can commit any more
	Installing             // it writes to the object store again
)

// Options is the inner form of btrlog.WriterOptions, which documents the exported fields.
type Options struct {
	Nodes                      []string
	Replace                    map[string]string
	WriteQuorum                int
	WindowBytes                int
	RetainRecords, RetainBytes int
	AcceptLoss                 *AcceptLoss
	IfSilentFor                time.Duration
	NoAppends                  bool
	Log                        protocol.LogID
	Resumes                    protocol.Epoch
	Generation                 uint64
	Force                      bool

	Kind        string     // of the program that opens; see meta.ProgramMark
	Automatic   bool       // no user has named the nodes, so they may be below the log's profile
	rescues     bool       // the nodes come from Client.Rescue
	Maintenance bool       // see write.MoveLog
	OnlyPlaces  bool       // the open records the nodes of a new log, and no writer follows from it
	from        meta.Owner // if not zero, the open requires this owner
	acquired    meta.Owner // set by takeover once it has its epoch

	candidates []meta.NodeRecord // all nodes, if this attempt has read them ahead

	vanished protocol.LostRanges // to be recorded as lost; see Client.giveUpLastRecords and Discard
	loses    *meta.Destruction   // if not nil, the gate decides on it before the fence, and with the loss
	heir     string              // see meta.Install; the open ends with that write, and has no OpenResult
	inherits string              // the heir of an earlier open; this one uses that epoch
}

// Check refuses options that contradict each other or are out of range.
func (o *Options) Check(op, name string) error {
	if len(o.Nodes) > 0 && len(o.Replace) > 0 {
		return failure.Invalid(op, name, "set Nodes or Replace, not both")
	}
	if o.Resumes != 0 && o.Log == 0 {
		return failure.Invalid(op, name, "Resumes needs Log, because a new log of the same name repeats the epochs")
	}
	if o.IfSilentFor < 0 {
		return failure.Invalid(op, name, "IfSilentFor is %v; it must not be negative", o.IfSilentFor)
	}
	if o.WindowBytes < 0 || o.RetainRecords < 0 || o.RetainBytes < 0 || o.RetainRecords > protocol.MaxWindow ||
		o.WriteQuorum < 0 {
		return failure.Invalid(op, name,
			"negative or too large: window bytes %d, retain %d records (at most %d) and %d bytes, write quorum %d",
			o.WindowBytes, o.RetainRecords, protocol.MaxWindow, o.RetainBytes, o.WriteQuorum)
	}
	return nil
}

// ForWriter takes over a log for a new writer. With AcceptLoss, that may take a second epoch.
func (c *Client) ForWriter(ctx context.Context, op, name string, o Options) (*Result, error) {
	began := time.Now()
	if err := c.requireRights(ctx, op, name, &o); err != nil {
		return nil, err
	}
	res, err := c.takeoverAsUser(ctx, op, name, o)
	if err != nil {
		return nil, err
	}
	if c.warnLoss(name, res.Result); o.AcceptLoss != nil {
		return c.giveUpLastRecords(ctx, op, res, o, began)
	}
	return res, nil
}

// Result is the outcome of a successful takeover.
type Result struct {
	Metadata meta.LogRecord
	Result   *protocol.OpenResult
	Limit    int // smallest datagram limit of the nodes
	Times    Times
	Peers    map[protocol.NodeID]*transport.Peer // as the open has seen them
	// FirstEpoch is not zero if the open has recorded a loss in an earlier epoch of its own.
	FirstEpoch protocol.Epoch
}

// takeoverOnce is takeover with a single epoch. If mayRetry is set, it can return errAbstained or
// errStranded.
func (c *Client) takeoverOnce(
	ctx context.Context, op, name string, o *Options, live Live, mayRetry bool,
) (_ *Result, err error) {
	if live == nil && (!o.Maintenance || o.loses != nil) && c.IsNode() {
		// The nodes would refuse the open, but only after its new epoch had displaced the writer.
		return nil, &failure.Error{Kind: failure.ErrDenied,
			Err: errors.New("a node's certificate may not open a log for writing; " +
				"use a client's credentials, from 'btrlog cert issue' or 'btrlog token issue'")}
	}
	raise := meta.Raise{Nonce: o.noncePrefix() + c.Catalog.Nonce(), Opener: c.Config.Opener, From: o.from,
		Maintenance: o.Maintenance, Generation: o.Generation}
	raise.Nonce = cmp.Or(o.inherits, raise.Nonce)
	o.inherits = "" // a further attempt needs an epoch of its own
	if live == nil {
		raise.Admit = func(rec *meta.LogRecord) error { return c.admit(rec, o) }
	}
	if raise.Known, err = c.checkTakeover(ctx, name, o, raise.Admit); err != nil {
		return nil, err
	}
	if o.AcceptLoss != nil || o.IfSilentFor > 0 {
		raise.From = raise.Known.Record.Owner() // the checks hold only for this owner
	}
	if live != nil {
		raise = live.Raise(raise)
	}
	ahead := c.newReadAhead(ctx)
	defer ahead.stop()
	if live == nil && len(o.Nodes) == 0 {
		raise.Admit = func(rec *meta.LogRecord) error {
			err := c.admit(rec, o)
			if err == nil {
				ahead.begin(rec.Ensemble)
			}
			return err
		}
	}
	began := time.Now()
	defer func() { c.CountOpen(began, err) }()
	c.Transport.ExpectWait()
	raised, err := c.raise(ctx, name, raise, o)
	if o.IfSilentFor > 0 {
		err = lostRace(name, err)
	}
	if err != nil {
		return nil, err
	}
	rec := &raised.Record
	if o.acquired = rec.Owner(); live != nil {
		if err := live.TokenTaken(o.acquired); err != nil {
			return nil, err
		}
	}
	known, err := withLost(rec, o.vanished)
	if err != nil {
		return nil, err
	}
	o.candidates = ahead.await()
	defer func() { o.candidates = nil }()
	to := o // a rescue changes where the log goes, and no other option
	mayRescue := len(o.Nodes) == 0 && len(o.Replace) == 0 && o.AcceptLoss == nil && needsRescues(rec)
	if mayRescue {
		to = cmp.Or(c.Rescue(ctx, rec), o)
	}
	recorded, target, qw, err := c.target(ctx, rec, to)
	if err != nil {
		return nil, err
	}
	c.Replacing.begin(rec.ID, o.Replace)
	loss, err := o.loss(ctx, name, c.ListingLag(), recorded, target)
	if err != nil {
		return nil, err
	}
	if loss != nil {
		loss.Repeats = rec.Role.Kind == meta.Copy
	}
	if !target.Equal(recorded) {
		// This write precedes the fence, so that the old epoch goes on if the store fails here.
		if _, _, err := c.Catalog.PutEnsemble(ctx, target); err != nil {
			return nil, err
		}
	}
	committed := protocol.LSN(0)
	if live != nil {
		committed = live.Committed()
	}
	call, err := c.newOpenCall(ctx, op, known, recorded, target, qw, loss, committed, to.allTargetsWithin())
	if err != nil {
		return nil, err
	}
	if call.consent = o.AcceptLoss; mayRetry {
		call.abstained = abstentions{target: target, quorum: qw}
	}
	call.live, call.target = live, target
	call.loses = o.loses
	call.heir = o.heir
	call.reached(Fencing)
	call.clock.since = time.Now()
	call.clock.times.Token = call.clock.since.Sub(began)
	call.endpoint.Register()
	defer call.release()
	// A writer watches its own moves, and a loss must not be recorded twice.
	if mayRescue && mayRetry && live == nil && o.loses == nil {
		stop := call.watchTarget(ctx, rec, qw)
		defer stop()
	}
	installed, err := c.drive(ctx, call, &raised, qw)
	if err == errAbstained || err == errStranded {
		return nil, err
	}
	if err != nil {
		return nil, call.explain(ctx, c.fencedElsewhere(ctx, rec, err))
	}
	c.warnLongHistory(&installed)
	if to.rescues {
		c.Log.Warn("btrlog: too few of the log's nodes reply, so it goes on below its profile", "log", name,
			"profile", installed.Goal().Survive.String(), "nodes", to.Nodes)
		c.Transport.Go(func() { c.CallHealer(c.Ctx, name) })
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	for _, n := range call.opener.Disputed() {
		c.Log.Warn("btrlog: a node reported records as committed that a read quorum does not have; it or another "+
			"node is faulty, or a writer sent a false watermark", "log", name, "node", string(n))
	}
	call.clock.enter(call.opener.Stage()) // the receiver of the last reply may not have done this yet
	return &Result{
		Metadata: installed,
		Result:   call.opener.Result(),
		Peers:    call.nodes,
		Limit:    call.limit,
		Times:    call.clock.times,
	}, nil
}

// admit keeps a client that may not append from fencing one that may. An open without appends and
// without a kind is an operator's, and is for any log.
func (c *Client) admit(rec *meta.LogRecord, o *Options) error {
	kind, noAppends := o.Kind, o.NoAppends
	if o.Log != 0 && rec.ID != o.Log {
		return &failure.Error{Kind: failure.ErrNotFound, Err: meta.ErrReplaced}
	}
	if o.Resumes != 0 {
		if err := rec.RequireUser("resume", o.isResumed); err != nil {
			return err
		}
	}
	if o.loses != nil {
		return o.loses.Decide(rec)
	}
	if noAppends && o.Generation != 0 { // it is an owner's, and must not lock another program out
		return cmp.Or(rec.AdmitOpen(kind), rec.AdmitGeneration(o.Generation, o.Force))
	}
	if noAppends && kind == "" {
		return nil
	}
	if noAppends {
		return rec.AdmitOpen(kind)
	}
	if err := rec.AdmitAppends(kind); err != nil || meta.IsMirror(kind) { // it appends stored bytes
		return err
	}
	return cmp.Or(rec.AdmitGeneration(o.Generation, o.Force), c.CheckKeys(rec))
}

// checkTakeover checks the options before an epoch is acquired, so that a typo cannot cause the
// current writer to be fenced. It returns the metadata that it used, or nil if nothing needed a
// check.
func (c *Client) checkTakeover(
	ctx context.Context, name string, o *Options, admit func(*meta.LogRecord) error,
) (*meta.Log, error) {
	if o.Generation != 0 { // RaiseEpoch checks this too, but CheckOpen and a standby do not get there
		if err := c.Catalog.RequireGenerations(ctx); err != nil {
			return nil, err
		}
	}
	if len(o.Nodes) == 0 && len(o.Replace) == 0 && o.AcceptLoss == nil && o.IfSilentFor == 0 {
		return nil, nil
	}
	log, err := c.Catalog.Load(ctx, name)
	if err == nil && admit != nil {
		err = admit(&log.Record) // a standby should not learn of a wrong key only when it is needed
	}
	if err != nil {
		return nil, err
	}
	recorded, target, qw, err := c.target(ctx, &log.Record, o)
	if err == nil && len(o.Nodes)+len(o.Replace) > 0 && o.AcceptLoss == nil && !o.Automatic {
		err = c.checkPromise(ctx, &log.Record, recorded, target, qw)
	}
	if err != nil {
		return nil, err
	}
	if o.AcceptLoss != nil {
		if err := o.AcceptLoss.check(&log.Record); err != nil {
			return nil, err
		}
	}
	if _, err := o.loss(ctx, name, c.ListingLag(), recorded, target); err != nil {
		return nil, err
	}
	if o.IfSilentFor > 0 {
		if err := c.requireSilence(ctx, &log.Record, o.IfSilentFor); err != nil {
			return nil, err
		}
	}
	return &log, nil
}

// target returns the recorded ensemble, the target ensemble and the target write quorum. A log that
// was never opened has no recorded ensemble and no committed records, so the target serves as both.
func (c *Client) target(
	ctx context.Context, rec *meta.LogRecord, o *Options,
) (recorded, target protocol.Ensemble, qw int, err error) {
	qw = rec.Options.Qw
	usual := 0 // the write quorum that goes with the target, if it is known
	if rec.Ensemble != "" {
		if recorded, err = c.Catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return nil, nil, 0, err
		}
	}
	switch {
	case len(o.Nodes) > 0:
		target, err = c.EnsembleOf(ctx, o.Nodes)
	case len(o.Replace) > 0:
		target, err = c.replaceNodes(ctx, rec.Name, recorded, c.Replacing.rest(rec.ID, recorded, o.Replace))
	case recorded != nil:
		return recorded, recorded, qw, nil
	default:
		l, err := c.FirstLayoutAmong(ctx, rec, o.candidates)
		if err != nil {
			return nil, nil, 0, err
		}
		target, usual = l.Ensemble, l.Qw
	}
	if err != nil {
		return nil, nil, 0, err
	}
	if goal := rec.Goal(); usual == 0 && len(target) == goal.N {
		usual = goal.Qw
	} else if usual == 0 && len(target) != rec.Options.N {
		usual = len(target)/2 + 1
	}
	qw = cmp.Or(o.WriteQuorum, usual, qw)
	if qw > len(target) {
		return nil, nil, 0, failure.Invalid("", rec.Name, "write quorum %d of %d nodes", qw, len(target))
	}
	if recorded == nil {
		recorded = target
	}
	return recorded, target, qw, nil
}

func (c *Client) replaceNodes(
	ctx context.Context, log string, recorded protocol.Ensemble, swap map[string]string,
) (protocol.Ensemble, error) {
	out := slices.Clone(recorded)
	for old, new := range swap {
		i := slices.IndexFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == old })
		if i < 0 {
			names := make([]string, len(recorded))
			for k, m := range recorded {
				names[k] = string(m.Node)
			}
			return nil, failure.Invalid("", log, "node %q is not one of the log's; %s are", old, strings.Join(names,
				" "))
		}
		if _, moves := swap[new]; new != old && !moves && slices.ContainsFunc(recorded, func(m protocol.Member) bool {
			return string(m.Node) == new
		}) {
			return nil, failure.Invalid("", log, "node %q holds the log already; a log has each node once", new)
		}
		e, err := c.EnsembleOf(ctx, []string{new})
		if err != nil {
			return nil, err
		}
		out[i] = e[0]
	}
	return conn.Sorted(out)
}

// tailBytes is how much of its tail a node should include in its reply to Open. The node sends at
// most one datagram. The opener fetches the rest from one node over HTTP.
const tailBytes = 16 << 10

// joinedRepairBytes limits a repair message that goes over HTTP. A larger one would save little,
// and on a slow link, an open would see no progress for too long.
const joinedRepairBytes = 256 << 10

// openCall drives one protocol.Opener over UDP and HTTP.
type openCall struct {
	client   *Client
	op       string
	name     string
	id       protocol.LogID
	epoch    protocol.Epoch
	nonce    protocol.Nonce
	endpoint *transport.Endpoint
	cancel   context.CancelFunc
	deadline func() (time.Time, bool) // of the call; a slow object store postpones it
	moved    func()                   // postpones it too
	limit    int
	nodes    map[protocol.NodeID]*transport.Peer
	notify   chan struct{} // wakes drive
	live     Live          // nil unless the open is a reopen
	target   protocol.Ensemble

	mu        sync.Mutex
	opener    *protocol.Opener
	sends     []protocol.OpenSend
	install   *protocol.Install
	listAfter *protocol.LSN         // pending request to list the archive above this LSN
	read      *protocol.ArchiveRead // pending request to read the archive
	check     bool                  // pending request to read the metadata
	members   protocol.Ensemble     // union of the recorded and target ensembles
	replied   map[protocol.Incarnation]bool
	tries     map[openKey]int
	clock     openClock
	abstained abstentions
	stranded  bool              // see watchTarget
	loses     *meta.Destruction // see Options
	heir      string            // see Options
	consent   *AcceptLoss       // may be nil
	reported  string            // the last argument of consent.Waiting
	unread    error             // why the last read of the archive gave no answer
	released  bool              // the call has ended and must send nothing more
}

type openKey struct {
	node    protocol.NodeID
	request transport.RequestKey
}

func (c *Client) newOpenCall(ctx context.Context, op string, rec *meta.LogRecord,
	recorded, target protocol.Ensemble, qw int,
	loss *protocol.AcceptLoss, committed protocol.LSN, allWithin protocol.Time) (*openCall, error) {

	call := &openCall{client: c, op: op, name: rec.Name, id: rec.ID, epoch: rec.Epoch, nonce: rec.Owner().Short(),
		nodes: map[protocol.NodeID]*transport.Peer{}, notify: make(chan struct{}, 1),
		replied: map[protocol.Incarnation]bool{}, tries: map[openKey]int{}}
	call.endpoint = c.Transport.NewEndpoint(rec.ID, call)
	call.members = slices.Clone(recorded)
	for _, m := range target {
		if recorded.Index(m.Incarnation) < 0 {
			call.members = append(call.members, m)
		}
	}
	inner, cancel := context.WithCancel(ctx)
	call.cancel = cancel
	call.deadline = ctx.Deadline
	call.moved = func() { timelimit.Moved(ctx) }
	call.limit = wire.MaxDatagramBytes
	for _, p := range call.endpoint.Connect(ctx, inner, call.members) {
		call.nodes[p.Node.ID] = p
		call.limit = min(call.limit, p.Node.DatagramLimit())
	}
	zone := c.ForwardingZone()
	call.limit -= target.ForwardedPeers(zone) * c.Transport.PeerBytes()
	deadline, _ := ctx.Deadline() // callContext has set one
	settings := rec.Settings()
	if g := rec.Adopts(len(target), qw); g != (placement.Goal{}) {
		settings.Survive = g.Survive
	}
	o, err := protocol.NewOpener(protocol.OpenerConfig{
		Log: rec.ID, Epoch: rec.Epoch, Nonce: rec.Owner().Short(),
		Recorded: recorded, Qw: recordedQw(rec, recorded, qw), History: rec.History, Trimmed: rec.TrimBefore - 1,
		Lost: rec.LostRanges(), Loss: loss, Target: target, TargetQw: qw, Settings: settings,
		BlockBytes: wire.BlockLimit(call.limit), JoinedBytes: joinedRepairBytes, TailBytes: tailBytes, Zone: zone,
		Patience: protocol.DefaultPatience, Committed: committed, AllTargetsWithin: allWithin,
		Deadline: protocol.Time(deadline.Sub(c.Transport.Began())), HistoryLimit: c.History.Shorten,
	})
	if err != nil {
		cancel()
		return nil, failure.Invalid(op, rec.Name, "%v", err)
	}
	call.opener = o
	return call, nil
}

// recordedQw returns the write quorum of the recorded ensemble, or targetQw if the log was never
// opened.
func recordedQw(rec *meta.LogRecord, recorded protocol.Ensemble, targetQw int) int {
	if rec.Ensemble == "" {
		return targetQw
	}
	return min(rec.Options.Qw, len(recorded))
}

// drive runs the opener until it succeeds or fails. The transport delivers replies and timer ticks.
// drive performs the blocking steps: requests to the object store, such as the compare-and-swap of
// P7.
func (c *Client) drive(ctx context.Context, call *openCall, raised *meta.Log, qw int) (meta.LogRecord, error) {
	rec := raised.Record
	call.mu.Lock()
	call.opener.Start(c.Now())
	call.mu.Unlock()
	call.advanceAndSend()
	for {
		call.mu.Lock()
		install, result, err := call.install, call.opener.Result(), call.opener.Err()
		listAfter, read, check := call.listAfter, call.read, call.check
		if err == nil && result == nil && install == nil && call.abstained.tooMany(c.Now()) {
			err = errAbstained
		}
		if err == nil && result == nil && call.stranded {
			err = errStranded
		}
		call.install, call.listAfter, call.read, call.check = nil, nil, nil, false
		call.mu.Unlock()
		switch {
		case err != nil:
			return rec, err
		case result != nil:
			return rec, nil
		}
		if listAfter != nil || read != nil {
			call.queryArchive(ctx, listAfter, read)
		}
		if check && install == nil { // the install makes the same check
			call.checkRecord(ctx)
		}
		switch {
		case install != nil:
			call.reached(Installing)
			c.Transport.ExpectWait()
			stop := call.stayPresent(ctx)
			log, err := c.install(ctx, call, raised, install, qw)
			stop()
			if err == nil && call.heir != "" {
				return log.Record, nil // this epoch is over, so only the heir can tell the nodes
			}
			if err == nil {
				rec = log.Record
			}
			call.mu.Lock()
			call.opener.Installed(c.Now(), err)
			call.mu.Unlock()
			call.advanceAndSend()
			continue
		case listAfter != nil || read != nil || check:
			continue
		}
		if c.Transport.PollUntil(func() bool { return len(call.notify) > 0 }) {
			<-call.notify
			continue
		}
		select {
		case <-call.notify:
			c.Transport.EndWait()
		case <-ctx.Done():
			c.Transport.EndWait()
			// The opener has the same deadline. Wait for the opener to time out, because its error
			// has more detail.
			var out transport.Outbox
			call.Tick(Never, &out)
			c.Transport.Send(&out)
			call.mu.Lock()
			err := call.opener.Err()
			call.mu.Unlock()
			if c.Closed() || errors.Is(ctx.Err(), context.Canceled) || err == nil {
				return rec, context.Cause(ctx)
			}
			return rec, err
		}
	}
}

func (c *Client) install(
	ctx context.Context, call *openCall, raised *meta.Log, in *protocol.Install, qw int,
) (meta.Log, error) {
	id, _, err := c.Catalog.PutEnsemble(ctx, in.Ensemble)
	if err != nil {
		return meta.Log{}, err
	}
	i := meta.Install{Owner: raised.Record.Owner(), Ensemble: id, Start: in.Start, Floor: in.History.Floor(),
		Lost: in.Lost, Loses: call.loses, Heir: call.heir, Adopts: raised.Record.Adopts(len(in.Ensemble), qw),
		Known: raised}
	if o := raised.Record.Options; o.N != len(in.Ensemble) || o.Qw != qw {
		i.N, i.Qw, i.Zones = len(in.Ensemble), qw, min(o.Zones, len(in.Ensemble))
	}
	return c.Catalog.Install(ctx, call.name, i)
}

// checkRecord reads the log's metadata after a node has said that the open is fenced or the log
// deleted. If the read fails, the open continues without that node.
func (call *openCall) checkRecord(ctx context.Context) {
	if rec, err := call.client.Catalog.OnRecord(ctx, protocol.Lookup{Log: call.id, Name: call.name}); err == nil {
		call.mu.Lock()
		call.opener.RecordSeen(rec.Epoch, rec.State == protocol.RecordDeleted)
		call.mu.Unlock()
	}
}

// explain converts an opener's error to an *Error that names the missing nodes.
func (call *openCall) explain(ctx context.Context, err error) error {
	kind, unknown, retryable := failure.KindOf(err)
	e := &failure.Error{Kind: kind, Op: call.op, Log: call.name, Unknown: unknown, Retryable: retryable, Err: err}
	call.mu.Lock()
	defer call.mu.Unlock()
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		e.Err = fmt.Errorf("cancelled in stage %q: %w", call.opener.Stage(), err)
	}
	if kind != failure.ErrUnavailable {
		return e
	}
	if errors.Is(err, protocol.ErrUnavailable) {
		text := fmt.Sprintf("%s, in stage %q", call.lacks(), call.opener.FailedIn())
		e.Err = failure.Reworded(text, errors.Join(err, call.opener.Obstacle()))
	}
	for _, m := range call.members {
		if call.replied[m.Incarnation] {
			continue
		}
		e.Missing = append(e.Missing, string(m.Node))
		if inc := call.nodes[m.Node].Node.Incarnation(); inc != 0 && inc != m.Incarnation && call.replied[inc] {
			e.Replaced = append(e.Replaced, string(m.Node))
		}
	}
	return e
}

func (call *openCall) reached(step Step) {
	if call.live != nil {
		call.live.Reached(step, call.epoch, call.target)
	}
}

func (call *openCall) release() {
	call.mu.Lock()
	call.released = true
	call.mu.Unlock()
	call.endpoint.Unregister()
	call.cancel()
}

// Flush does nothing, because an open never defers its messages.
func (call *openCall) Flush(protocol.Time, *transport.Outbox) {}

// OnLookup does nothing, because the next retransmission uses the new address.
func (call *openCall) OnLookup(transport.Lookup) {}

func (call *openCall) advanceAndSend() {
	var out transport.Outbox
	call.Advance(call.client.Now(), &out)
	call.client.Transport.Send(&out)
}

func (call *openCall) Closed() { call.cancel() }

func (call *openCall) OnAck(now protocol.Time, h wire.Header, a *protocol.Ack) {
	if a.Kind == protocol.AckWatermark {
		return // it answers a heartbeat of the writer that is being reopened
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	if a.Epoch == call.epoch && a.Status == protocol.StatusWrongIncarnation {
		for _, m := range call.members {
			if m.Incarnation == a.Incarnation { // another node answers at its address
				call.nodes[m.Node].Relocate()
			}
		}
		call.client.Counters.Refusal(a.Status)
	} else if a.Epoch == call.epoch { // acks for other epochs belong to a writer in this process
		call.noteReply(h)
		call.client.Counters.Refusal(a.Status)
	}
	call.opener.Handle(now, a)
}

func (call *openCall) OnReply(now protocol.Time, h wire.Header, m protocol.Reply, whole bool) {
	call.mu.Lock()
	defer call.mu.Unlock()
	call.noteReply(h)
	call.client.Counters.Refusal(m.Outcome())
	r, ok := m.(*protocol.OpenReply)
	if ok = ok && r.Log == call.id && r.Epoch == call.epoch; ok {
		call.abstained.note(now, r)
	}
	if ok && !whole && r.Status == protocol.StatusOK && r.Through < protocol.MaxLSN {
		// The reply was truncated to fit a datagram. The opener accepts only one reply per node, so
		// discard this one and request the full reply over HTTP.
		for _, member := range call.members {
			if member.Incarnation == r.Incarnation {
				call.openByHTTP(member.Node)
			}
		}
		return
	}
	call.opener.Handle(now, m)
}

// noteReply records that a node has replied, and the port of the log's shard on that node.
func (call *openCall) noteReply(h wire.Header) {
	call.replied[h.Incarnation] = true
	for _, m := range call.members {
		if m.Incarnation == h.Incarnation {
			call.nodes[m.Node].OnReply(h)
		}
	}
}

func (call *openCall) Tick(now protocol.Time, out *transport.Outbox) {
	deadline, _ := call.deadline()
	call.mu.Lock()
	call.opener.Postpone(protocol.Time(deadline.Sub(call.client.Transport.Began())))
	call.opener.Tick(now)
	call.mu.Unlock()
	call.reportWaiting()
	call.Advance(now, out)
}

// Advance queues the opener's messages, sets its timer, and wakes drive if necessary.
func (call *openCall) Advance(now protocol.Time, out *transport.Outbox) {
	call.mu.Lock()
	if call.released {
		call.mu.Unlock()
		return
	}
	stage := call.opener.Stage()
	call.clock.enter(stage)
	if call.opener.Advanced() {
		call.moved()
	}
	call.sends = call.opener.Sends(call.sends[:0])
	if i := call.opener.PendingInstall(); i != nil {
		call.install = i
	}
	if after, ok := call.opener.PendingListing(); ok {
		call.listAfter = &after
	}
	if r := call.opener.PendingRead(); r != nil {
		call.read = r
	}
	call.check = call.opener.NeedsRecordCheck() || call.check
	over := call.opener.Result() != nil || call.opener.Err() != nil || call.abstained.tooMany(now)
	wake := call.install != nil || call.listAfter != nil || call.read != nil || call.check || over
	next := call.opener.NextTick()
	for sends := call.sends; len(sends) > 0; {
		n := 1
		if len(sends) > 1 && readsTail(sends[1].Msg) && sends[1].To == sends[0].To {
			n = 2
		}
		if len(sends[0].Also) > 0 {
			call.forward(now, out, sends[0])
		} else {
			call.send(out, sends[:n])
		}
		sends = sends[n:]
	}
	clear(call.sends)
	call.client.CountFallbacks(call.opener.TakeFallbacks())
	if !over {
		call.endpoint.Arm(next)
	}
	call.mu.Unlock()
	if stage == protocol.StageFetch || stage == protocol.StageRepair {
		call.reached(Fenced)
	}
	if wake {
		select {
		case call.notify <- struct{}{}:
		default:
		}
	}
}

// readsTail reports whether m is the tail fetch that accompanies an Open.
func readsTail(m protocol.Request) bool {
	f, ok := m.(*protocol.Fetch)
	return ok && f.From == 0
}

// send sends one message, or an Open together with its tail fetch. The pair shares a packet, so the
// node needs only one forced commit.
//
// The first attempt uses UDP if the message fits, and HTTP otherwise. Retries use both, so the open
// succeeds even if UDP is blocked or the reply is too large for a datagram.
func (call *openCall) send(out *transport.Outbox, sends []protocol.OpenSend) {
	p := call.nodes[sends[0].To]
	if p == nil {
		return
	}
	key, kind := openKey{sends[0].To, transport.KeyOf(sends[0].Msg)}, sends[0].Msg.MessageKind()
	try := 0
	if kind == protocol.KindAppend { // too numerous to track in call.tries
		if sends[0].Again {
			try = 1
		}
	} else {
		try = call.tries[key]
		call.tries[key]++
	}
	if try > 1 {
		p.Relocate()
	}
	var tailRead protocol.Request
	if len(sends) > 1 {
		tailRead = sends[1].Msg
	}
	sent := kind != protocol.KindFetch && p.SendDatagram(out, sends[0].Msg, tailRead)
	if !sent || try > 0 {
		for _, s := range sends {
			if err := p.Post(s.Msg); err != nil {
				call.client.Log.Error("btrlog: cannot encode a message of an open", "log", call.name,
					"node", string(s.To), "error", err)
			}
		}
	}
}

// openByHTTP sends Open over HTTP, where the reply is not limited to one datagram.
func (call *openCall) openByHTTP(id protocol.NodeID) {
	m := &protocol.Open{Log: call.id, Epoch: call.epoch, Nonce: call.nonce, Req: uint64(call.epoch), Name: call.name}
	if err := call.nodes[id].Post(m); err != nil {
		call.client.Log.Error("btrlog: cannot encode a message of an open", "log", call.name,
			"node", string(id), "error", err)
	}
}

// Never is a time that no clock reaches.
const Never = protocol.Time(math.MaxInt64)

// forward sends an opener's message through a forwarder, and directly to the recipients that the
// forwarder cannot reach. Callers hold mu.
func (call *openCall) forward(now protocol.Time, out *transport.Outbox, s protocol.OpenSend) {
	var reached protocol.Members
	peers := make([]*transport.Peer, len(s.Also))
	for i, member := range s.Also {
		peers[i] = call.nodes[member.Node]
	}
	if key := (openKey{s.To, transport.KeyOf(s.Msg)}); call.tries[key] == 0 { // retries go directly
		if m, err := call.client.Transport.Encode(out, s.Msg); err == nil { // send reports the error
			reached = call.nodes[s.To].Forward(now, out, m, peers, 1<<len(peers)-1)
		}
		if reached != 0 && s.Msg.MessageKind() != protocol.KindAppend {
			call.tries[key]++
		}
	}
	if reached == 0 {
		call.send(out, []protocol.OpenSend{s})
	}
	for i, member := range s.Also {
		if !reached.Has(i) {
			call.send(out, []protocol.OpenSend{{To: member.Node, Msg: protocol.Readdressed(s.Msg, member.Incarnation)}})
		}
	}
}
