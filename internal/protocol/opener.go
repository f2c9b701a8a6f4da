package protocol

import (
	"errors"
	"fmt"
	"sort"
)

// ErrUnavailable means that an open did not get enough replies to reach a decision or to complete.
// The opener fails rather than guess.
var ErrUnavailable = errors.New("not enough log nodes")

// OpenerConfig configures an Opener. The caller must already have acquired the token, so that the
// log's metadata shows Epoch and Nonce (P1).
type OpenerConfig struct {
	Log      LogID
	Epoch    Epoch
	Nonce    Nonce    // identifies this open in the log's metadata
	Recorded Ensemble // the ensemble in the metadata; only these incarnations vote (P2, P4)
	Qw       int      // write quorum of the recorded ensemble
	History  History  // from the metadata
	Trimmed  LSN      // everything at or below is trimmed
	Target   Ensemble // the ensemble to install; equal to Recorded when membership does not change (P11)
	TargetQw int
	Settings Settings
	// BlockBytes bounds the block of one repair message. A larger record or batch is sent in a
	// message of its own.
	BlockBytes int
	// JoinedBytes bounds the block instead, if that has a record or batch above BlockBytes. Such a
	// message needs a request of its own anyway, so its neighbours join it.
	JoinedBytes int
	// FetchBytes bounds one recovery read; 0 means 1 MiB.
	FetchBytes int
	// CopyBytes bounds the memory for records that are being copied to new nodes; 0 means 2 MiB.
	// The bound can be exceeded by the size of one read.
	CopyBytes int
	// AllTargetsWithin is how long the open waits, after Qw targets have every record, until the
	// other targets have acknowledged them too. It affects only timing. With 0, the open sends each
	// record once to those other targets that have promised in time.
	AllTargetsWithin Time
	// TailBytes bounds the size of the tail records that each recorded node sends along with its
	// OpenReply. A value of 0 disables this prefetch.
	TailBytes int
	// HistoryLimit is how many entries the history may have before it is shortened; 0 means
	// DefaultHistoryLimit.
	HistoryLimit int
	// Lost lists the ranges that the metadata already records as lost. The open does not wait for
	// them.
	Lost LostRanges
	// Loss, if not nil, is the owner's consent to give up records that cannot be recovered.
	Loss *AcceptLoss
	// Patience limits two waits. First, if a claim comes from only one node, the open waits this
	// long for replies from nodes beyond the read quorum. Second, once the open has wasted this
	// much time on reads from one source of records, it prefers another source. If Patience is 0,
	// the open does not wait for nodes beyond the read quorum, believes an archived-through even if
	// only one node reports it, and never gives up on a source. After a node has cut off its last
	// write, the open waits twice as long (D7).
	Patience Time
	// Committed is the writer's watermark if a live writer is reopening its own log, and 0
	// otherwise. The open does not accept a tail that ends below Committed.
	Committed LSN
	// Deadline is the time at which the open fails if it has not completed. The error describes
	// what the open was waiting for.
	Deadline Time
	// Zone is the client's zone. If it is empty, no message is forwarded.
	Zone  string
	Rules Rules
}

// OpenResult describes a completed open.
type OpenResult struct {
	Config WriterConfig
	// Copied counts the LSNs rewritten below R, and Repaired counts those from R upward.
	Copied, Repaired int
	// Lost lists the ranges that this open gave up.
	Lost LostRanges
}

// Install asks the driver to update the log's metadata by compare-and-swap (P7). The update sets
// the ensemble and the history and adds the lost ranges. It must succeed only if the metadata still
// shows this open's epoch and nonce. The driver reports the outcome with Opener.Installed.
type Install struct {
	Ensemble Ensemble
	Start    LSN
	History  History    // with the new entry
	Lost     LostRanges // ranges that this open gave up; recorded in the same write
}

// OpenSend is a message from an Opener to one node.
type OpenSend struct {
	To    NodeID
	Msg   Request
	Again bool // this is a retransmitted Append
	// Also lists the members to which the node To passes the message. The driver may instead send
	// to them directly; see Readdressed.
	Also Ensemble
}

// Stage is the current phase of an open. It is used in errors and timings.
type Stage uint8

const (
	StageFence Stage = iota
	StageFetch
	StageRepair
	StageInstall
	StageActivate
	StageDone
	StageFailed
)

func (s Stage) String() string {
	return [...]string{"fence", "fetch", "repair", "record", "activate", "done", "failed"}[s]
}

// contact is one incarnation that takes part in an open.
type contact struct {
	member        Member
	recorded      bool       // in the recorded ensemble, so its promise and its "absent" count
	target        bool       // in the ensemble to install
	reply         *OpenReply // its reply to our Open
	active        bool       // it acknowledged Activate
	repaired      int        // number of repair units that it has stored
	completeBelow LSN        // below this LSN, it stores every record that must be copied
	copied        []Range    // acknowledged copies above completeBelow, ascending
	highestCopy   LSN        // of those that it has ever acknowledged
	pace          pace
	refused       Status
	tailReq       uint64   // request number of the tail prefetch sent with Open; 0 if none
	tailPending   bool     // the reply to the prefetch is outstanding
	tail          []Record // the prefetched records, ascending; the opener owns the payloads
	standing
}

// Opener takes over a log (paper 4.2; P2–P8). The driver calls Start, Handle, Installed and Tick.
// After each call, the driver sends the messages from Sends and checks PendingInstall,
// PendingListing, NeedsRecordCheck, Result and Err.
//
// The stages must run in this order:
//
//  1. Fence: obtain Qr promises before deciding any LSN. Otherwise an append could commit after the
//     recovery read and then be cut off (R1).
//  2. Fetch: read the tail [R, T].
//  3. Repair: write the tail to Qw nodes under the new epoch. If the epoch were installed before
//     the repair, all copies of a record could become void.
//  4. Install: record the epoch by compare-and-swap, before any node activates it (H1).
//  5. Activate: activate the epoch on Qw nodes, before the first append.
type Opener struct {
	cfg      OpenerConfig
	stage    Stage
	failedIn Stage // the stage before StageFailed
	contacts []contact
	nodes    []NodeID // the distinct nodes to send Open to
	outbox   []OpenSend
	router   *router // nil if no message can be forwarded
	err      error
	install  *Install
	history  History // with our entry, once R is known

	b, r, t      LSN // B, R and T; see the package comment
	archived     LSN
	choices      []choice   // the copies to fetch, ascending
	fetching     *fetchCall // the recovery read in flight, if any
	fetched      []Record   // the part of [R, T] fetched so far; the opener owns the payloads
	repairs      []unit     // [R, T] under our epoch
	segStart     LSN
	segOff       uint64
	copying      // (archived-through, B] to new nodes
	repaired     int
	req          uint64
	rto          Time
	resendAt     Time
	fetchTimeout Time // timeout for one recovery read
	result       *OpenResult
	missing      error // what the open is waiting for, for error messages
	now          Time
	loss         lossState
	copyMissing  bool // some committed LSN is neither stored nor archived according to the replies
	patientUntil Time // see awaitsNodes
	cutWaitUntil Time // see awaitsWitnesses
	checkRecord  bool // the driver must read the log's metadata and call RecordSeen
}

// NewOpener prepares an open.
func NewOpener(cfg OpenerConfig) (*Opener, error) {
	if cfg.Log == 0 || cfg.Epoch == 0 || len(cfg.Recorded) == 0 || len(cfg.Target) == 0 || cfg.Qw < 1 ||
		cfg.Qw > len(cfg.Recorded) ||
		cfg.TargetQw < 1 || cfg.TargetQw > len(cfg.Target) || len(cfg.Recorded) > MaxEnsemble ||
		len(cfg.Target) > MaxEnsemble {
		return nil, fmt.Errorf("open of log %s at epoch %d: %d recorded nodes, quorum %d; %d target nodes, quorum %d",
			cfg.Log, cfg.Epoch, len(cfg.Recorded), cfg.Qw, len(cfg.Target), cfg.TargetQw)
	}
	if err := errors.Join(cfg.History.Validate(), cfg.Lost.Validate()); err != nil {
		return nil, fmt.Errorf("open of log %s: %w", cfg.Log, err)
	}
	if cfg.Loss != nil {
		for _, gone := range cfg.Loss.Gone {
			if cfg.Target.Index(gone) >= 0 {
				return nil, fmt.Errorf("open of log %s: incarnation %v is declared gone but is in the target ensemble",
					cfg.Log, gone)
			}
		}
	}
	if cfg.FetchBytes == 0 {
		cfg.FetchBytes = 1 << 20
	}
	if cfg.HistoryLimit == 0 {
		cfg.HistoryLimit = DefaultHistoryLimit
	}
	if cfg.CopyBytes == 0 {
		cfg.CopyBytes = 2 << 20
	}
	if cfg.BlockBytes == 0 {
		cfg.BlockBytes = 1200
	}
	cfg.Settings.Qw = uint8(cfg.TargetQw)
	cfg.Settings.Peers = cfg.Settings.Peers[:0:0]
	for _, m := range cfg.Target {
		cfg.Settings.Peers = append(cfg.Settings.Peers, m.Incarnation)
	}
	o := &Opener{cfg: cfg, rto: initialRTO, fetchTimeout: initialRTO, loss: lossState{lost: cfg.Lost}}
	for _, m := range cfg.Recorded {
		o.contacts = append(o.contacts,
			contact{member: m, recorded: true, target: cfg.Target.Index(m.Incarnation) >= 0})
	}
	for _, m := range cfg.Target {
		if cfg.Recorded.Index(m.Incarnation) < 0 {
			o.contacts = append(o.contacts, contact{member: m, target: true})
		}
	}
	o.router = newRouter(cfg.Log, cfg.Zone, cfg.Target) // only targets get forwardable messages
	seen := map[NodeID]bool{}
	for _, c := range o.contacts {
		if !seen[c.member.Node] {
			seen[c.member.Node] = true
			o.nodes = append(o.nodes, c.member.Node)
		}
	}
	return o, nil
}

// Sends moves the queued messages to dst and returns the extended slice.
func (o *Opener) Sends(dst []OpenSend) []OpenSend {
	if o.router != nil {
		o.outbox = o.route(o.outbox)
	}
	dst = append(dst, o.outbox...)
	o.outbox = o.outbox[:0]
	return dst
}

// PendingInstall returns the compare-and-swap that the driver must perform now, or nil. It returns
// each request only once.
func (o *Opener) PendingInstall() *Install {
	i := o.install
	o.install = nil
	return i
}

// Result returns the completed open, or nil if the open is in progress or has failed.
func (o *Opener) Result() *OpenResult { return o.result }

// Err returns the reason why the open has failed, or nil. A failure is final.
func (o *Opener) Err() error { return o.err }

// Stage returns the current stage.
func (o *Opener) Stage() Stage { return o.stage }

// FailedIn returns the stage in which the open failed.
func (o *Opener) FailedIn() Stage { return o.failedIn }

// Start sends Open to every node of the recorded and target ensembles.
func (o *Opener) Start(now Time) {
	o.now, o.loss.begun, o.loss.progress = now, now, now
	o.resendAt = now + o.rto
	for _, n := range o.nodes {
		o.sendOpen(n)
	}
}

// sendOpen sends Open to a node. For a recorded node it adds a Fetch that prefetches the tail. Like
// any recovery read, this Fetch is refused unless the promise comes first. A driver that puts both
// messages into one packet saves a round trip.
func (o *Opener) sendOpen(n NodeID) {
	o.outbox = append(o.outbox, OpenSend{To: n, Msg: &Open{
		Log: o.cfg.Log, Epoch: o.cfg.Epoch, Nonce: o.cfg.Nonce, Req: uint64(o.cfg.Epoch), Name: o.cfg.Settings.Name,
	}})
	for i := range o.contacts {
		c := &o.contacts[i]
		if o.cfg.TailBytes == 0 || c.member.Node != n || !c.recorded || c.reply != nil {
			continue
		}
		if c.tailReq == 0 {
			o.req++
			c.tailReq = o.req
		}
		c.tailPending = true
		o.outbox = append(o.outbox, OpenSend{To: n, Msg: &Fetch{
			Log: o.cfg.Log, Epoch: o.cfg.Epoch, Req: c.tailReq, Incarnation: c.member.Incarnation,
			To: MaxLSN, MaxBytes: uint32(o.cfg.TailBytes),
		}})
	}
}

func (o *Opener) contact(inc Incarnation) *contact {
	for i := range o.contacts {
		if o.contacts[i].member.Incarnation == inc {
			return &o.contacts[i]
		}
	}
	return nil
}

func (o *Opener) fail(err error) {
	if o.err == nil && o.result == nil {
		o.err, o.failedIn, o.stage = err, o.stage, StageFailed
	}
}

func (o *Opener) finished() bool { return o.err != nil || o.result != nil }

// Tick resends the requests that have timed out. At the deadline it fails the open.
func (o *Opener) Tick(now Time) {
	if o.finished() {
		return
	}
	o.now = now
	if now >= o.cfg.Deadline {
		o.fail(fmt.Errorf("%w: open of log %s at epoch %d reached its deadline in stage %q: %s",
			ErrUnavailable, o.cfg.Log, o.cfg.Epoch, o.stage, o.lacks()))
		return
	}
	if o.stage == StageFetch || o.stage == StageRepair {
		o.retryUnits()
		o.retryFetch()
	}
	if now < o.resendAt {
		return
	}
	o.rto = min(maxRTO, o.rto+o.rto/2)
	o.resendAt = now + o.rto
	for i := range o.contacts {
		o.contacts[i].tailPending = false // assume that the prefetch was lost
	}
	for _, n := range o.nodes {
		// If some committed LSNs are neither stored nor archived according to the replies, ask
		// again even the nodes that have already replied. They may have listed the archive in the
		// meantime.
		if (!o.replied(n) || o.copyMissing) && o.stage != StageActivate {
			o.sendOpen(n)
		}
	}
	switch o.stage {
	case StageFence:
		o.loss.late = o.cfg.Loss != nil && now-o.loss.begun >= o.cfg.Loss.Wait
		o.decide()
	case StageFetch, StageRepair:
		o.advance()
	case StageActivate:
		o.sendActivates()
	}
	o.considerLoss()
}

// NextTick returns the deadline for the next call of Tick.
func (o *Opener) NextTick() Time {
	if o.finished() {
		return never
	}
	at := min(o.resendAt, o.cfg.Deadline)
	if o.stage == StageFetch || o.stage == StageRepair {
		at = min(at, o.fetchDue(), o.unitsDue())
	}
	return at
}

func (o *Opener) replied(n NodeID) bool {
	for _, c := range o.contacts {
		if c.member.Node == n && c.reply != nil {
			return true
		}
	}
	return false
}

func (o *Opener) qr() int {
	if Mutated(o.cfg.Rules.DecideEarly) {
		return max(1, len(o.cfg.Recorded)-o.cfg.Qw)
	}
	return len(o.cfg.Recorded) - o.cfg.Qw + 1
}

// voters counts the recorded incarnations that have replied with a promise.
func (o *Opener) voters() int {
	n := 0
	for i := range o.contacts {
		if o.isVoter(&o.contacts[i]) {
			n++
		}
	}
	return n
}

func (o *Opener) isVoter(c *contact) bool {
	return c.reply != nil && (c.recorded || Mutated(o.cfg.Rules.BlankNodesVote))
}

// Handle applies a reply. Late and misdirected replies are harmless.
func (o *Opener) Handle(now Time, m Reply) {
	if o.finished() {
		return
	}
	o.now = now
	m.toOpener(o)
}

func (o *Opener) onOpen(r *OpenReply) {
	if r.Log != o.cfg.Log || r.Epoch != o.cfg.Epoch {
		return
	}
	c := o.contact(r.Incarnation)
	if c == nil && Mutated(o.cfg.Rules.BlankNodesVote) && o.stage == StageFence && r.Status == StatusOK {
		o.contacts = append(o.contacts, contact{member: Member{Incarnation: r.Incarnation}, reply: r})
		o.decide()
		return
	}
	switch {
	case c == nil:
		return // an incarnation outside both ensembles neither votes nor fences (P4, X8)
	case r.Status != StatusOK:
		o.refusedBy(c, r.Status, r.Promised)
		return
	case !r.wellFormed():
		o.refusedBy(c, StatusBad, 0)
		return
	case c.reply != nil:
		// The node's first reply is already in use. Only a higher archived-through matters now.
		if o.copyMissing && r.ArchivedThrough > c.reply.ArchivedThrough {
			c.reply.ArchivedThrough = r.ArchivedThrough
			o.noteProgress()
			o.advance()
		}
		return
	}
	c.reply, c.refused = r, StatusOK
	o.noteProgress()
	switch o.stage {
	case StageFence:
		o.decide()
	case StageFetch, StageRepair:
		if c.recorded || len(r.Held) > 0 {
			o.undoLoss()
		}
		o.advance() // a late promise joins the repair
	}
}

// choice selects, by its label, the copy to recover for one LSN of [R, T].
type choice struct {
	lsn   LSN
	label Epoch
}

// decide computes B, R and T once at least Qr recorded nodes have replied (P5). R is B + 1. From R
// upward, an LSN belongs to the tail if any of these nodes has a non-void copy, and the highest
// label wins. The tail ends before the first LSN that has no copy and that Qr nodes report as
// absent. Such an LSN cannot be on a write quorum. If an LSN has no copy and fewer than Qr nodes
// report it as absent, decide waits for more replies. opener_claims.go has the checks against a
// node that lies.
func (o *Opener) decide() {
	if o.voters() < o.qr() || !o.doneWaiting() {
		return
	}
	for again := true; again; again = o.lowerDebts(o.t) {
		if !o.checkClaims() || !o.findTail() {
			return // wait for more nodes; never guess
		}
	}
	if o.t < o.cfg.Committed {
		o.missing = fmt.Errorf("the replies end at LSN %d, but this writer has committed LSN %d", o.t, o.cfg.Committed)
		return
	}
	if o.awaitsWitnesses(o.t + 1) {
		return
	}
	o.missing = nil
	if err := o.addToHistory(); err != nil {
		o.fail(fmt.Errorf("open of log %s: %w", o.cfg.Log, err))
		return
	}
	o.stage = StageFetch
	o.beginCopies(o.copyFrom())
	if Mutated(o.cfg.Rules.ActivateBeforeRecord) {
		o.sendActivates()
	}
	o.advance()
}

// findTail computes B and R, and chooses the copies of [R, T]. It reports whether T is decided.
func (o *Opener) findTail() bool {
	o.computeBounds()
	o.r, o.choices = o.b+1, o.choices[:0]
	for x := o.r; ; x++ {
		label, verdict := o.judge(x)
		if verdict != inTail {
			o.t = x - 1
			return verdict == beyondTail
		}
		o.choices = append(o.choices, choice{x, label})
	}
}

// addToHistory builds the history that this open will record. It adds the open's own entry and
// drops entries that are no longer needed. R must be known.
func (o *Opener) addToHistory() error {
	history, err := o.cfg.History.Add(o.cfg.Epoch, o.r)
	if err != nil {
		return err
	}
	settled := min(o.archived, o.agreedArchived()) // nodes drop their copies below the new floor
	if Mutated(o.cfg.Rules.ShortenUnarchived) {
		settled = o.b
	}
	o.history = history.Shortened(settled, o.cfg.HistoryLimit)
	return nil
}

// computeBounds derives B and archived-through from the replies and the recorded history. All LSNs
// below the history's floor count as archived, regardless of the replies. The start LSN that a node
// reports is not needed: the history already contains it, because an epoch is recorded before it is
// activated.
func (o *Opener) computeBounds() {
	o.b, o.archived = o.recordedB(), max(o.cfg.Trimmed, o.cfg.History.Floor()-1)
	for i := range o.contacts {
		if c := &o.contacts[i]; o.isVoter(c) {
			o.b, o.archived = max(o.b, o.committedAt(c)), max(o.archived, o.archivedAt(c))
		}
	}
}

// survey tallies the votes on x. It returns the label of the best non-void copy, the number of
// nodes with a non-void copy, and the number of nodes that report x as absent.
func (o *Opener) survey(x LSN) (label Epoch, copies, absent int) {
	for i := range o.contacts {
		c := &o.contacts[i]
		if !o.isVoter(c) {
			continue
		}
		switch _, a := o.answer(c.reply, x); a {
		case Present:
			copies++
		case Absent:
			absent++
		}
	}
	if copies > 0 {
		_, label = o.bestSource(x, o.isVoter)
	}
	return label, copies, absent
}

// answer returns the state of x according to one reply (P3). It ignores copies that the recorded
// history voids.
func (o *Opener) answer(r *OpenReply, x LSN) (Epoch, Answer) {
	best, found := Epoch(0), false
	i := sort.Search(len(r.Held), func(i int) bool { return r.Held[i].From > x })
	for _, e := range r.Held[:i] {
		if e.To >= x && e.Label >= best && !o.cfg.History.Void(e.Label, x) &&
			!(Mutated(o.cfg.Rules.LabelIsOwner) && x <= o.b && e.Label != o.cfg.History.owner(x)) {
			best, found = e.Label, true
		}
	}
	if found {
		return best, Present
	}
	if x <= r.ArchivedThrough {
		return 0, Archived
	}
	if x > r.Through {
		return 0, Unknown
	}
	for _, d := range r.Damaged {
		if x >= d.From && x <= d.To && !Mutated(o.cfg.Rules.DamagedIsAbsent) {
			return 0, Unknown
		}
	}
	return 0, Absent
}

// needsNoCopies reports whether (archived-through, B] is already replicated well enough on the
// target ensemble. That is the case if the nodes stay the same and the write quorum does not rise.
// A higher write quorum promises that records survive more disk losses, and the existing copies may
// be too few to keep that promise (S6).
func (o *Opener) needsNoCopies() bool {
	return o.cfg.Recorded.Equal(o.cfg.Target) && o.cfg.TargetQw <= o.cfg.Qw
}

// copyFrom returns the first LSN to copy. An open that accepts loss and has heard from all nodes
// checks every unarchived LSN, even if the ensemble is unchanged. This check is the only place
// where the open gives up records that no node can read. Archiving can then continue past them.
func (o *Opener) copyFrom() LSN {
	if Mutated(o.cfg.Rules.NoCopyToNewcomers) || o.needsNoCopies() && (o.cfg.Loss == nil || len(o.silent()) > 0) {
		return o.b + 1
	}
	return min(o.archived, o.agreedArchived()) + 1
}
