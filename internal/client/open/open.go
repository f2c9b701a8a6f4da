package btrlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// WriterOptions configures [Client.OpenWriter]. The zero value opens the log on its current nodes.
type WriterOptions struct {
	// Nodes, if not empty, moves the log to the named nodes (P11). The open first sends all
	// committed but unarchived records to these nodes. Each node joins with the data directory that
	// it has now. To keep using a node after its disk was replaced, set Nodes to the names of the
	// log's current nodes.
	Nodes []string
	// Replace maps the names of nodes to the names of their replacements. To adopt a node's new
	// data directory, map the node's name to itself. Set at most one of Nodes and Replace.
	Replace map[string]string
	// WriteQuorum is the write quorum for the new set of nodes. Zero means the current quorum if
	// the number of nodes stays the same, and a majority if that number changes.
	WriteQuorum int
	// Qw applies if WriteQuorum is zero.
	//
	// Deprecated: Use WriteQuorum.
	Qw int
	// WindowBytes limits the total size of uncommitted records. Zero means 16 MiB.
	WindowBytes int
	// RetainRecords and RetainBytes limit the writer's cache of committed records. The cache serves
	// local reads and lets slow nodes catch up. The defaults are LogOptions.Window and 8 MiB. After
	// 30 seconds without an append, the cache shrinks to at most 16 records and 16 KiB. If a node
	// has not caught up, the writer waits ten minutes instead of 30 seconds.
	RetainRecords, RetainBytes int
	// AcceptLoss, if not nil, lets the open continue without records that are permanently lost.
	// Read the documentation of the AcceptLoss type before you set this field.
	AcceptLoss *AcceptLoss
	// IfSilentFor, if not zero, makes the open fail with ErrWriterActive unless the current writer
	// has been silent for this long; see Reader.WriterSilence. Another open in progress counts as
	// activity, so only one of several racing standbys wins. Choose a time that covers at least
	// five heartbeat intervals and is longer than an open takes. A value that is too short causes
	// needless takeovers, but never the loss of a committed record.
	IfSilentFor time.Duration
	// NoAppends opens the log only to fence, move or recover it. Appends then fail with ErrInvalid.
	// An open with NoAppends does not need the keys of an encrypted log.
	NoAppends bool

	automatic   bool       // no user has named the nodes, so they may be below the log's profile
	rescues     bool       // the nodes come from Client.rescue
	maintenance bool       // see Client.MoveLog
	onlyPlaces  bool       // the open records the nodes of a new log, and no writer follows from it
	from        meta.Owner // if not zero, the open requires this owner
	acquired    meta.Owner // set by takeover once it has its epoch

	vanished protocol.LostRanges // to be recorded as lost; see Client.giveUpLastRecords
}

// OpenWriter opens a log for writing. It fences the previous writer, recovers all committed
// records, and returns when a quorum has activated the new epoch. The caller must close the Writer.
//
// An open normally makes two conditional writes to the object store and reads no archived data. If
// ctx has no deadline, OpenWriter waits at most [Config.Timeout]. The errors are:
//
//   - [ErrNotFound]: the log does not exist.
//   - [ErrFenced]: a newer open has taken over the log.
//   - [ErrWriterActive]: [WriterOptions.IfSilentFor] was not met. Nothing was changed.
//   - [ErrKey]: [Config.Keys] does not match the log. Nothing was changed.
//   - [ErrUnavailable]: the object store or the nodes in Error.Missing did not reply. No data is
//     lost, but the previous writer may already be fenced.
//   - [ErrDataLoss]: the log has positions, and its last record is unreadable. Opening such a log
//     requires reading that record, from the archive if necessary. With [AcceptLoss], the open can
//     skip the unreadable record.
//   - [ErrInvalid] or [ErrClosed].
//
// It is safe to repeat a failed call. If the call used [AcceptLoss], get the new epoch from
// [Client.Info] before you repeat it.
func (c *Client) OpenWriter(ctx context.Context, name string, o WriterOptions) (*Writer, error) {
	const op = "open writer"
	if c.closed() {
		return nil, closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	if err := checkWriterOptions(op, name, &o); err != nil {
		return nil, err
	}
	began := time.Now()
	res, err := c.takeoverAsUser(ctx, op, name, o)
	if err != nil {
		return nil, c.finish(op, name, err)
	}
	if c.warnLoss(name, res.result); o.AcceptLoss != nil {
		if res, err = c.giveUpLastRecords(ctx, op, res, o, began); err != nil {
			return nil, c.finish(op, name, err)
		}
	}
	w, err := c.newWriter(ctx, name, res, &o)
	if err != nil {
		return nil, c.finish(op, name, err)
	}
	c.replacing.end(w.id, o.Replace)
	return w, nil
}

func checkWriterOptions(op, name string, o *WriterOptions) error {
	o.takeDeprecated()
	if len(o.Nodes) > 0 && len(o.Replace) > 0 {
		return invalid(op, name, "set Nodes or Replace, not both")
	}
	if o.IfSilentFor < 0 {
		return invalid(op, name, "IfSilentFor is %v; it must not be negative", o.IfSilentFor)
	}
	if o.WindowBytes < 0 || o.RetainRecords < 0 || o.RetainBytes < 0 || o.RetainRecords > protocol.MaxWindow ||
		o.WriteQuorum < 0 {
		return invalid(op, name,
			"negative or too large: window bytes %d, retain %d records (at most %d) and %d bytes, write quorum %d",
			o.WindowBytes, o.RetainRecords, protocol.MaxWindow, o.RetainBytes, o.WriteQuorum)
	}
	return nil
}

// takeoverResult is the outcome of a successful takeover.
type takeoverResult struct {
	metadata meta.LogRecord
	result   *protocol.OpenResult
	limit    int // smallest datagram limit of the nodes
	times    OpenTimes
	// firstEpoch is not zero if the open has recorded a loss in an earlier epoch of its own.
	firstEpoch protocol.Epoch
}

// takeoverOnce is takeover with a single epoch. If mayRetry is set, it can return errAbstained.
func (c *Client) takeoverOnce(
	ctx context.Context, op, name string, o *WriterOptions, live *Writer, mayRetry bool,
) (_ *takeoverResult, err error) {
	if live == nil && !o.maintenance && c.isNode() {
		// The nodes would refuse the open, but only after its new epoch had displaced the writer.
		return nil, &Error{Kind: ErrDenied, Err: errors.New("a node's certificate may not open a log for writing; " +
			"use a client's credentials, from 'btrlog cert issue' or 'btrlog token issue'")}
	}
	raise := meta.Raise{Nonce: o.noncePrefix() + c.catalog.Nonce(), Opener: c.config.Opener, From: o.from,
		Maintenance: o.maintenance}
	if live == nil && !o.NoAppends {
		raise.Admit = c.checkKeys // a client that cannot append must not fence one that can
	}
	if raise.Known, err = c.checkTakeover(ctx, name, o, raise.Admit); err != nil {
		return nil, err
	}
	if o.AcceptLoss != nil || o.IfSilentFor > 0 {
		raise.From = raise.Known.Record.Owner() // the checks hold only for this owner
	}
	if live != nil {
		raise = live.raise(raise)
	}
	began := time.Now()
	defer func() { c.countOpen(began, err) }()
	c.transport.ExpectWait()
	raised, err := c.raise(ctx, name, raise, o)
	if o.IfSilentFor > 0 {
		err = lostRace(name, err)
	}
	if err != nil {
		return nil, err
	}
	rec := &raised.Record
	if o.acquired = rec.Owner(); live != nil {
		if err := live.tokenTaken(o.acquired); err != nil {
			return nil, err
		}
	}
	known, err := withLost(rec, o.vanished)
	if err != nil {
		return nil, err
	}
	if len(o.Nodes) == 0 && len(o.Replace) == 0 && o.AcceptLoss == nil {
		o = cmp.Or(c.rescue(ctx, rec), o)
	}
	recorded, target, qw, err := c.target(ctx, rec, o)
	if err != nil {
		return nil, err
	}
	c.replacing.begin(rec.ID, o.Replace)
	loss, err := o.loss(ctx, name, c.ListingLag(), recorded, target)
	if err != nil {
		return nil, err
	}
	committed := protocol.LSN(0)
	if live != nil {
		committed = protocol.LSN(live.Committed())
	}
	call, err := c.newOpenCall(ctx, op, known, recorded, target, qw, loss, committed, o.allTargetsWithin())
	if err != nil {
		return nil, err
	}
	if call.consent = o.AcceptLoss; mayRetry {
		call.abstained = abstentions{target: target, spare: len(target) - qw}
	}
	call.clock.since = time.Now()
	call.clock.times.Token = call.clock.since.Sub(began)
	call.endpoint.Register()
	defer call.release()
	installed, err := c.drive(ctx, call, &raised, qw)
	if err == errAbstained {
		return nil, err
	}
	if err != nil {
		return nil, call.explain(ctx, c.fencedElsewhere(ctx, rec, err))
	}
	c.warnLongHistory(&installed)
	if o.rescues {
		c.log.Warn("btrlog: too few of the log's nodes reply, so it goes on below its profile", "log", name,
			"profile", installed.Goal().Survive.String(), "nodes", o.Nodes)
		c.transport.Go(func() { c.callHealer(c.ctx, name) })
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	for _, n := range call.opener.Disputed() {
		c.log.Warn("btrlog: a node reported records as committed that a read quorum does not have; it or another "+
			"node is faulty, or a writer sent a false watermark", "log", name, "node", string(n))
	}
	call.clock.enter(call.opener.Stage()) // the receiver of the last reply may not have done this yet
	return &takeoverResult{
		metadata: installed,
		result:   call.opener.Result(),
		limit:    call.limit,
		times:    call.clock.times,
	}, nil
}

// checkTakeover checks the options before an epoch is acquired, so that a typo cannot cause the
// current writer to be fenced. It returns the metadata that it used, or nil if nothing needed a
// check.
func (c *Client) checkTakeover(
	ctx context.Context, name string, o *WriterOptions, admit func(*meta.LogRecord) error,
) (*meta.Log, error) {
	if len(o.Nodes) == 0 && len(o.Replace) == 0 && o.AcceptLoss == nil && o.IfSilentFor == 0 {
		return nil, nil
	}
	log, err := c.catalog.Load(ctx, name)
	if err == nil && admit != nil {
		err = admit(&log.Record) // a standby should not learn of a wrong key only when it is needed
	}
	if err != nil {
		return nil, err
	}
	recorded, target, qw, err := c.target(ctx, &log.Record, o)
	if err == nil && len(o.Nodes)+len(o.Replace) > 0 && o.AcceptLoss == nil && !o.automatic {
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
	ctx context.Context, rec *meta.LogRecord, o *WriterOptions,
) (recorded, target protocol.Ensemble, qw int, err error) {
	qw = rec.Options.Qw
	usual := 0 // the write quorum that goes with the target, if it is known
	if rec.Ensemble != "" {
		if recorded, err = c.catalog.LoadEnsemble(ctx, rec.Ensemble); err != nil {
			return nil, nil, 0, err
		}
	}
	switch {
	case len(o.Nodes) > 0:
		target, err = c.ensembleOf(ctx, o.Nodes)
	case len(o.Replace) > 0:
		target, err = c.replaceNodes(ctx, rec.Name, recorded, c.replacing.rest(rec.ID, recorded, o.Replace))
	case recorded != nil:
		return recorded, recorded, qw, nil
	default:
		nodes, err := c.candidates(ctx)
		if err != nil {
			return nil, nil, 0, err
		}
		l, err := placement.ChooseFirst(rec.ID, rec.Goal(), nodes)
		if err != nil {
			return nil, nil, 0, &Error{Kind: ErrUnavailable, Log: rec.Name, Retryable: true, Err: err}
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
		return nil, nil, 0, invalid("", rec.Name, "write quorum %d of %d nodes", qw, len(target))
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
			return nil, invalid("", log, "node %q is not one of the log's; %s are", old, strings.Join(names, " "))
		}
		if _, moves := swap[new]; new != old && !moves && slices.ContainsFunc(recorded, func(m protocol.Member) bool {
			return string(m.Node) == new
		}) {
			return nil, invalid("", log, "node %q holds the log already; a log has each node once", new)
		}
		e, err := c.ensembleOf(ctx, []string{new})
		if err != nil {
			return nil, err
		}
		out[i] = e[0]
	}
	return sorted(out)
}

// tailBytes is how much of its tail a node should include in its reply to Open. The node sends at
// most one datagram. The opener fetches the rest from one node over HTTP.
const tailBytes = 16 << 10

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
	limit    int
	nodes    map[protocol.NodeID]*transport.Peer
	notify   chan struct{} // wakes drive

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
	consent   *AcceptLoss // may be nil
	reported  string      // the last argument of consent.Waiting
	unread    error       // why the last read of the archive gave no answer
	released  bool        // the call has ended and must send nothing more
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
	call.endpoint = c.transport.NewEndpoint(rec.ID, call)
	call.members = slices.Clone(recorded)
	for _, m := range target {
		if recorded.Index(m.Incarnation) < 0 {
			call.members = append(call.members, m)
		}
	}
	inner, cancel := context.WithCancel(ctx)
	call.cancel = cancel
	call.limit = wire.MaxDatagramBytes
	for _, p := range call.endpoint.Connect(ctx, inner, call.members) {
		call.nodes[p.Node.ID] = p
		call.limit = min(call.limit, p.Node.DatagramLimit())
	}
	zone := c.forwardingZone()
	call.limit -= target.ForwardedPeers(zone) * c.transport.PeerBytes()
	deadline, _ := ctx.Deadline() // callContext has set one
	settings := rec.Settings()
	if g := rec.Adopts(len(target), qw); g != (placement.Goal{}) {
		settings.Survive = g.Survive
	}
	o, err := protocol.NewOpener(protocol.OpenerConfig{
		Log: rec.ID, Epoch: rec.Epoch, Nonce: rec.Owner().Short(),
		Recorded: recorded, Qw: recordedQw(rec, recorded, qw), History: rec.History, Trimmed: rec.TrimBefore - 1,
		Lost: rec.LostRanges(), Loss: loss, Target: target, TargetQw: qw, Settings: settings,
		BlockBytes: wire.BlockLimit(call.limit), TailBytes: tailBytes, Zone: zone,
		Patience: protocol.DefaultPatience, Committed: committed, AllTargetsWithin: allWithin,
		Deadline: protocol.Time(deadline.Sub(c.transport.Began())), HistoryLimit: c.history.shorten,
	})
	if err != nil {
		cancel()
		return nil, invalid(op, rec.Name, "%v", err)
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
	call.opener.Start(c.now())
	call.mu.Unlock()
	call.advanceAndSend()
	for {
		call.mu.Lock()
		install, result, err := call.install, call.opener.Result(), call.opener.Err()
		listAfter, read, check := call.listAfter, call.read, call.check
		if err == nil && result == nil && install == nil && call.abstained.tooMany() {
			err = errAbstained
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
			c.transport.ExpectWait()
			log, err := c.install(ctx, call.name, raised, install, qw)
			if err == nil {
				rec = log.Record
			}
			call.mu.Lock()
			call.opener.Installed(c.now(), err)
			call.mu.Unlock()
			call.advanceAndSend()
			continue
		case listAfter != nil || read != nil || check:
			continue
		}
		if c.transport.PollUntil(func() bool { return len(call.notify) > 0 }) {
			<-call.notify
			continue
		}
		select {
		case <-call.notify:
			c.transport.EndWait()
		case <-ctx.Done():
			c.transport.EndWait()
			// The opener has the same deadline. Wait for the opener to time out, because its error
			// has more detail.
			var out transport.Outbox
			call.Tick(never, &out)
			c.transport.Send(&out)
			call.mu.Lock()
			err := call.opener.Err()
			call.mu.Unlock()
			if c.closed() || errors.Is(ctx.Err(), context.Canceled) || err == nil {
				return rec, context.Cause(ctx)
			}
			return rec, err
		}
	}
}

func (c *Client) install(
	ctx context.Context, name string, raised *meta.Log, in *protocol.Install, qw int,
) (meta.Log, error) {
	id, _, err := c.catalog.PutEnsemble(ctx, in.Ensemble)
	if err != nil {
		return meta.Log{}, err
	}
	i := meta.Install{Owner: raised.Record.Owner(), Ensemble: id, Start: in.Start, Floor: in.History.Floor(),
		Lost: in.Lost, Adopts: raised.Record.Adopts(len(in.Ensemble), qw), Known: raised}
	if o := raised.Record.Options; o.N != len(in.Ensemble) || o.Qw != qw {
		i.N, i.Qw, i.Zones = len(in.Ensemble), qw, min(o.Zones, len(in.Ensemble))
	}
	return c.catalog.Install(ctx, name, i)
}

// checkRecord reads the log's metadata after a node has said that the open is fenced or the log
// deleted. If the read fails, the open continues without that node.
func (call *openCall) checkRecord(ctx context.Context) {
	if rec, err := call.client.catalog.OnRecord(ctx, protocol.Lookup{Log: call.id, Name: call.name}); err == nil {
		call.mu.Lock()
		call.opener.RecordSeen(rec.Epoch, rec.State == protocol.RecordDeleted)
		call.mu.Unlock()
	}
}

// explain converts an opener's error to an *Error that names the missing nodes.
func (call *openCall) explain(ctx context.Context, err error) error {
	kind, unknown, retryable := kindOf(err)
	e := &Error{Kind: kind, Op: call.op, Log: call.name, Unknown: unknown, Retryable: retryable, Err: err}
	call.mu.Lock()
	defer call.mu.Unlock()
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		e.Err = fmt.Errorf("cancelled in stage %q: %w", call.opener.Stage(), err)
	}
	if kind != ErrUnavailable {
		return e
	}
	if errors.Is(err, protocol.ErrUnavailable) {
		e.Err = &rewordedError{fmt.Sprintf("%s, in stage %q", call.lacks(), call.opener.FailedIn()), err}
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
	call.Advance(call.client.now(), &out)
	call.client.transport.Send(&out)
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
		call.client.counters.refusal(a.Status)
	} else if a.Epoch == call.epoch { // acks for other epochs belong to a writer in this process
		call.noteReply(h)
		call.client.counters.refusal(a.Status)
	}
	call.opener.Handle(now, a)
}

func (call *openCall) OnReply(now protocol.Time, h wire.Header, m protocol.Reply, whole bool) {
	call.mu.Lock()
	defer call.mu.Unlock()
	call.noteReply(h)
	call.client.counters.refusal(m.Outcome())
	r, ok := m.(*protocol.OpenReply)
	if ok = ok && r.Log == call.id && r.Epoch == call.epoch; ok {
		call.abstained.note(r)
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
	call.mu.Lock()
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
	call.clock.enter(call.opener.Stage())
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
	over := call.opener.Result() != nil || call.opener.Err() != nil || call.abstained.tooMany()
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
	call.client.countFallbacks(call.opener.TakeFallbacks())
	if !over {
		call.endpoint.Arm(next)
	}
	call.mu.Unlock()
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
				call.client.log.Error("btrlog: cannot encode a message of an open", "log", call.name,
					"node", string(s.To), "error", err)
			}
		}
	}
}

// openByHTTP sends Open over HTTP, where the reply is not limited to one datagram.
func (call *openCall) openByHTTP(id protocol.NodeID) {
	m := &protocol.Open{Log: call.id, Epoch: call.epoch, Nonce: call.nonce, Req: uint64(call.epoch), Name: call.name}
	if err := call.nodes[id].Post(m); err != nil {
		call.client.log.Error("btrlog: cannot encode a message of an open", "log", call.name,
			"node", string(id), "error", err)
	}
}
