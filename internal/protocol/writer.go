package protocol

import (
	"errors"
	"fmt"
	"math/bits"
)

// Errors of a Writer. ErrWindowFull and ErrTooLarge mean that no LSN was assigned. The other errors
// stop the writer.
var (
	// ErrWindowFull means that the uncommitted records fill the window, by count or by bytes.
	ErrWindowFull = errors.New("append window is full")
	// ErrTooLarge means that the record or batch exceeds a limit.
	ErrTooLarge = errors.New("record or batch too large")
	// ErrFenced means that another writer has opened the log with a higher epoch.
	ErrFenced = errors.New("fenced by a newer writer")
	// ErrDeleted means that the log was deleted.
	ErrDeleted = errors.New("log was deleted")
	// ErrQuorumLost means that too many nodes permanently refuse this writer. The writer cannot
	// reach a quorum in its epoch.
	ErrQuorumLost = errors.New("quorum cannot be reached at this epoch")
	// ErrConflict means that two writers use the same token: nodes store a different record under
	// this writer's LSN and epoch.
	ErrConflict = errors.New("another process writes with this writer's token")
)

// WriterConfig configures a Writer. It is the result of a completed open.
type WriterConfig struct {
	Log      LogID
	Epoch    Epoch
	Nonce    Nonce // identifies the open
	Start    LSN   // R: the first LSN of the epoch
	B        LSN   // B: the highest LSN that the open knew to be committed before its repair
	Tail     LSN   // T: everything at or below is committed; the next LSN is Tail + 1
	Ensemble Ensemble
	Qw       int
	History  History
	Lost     []Range // sent with Activate
	Settings Settings
	SegStart LSN      // the segment that the next record continues
	SegOff   uint64   // the length of that segment so far
	Position Position // the position at Tail, if the log has positions
	// WindowBytes bounds the payload bytes not yet acknowledged by a quorum; 0 means 16 MiB.
	WindowBytes int
	// Retain is the number of committed LSNs kept for slow nodes, in addition to the window. The
	// writer drops older records even if a slow node lacks them (P15); the node's peers or the
	// archive then cover the gap. If Retain is 0, it defaults to the size of the window, and the
	// writer keeps older records for reads too; see RationOlder.
	Retain int
	// RetainBytes bounds the payload of the retained records; 0 means 8 MiB, or less after Ration.
	RetainBytes int
	// BlockBytes is the size limit for an append that combines several records. It is normally the
	// payload size of a datagram. A larger record or batch is sent in a message of its own.
	BlockBytes int
	// Flights limits how many partly filled datagrams may be in flight; see inFlight. 0 means
	// defaultFlights.
	Flights int
	// SegmentAge is the age at which a segment is cut, so that the tail of an idle or slow log can
	// be archived. 0 means never.
	SegmentAge Time
	// Zone is the client's zone. If it is empty, Route forwards nothing.
	Zone  string
	Rules Rules
}

// Limits for retransmission. The retransmission timeout (RTO) follows the measured round trip
// within these bounds. The paper's prototype starts at 30 ms and backs off by a factor of 1.5.
const (
	initialRTO       = 30 * Millisecond
	minRTO           = 10 * Millisecond
	maxRTO           = 500 * Millisecond
	minProbe         = 2 * Millisecond    // see probe
	downAfter        = 2000 * Millisecond // a node that is silent for this long gets only probes
	pushDelay        = 2 * Millisecond    // idle time after which the watermark is sent without an append
	sharedPushDelay  = 100 * Millisecond  // the same after Flush
	awaitedPushDelay = 4000 * Millisecond // the same after ExpectAppend
	followedFor      = 1000 * Millisecond // a follower is not waiting at every ack
	resendBurst      = 64                 // maximum number of appends resent to one node per tick
	resendBytes      = 1 << 20            // a burst ends once it has this size
	maxResendPerAck  = 256                // maximum number of appends resent in response to one ack
)

// slot holds the record of one assigned LSN.
type slot struct {
	data     []byte // owned by the writer; reused
	small    []byte // the slot's own buffer, while data is above maxSlotBuffer
	segStart LSN
	segOff   uint64
	sentAt   Time
	acks     uint16 // bit i: member i has stored the record durably
	again    uint16 // bit i: sent to member i after sentAt, so its ack is not a round-trip sample
	more     bool   // the batch continues with the next LSN
	inBatch  bool   // the batch began at an earlier LSN, so no append may start here
}

// follower is the writer's view of one member.
type follower struct {
	firstUnacked  LSN // every lower LSN is acknowledged by the member or was evicted
	sent          LSN // highest LSN sent to the member in this epoch
	watermark     LSN // watermark that the member has confirmed as durable
	watermarkSent LSN // watermark last sent, by append or push
	lastHeard     Time
	lastAnswered  Time // like lastHeard, but without the acks of watermarks and heartbeats
	resendAt      Time
	followedUntil Time // see TellFollowers
	probeFrom     Time // see InTransit
	rto           Time
	probes        uint8  // probes since the last round-trip sample; each doubles the next wait
	resent        LSN    // highest LSN resent since the timeout; acks trigger further resends
	lossChecked   LSN    // highest LSN that fastRetransmit has examined
	full          bool   // the member's last reply to an append was StatusNoSpace
	activated     bool   // true unless the member reported that it has not activated this epoch
	refusal       Status // the member's permanent refusal, or StatusOK
	promised      Epoch
	pushAt        Time // when the watermark may be pushed again
	sealed        LSN  // Watermark.Sealed as confirmed by the member
	end           LSN  // Watermark.End as confirmed by the member

	conflict                      bool // the member has refused with StatusConflict
	checkedFence, checkedDeletion bool // see requestRecord
}

// SendKind is the type of message that a Send stands for.
type SendKind uint8

const (
	SendAppend SendKind = iota
	SendActivate
	SendWatermark
	sendEnd
)

// Send describes one message to one member. A SendAppend carries the records [From, To].
type Send struct {
	Node     int // index into the ensemble
	Kind     SendKind
	From, To LSN
	Again    bool    // this is a retransmission
	Also     Members // the members to which Node passes the message; only Route sets this field
}

// Writer is the append path of an open log (paper 4.1). It assigns LSNs and sends each record to
// all members. Records commit in order, once Qw members have stored them durably (P9). The driver
// calls Append, HandleAck and Tick, and gets the outgoing messages from TakeSends.
//
// With a window of W, LSN X is not assigned until X − W is committed. The writer keeps every
// uncommitted record, so it never renumbers or loses one (P10). Its ring has three parts:
//
//	[low, committed]                committed; kept for slow members and for reads
//	(committed, inFlight.lastSent]  sent; waiting for a quorum
//	(inFlight.lastSent, next)       held back to share a datagram
type Writer struct {
	cfg              WriterConfig
	ring             []slot // the length is a power of two; LSN x is at x mod the length
	low              LSN    // lowest LSN still in the ring
	next             LSN    // next LSN to assign
	committed        LSN
	inFlight         inFlight
	sealed           LSN
	end              LSN // the first LSN that will never be assigned; 0 until Finish
	uncommittedBytes int // payload bytes in (committed, next)
	retainedBytes    int // payload bytes in [low, committed]

	positions  positions
	cipher     Cipher // nil if the log is not encrypted
	addedBytes int    // what the position and the cipher add to each record

	segStart LSN
	segOff   uint64
	segSince Time // when the segment got its first record; 0 when it is empty
	cutByAge bool // see CutByAge

	nodes         []follower
	router        *router // nil if no message can be forwarded
	smoothedRTT   Time
	rttDeviation  Time // mean deviation from smoothedRTT
	lastAppend    Time // time of the last append
	hurry         hurry
	err           error
	token         Epoch // newest epoch acquired by this client, for the writer or for a reopen
	maintained    Epoch // newest epoch that is known to be maintenance since token (P16)
	unconfirmed   bool  // see Unconfirmed
	checkMetadata bool  // the driver must read the log's metadata and call RecordSeen

	wideBlockBytes int    // see Widen
	idle           bool   // see shrinkIfIdle
	outbox         []Send // queued sends; the driver removes them with TakeSends

	shared  bool   // Flush was called after the last append
	awaited bool   // ExpectAppend was called after the last append
	slab    []byte // memory for slots that have no buffer yet
	spare   SpareBuffers
	ration  int // limit of the spare buffers, and of the retained records; see Ration

	older      olderRecords
	keepsOlder bool // WriterConfig.Retain was not set
}

// defaultWindowBytes keeps the disks busy. A larger window would only lengthen the queues, until
// they overflow and records must be sent again.
const defaultWindowBytes = 16 << 20

const defaultRetainBytes = 8 << 20

// NewWriter starts the append path after a completed open.
func NewWriter(cfg WriterConfig, now Time) (*Writer, error) {
	keepsOlder := cfg.Retain == 0
	if err := checkWriterConfig(&cfg); err != nil {
		return nil, err
	}
	w := &Writer{
		cfg:        cfg,
		next:       cfg.Tail + 1,
		low:        cfg.Tail + 1,
		committed:  cfg.Tail,
		token:      cfg.Epoch,
		segStart:   cfg.SegStart,
		segOff:     cfg.SegOff,
		lastAppend: now,
		ring:       make([]slot, idleRecords),
		idle:       true,
		ration:     defaultRetainBytes,
		keepsOlder: keepsOlder,
	}
	w.inFlight.lastSent = cfg.Tail
	if cfg.Settings.Positions {
		w.positions = positions{bytes: PositionBytes, last: cfg.Position, committed: cfg.Position}
		w.addedBytes = PositionBytes
	}
	if w.segOff > 0 {
		w.segSince = now
	}
	w.resetNodes(now)
	return w, nil
}

func checkWriterConfig(cfg *WriterConfig) error {
	n := len(cfg.Ensemble)
	if n == 0 || n > MaxEnsemble || cfg.Qw < 1 || cfg.Qw > n || cfg.Epoch == 0 || cfg.Log == 0 {
		return fmt.Errorf("writer of log %s: epoch %d, %d nodes, write quorum %d", cfg.Log, cfg.Epoch, n, cfg.Qw)
	}
	if cfg.Settings.Window == 0 || cfg.Settings.Window > MaxWindow || cfg.Settings.SegmentBytes < MinSegmentBytes ||
		cfg.Settings.SegmentBytes > MaxSegmentBytes {
		return fmt.Errorf("writer of log %s: window %d, segment of %d bytes",
			cfg.Log, cfg.Settings.Window, cfg.Settings.SegmentBytes)
	}
	if cfg.WindowBytes == 0 {
		cfg.WindowBytes = defaultWindowBytes
	}
	if cfg.Retain == 0 {
		cfg.Retain = int(cfg.Settings.Window)
	}
	if cfg.BlockBytes == 0 {
		cfg.BlockBytes = 1200
	}
	if cfg.Flights == 0 {
		cfg.Flights = defaultFlights
	}
	if cfg.Flights < 1 || cfg.Flights > maxFlights {
		return fmt.Errorf("writer of log %s: Flights is %d, must be 1 to %d", cfg.Log, cfg.Flights, maxFlights)
	}
	if cfg.SegStart == 0 || cfg.SegOff == 0 {
		cfg.SegStart, cfg.SegOff = cfg.Tail+1, 0
	}
	return nil
}

func (w *Writer) resetNodes(now Time) {
	w.router = newRouter(w.cfg.Log, w.cfg.Zone, w.cfg.Ensemble)
	w.nodes = make([]follower, len(w.cfg.Ensemble))
	for i := range w.nodes {
		// The member's watermark starts at 0, so even an idle new writer pushes its watermark once.
		w.nodes[i] = follower{
			firstUnacked: w.committed + 1,
			sent:         w.committed,
			lastHeard:    now,
			lastAnswered: now,
			rto:          initialRTO,
			activated:    true,
		}
	}
}

func (w *Writer) slot(x LSN) *slot { return &w.ring[uint64(x)&uint64(len(w.ring)-1)] }

// Committed returns the watermark: all LSNs up to it are committed.
func (w *Writer) Committed() LSN { return w.committed }

// Next returns the LSN that the next append will be assigned.
func (w *Writer) Next() LSN { return w.next }

// Epoch returns the writer's epoch.
func (w *Writer) Epoch() Epoch { return w.cfg.Epoch }

// Ensemble returns the nodes to which the writer appends.
func (w *Writer) Ensemble() Ensemble { return w.cfg.Ensemble }

// Err returns the reason why the writer has stopped, or nil. A stopped writer neither assigns nor
// commits LSNs.
func (w *Writer) Err() error { return w.err }

// WatermarkLag returns how far each member's confirmed watermark trails the writer's, summed over
// all members.
func (w *Writer) WatermarkLag() (lag LSN) {
	for i := range w.nodes {
		// A member's watermark is unknown until its first ack. Count only the lag of this epoch.
		if wm := max(w.nodes[i].watermark, w.cfg.B); wm < w.committed {
			lag += w.committed - wm
		}
	}
	return lag
}

// Full reports whether the window is full, so that the next append must wait for a commit.
func (w *Writer) Full() bool { return w.next-1-w.committed >= LSN(w.cfg.Settings.Window) }

// Widen raises the size limit for an append that combines several records, from BlockBytes to n.
// The higher limit applies only while a lot of data is in flight (FL5). Widen(0) turns this off.
func (w *Writer) Widen(n int) { w.wideBlockBytes = n }

// Retained returns the number and the total size of the records that the writer keeps in memory.
func (w *Writer) Retained() (records, bytes int) {
	for i := range w.older.pages {
		records += w.older.pages[i].count
		bytes += w.older.pages[i].used
	}
	return records + int(w.next-w.low), bytes + w.uncommittedBytes + w.retainedBytes
}

// UncommittedBytes returns the size of the records that have an LSN and are not committed.
func (w *Writer) UncommittedBytes() int { return w.uncommittedBytes }

// WaitsFor reports whether member i may still acknowledge a record that it lacks.
func (w *Writer) WaitsFor(i int) bool {
	return w.nodes[i].refusal == StatusOK && w.nodes[i].firstUnacked < w.next
}

// NeedsRecordCheck reports whether, since the last call, a node has reported a higher epoch or a
// deletion. If so, the driver must read the log's metadata and call RecordSeen. One refusal does
// not prove that the writer has lost the log (X6, LY2).
func (w *Writer) NeedsRecordCheck() bool {
	c := w.checkMetadata && w.err == nil
	w.checkMetadata = false
	return c
}

// Append copies the given record and assigns the next LSN to it. If Append fails, no LSN was
// assigned.
func (w *Writer) Append(now Time, data []byte) (LSN, error) {
	bytes := w.addedBytes + len(data)
	if err := w.admit(1, bytes, bytes); err != nil {
		return 0, err
	}
	size := EncodedSize(bytes)
	w.sendHeldIfFull(now, 1, size)
	w.cutFor(size)
	x := w.push(now, data, false, false)
	w.sendOrHold(now, 1, size)
	return x, nil
}

// AppendBatch copies the given records and assigns consecutive LSNs to them. After a crash, the log
// contains either all of these records or none.
func (w *Writer) AppendBatch(now Time, recs [][]byte) (first, last LSN, err error) {
	total, largest := 0, 0
	for _, r := range recs {
		total += w.addedBytes + len(r)
		largest = max(largest, len(r))
	}
	if len(recs) == 0 {
		return 0, 0, fmt.Errorf("%w: empty batch", ErrTooLarge)
	}
	if err := w.admit(len(recs), total, largest); err != nil {
		return 0, 0, err
	}
	size := total + len(recs)*RecordOverhead
	w.sendHeldIfFull(now, len(recs), size)
	w.cutFor(size)
	first = w.next
	for i, r := range recs {
		last = w.push(now, r, i+1 < len(recs), i > 0)
	}
	w.sendOrHold(now, len(recs), size)
	return first, last, nil
}

func (w *Writer) admit(n, bytes, largest int) error {
	switch {
	case w.err != nil:
		return w.err
	case largest > MaxRecordBytes || bytes > MaxRecordBytes || n > MaxBatchRecords || n > int(w.cfg.Settings.Window):
		added := ""
		if w.addedBytes != 0 {
			added = fmt.Sprintf(", including %d bytes that the log adds to each record", w.addedBytes)
		}
		return fmt.Errorf("%w: %d records of %d bytes in all%s (limits: %d records, window %d, %d bytes)",
			ErrTooLarge, n, bytes, added, MaxBatchRecords, w.cfg.Settings.Window, MaxRecordBytes)
	case w.next+LSN(n) > MaxLSN:
		return fmt.Errorf("%w: the log is at its last LSN", ErrTooLarge)
	case w.next+LSN(n)-1-w.committed > LSN(w.cfg.Settings.Window):
		return ErrWindowFull
	case w.uncommittedBytes > 0 && w.uncommittedBytes+bytes > w.cfg.WindowBytes:
		return ErrWindowFull
	}
	return nil
}

// cutFor begins a new segment if the current one has no room for the given number of bytes. The cut
// depends only on sizes, so every node cuts at the same place (A1). A record or batch never spans
// two segments. If it exceeds the segment size, it gets a segment of its own.
func (w *Writer) cutFor(size int) {
	if w.segOff > 0 && w.segOff+uint64(size) > w.cfg.Settings.SegmentBytes {
		w.segStart, w.segOff, w.segSince = w.next, 0, 0
	}
}

func (w *Writer) push(now Time, data []byte, more, inBatch bool) LSN {
	if int(w.next-w.low) == len(w.ring) {
		w.growOrEvict()
	}
	x := w.next
	w.idle, w.shared = false, false
	w.awaited = false
	s := w.slot(x)
	if size := w.addedBytes + len(data); size > maxSlotBuffer {
		s.small, s.data = s.data, w.spare.Take(size)
	} else if s.data == nil {
		s.data = w.newBuffer(size)
	}
	switch {
	case w.addedBytes == 0:
		s.data = append(s.data[:0], data...)
	case w.cipher != nil:
		s.data = w.encrypted(s.data, x, data)
	default:
		s.data = w.positions.payload(s.data, data)
	}
	s.segStart, s.segOff, s.acks, s.again, s.more, s.inBatch = w.segStart, w.segOff, 0, 0, more, inBatch
	if w.segOff == 0 {
		w.segSince = now
	}
	w.segOff += uint64(EncodedSize(len(s.data)))
	w.next++
	w.uncommittedBytes += len(s.data)
	w.lastAppend = now
	return x
}

// newBuffer returns the first buffer of a slot, or nil if it should be allocated separately. A log
// fills its ring only after thousands of appends. Until then, small records share allocations.
// Otherwise a client with many logs would allocate for almost every append.
func (w *Writer) newBuffer(size int) []byte {
	const slabBytes = 8 << 10
	if len(w.ring) <= idleRecords || size > slabBytes/8 {
		return nil
	}
	if len(w.slab) < size {
		w.slab = make([]byte, min(slabBytes, size*len(w.ring)/2))
	}
	buf := w.slab[:0:size]
	w.slab = w.slab[size:]
	return buf
}

// growOrEvict frees a slot in a full ring. If the ring is smaller than the window plus Retain,
// growOrEvict doubles it. Otherwise it evicts the oldest committed record; the window check
// guarantees that there is one.
func (w *Writer) growOrEvict() {
	want := int(w.cfg.Settings.Window) + w.cfg.Retain
	if len(w.ring) < want {
		old := w.ring
		w.ring = make([]slot, 2*len(old))
		for x := w.low; x < w.next; x++ {
			*w.slot(x) = old[uint64(x)&uint64(len(old)-1)]
		}
		return
	}
	w.older.add(w.low, w.slot(w.low).data)
	w.evictOldest()
}

// evictOldest drops the oldest committed record from the ring. A node that still lacks the record
// will not get it from this writer (P15).
func (w *Writer) evictOldest() {
	s := w.slot(w.low)
	w.retainedBytes -= len(s.data)
	if len(s.data) > maxSlotBuffer {
		w.spare.Keep(s.data, max(w.ration, cap(s.data)))
		s.data, s.small = s.small, nil
	}
	w.low++
	for i := range w.nodes {
		w.nodes[i].firstUnacked = max(w.nodes[i].firstUnacked, w.low)
	}
}

// Fill sets m to the message for a SendAppend. It appends the record block to buf and points
// m.Block at that block. The caller owns both m and buf.
//
// Call Fill after TakeSends and before any other method, because an ack may evict the records of s
// from the writer's ring buffer. If those records are gone, Fill leaves m empty (Count 0) and m
// must not be sent. The resend timer handles any remaining records.
func (w *Writer) Fill(s Send, m *Append, buf []byte) []byte {
	if s.From < w.low || s.To >= w.next {
		*m = Append{}
		return buf
	}
	first := w.slot(s.From)
	from := len(buf)
	for x := s.From; x <= s.To; x++ {
		sl := w.slot(x)
		buf = AppendRecord(buf, sl.data, sl.more)
	}
	*m = Append{
		Log:         w.cfg.Log,
		Epoch:       w.cfg.Epoch,
		Label:       w.cfg.Epoch,
		Kind:        AppendNormal,
		Incarnation: w.cfg.Ensemble[s.Node].Incarnation,
		First:       s.From,
		Count:       uint32(s.To - s.From + 1),
		SegStart:    first.segStart,
		SegOff:      first.segOff,
		CLSN:        w.committed,
		Block:       buf[from:],
	}
	return buf
}

// sendMessages is indexed by SendKind. It does not compile if an entry is missing.
var sendMessages [sendEnd]func(w *Writer, node int) Request = [...]func(w *Writer, node int) Request{
	nil, // Fill builds appends
	(*Writer).activation,
	(*Writer).pushMessage,
}

// Message builds the message for s from the writer's current state. For a SendAppend, use Fill
// instead. The slices in the message are shared and must not be modified.
func (w *Writer) Message(s Send) Request { return sendMessages[s.Kind](w, s.Node) }

func (w *Writer) activation(node int) Request {
	return &Activate{
		Log: w.cfg.Log, Epoch: w.cfg.Epoch, Nonce: w.cfg.Nonce, Incarnation: w.cfg.Ensemble[node].Incarnation,
		Start: w.cfg.Start, B: w.cfg.B, History: w.cfg.History, Lost: w.cfg.Lost, Settings: w.cfg.Settings,
	}
}

func (w *Writer) pushMessage(node int) Request {
	m := new(Watermark)
	w.FillPush(node, m)
	return m
}

// FillPush sets m to the message for a SendWatermark. This avoids an allocation, which matters
// because a lightly loaded writer pushes its watermark after every append.
func (w *Writer) FillPush(node int, m *Watermark) {
	*m = Watermark{Log: w.cfg.Log, Epoch: w.cfg.Epoch, Incarnation: w.cfg.Ensemble[node].Incarnation, CLSN: w.committed,
		Sealed: w.committedSeal(), End: w.end}
}

// Cached returns the payload of x, without its position, if the record is still in the writer's
// memory. The slice is valid until the next call on w.
func (w *Writer) Cached(x LSN) ([]byte, bool) {
	data, ok := w.payload(x)
	if !ok {
		return nil, false
	}
	return data[w.positions.bytes:], true
}

// Handle applies a reply.
func (w *Writer) Handle(now Time, m Reply) { m.toWriter(w, now) }

// HandleAck applies an ack. Late, duplicate and misdirected acks are harmless (R12). An ack counts
// only if it names a member's incarnation (PR4), the writer's epoch and an assigned LSN.
func (w *Writer) HandleAck(now Time, a *Ack) {
	if w.err != nil || a.Log != w.cfg.Log || a.Epoch != w.cfg.Epoch {
		return
	}
	i := w.cfg.Ensemble.Index(a.Incarnation)
	if i < 0 {
		if !Mutated(w.cfg.Rules.CountAnyIncarnation) {
			return
		}
		i = int(a.Incarnation) % len(w.nodes)
	}
	n := &w.nodes[i]
	if a.Status == StatusWrongIncarnation && !Mutated(w.cfg.Rules.RefusalIsGone) {
		return // another process replied; only the node's record shows that it is gone (NodeSeen)
	}
	if w.router != nil {
		w.router.heard(i)
	}
	silent := now-n.lastHeard > downAfter
	n.lastHeard = now
	if a.Kind != AckWatermark || a.Status != StatusOK {
		n.lastAnswered = now
	}
	switch a.Status {
	case StatusOK:
		n.activated = true
		if silent && n.rto >= maxRTO {
			n.rto = w.baseRTO() // the silence was an outage and says nothing about the round trip
		}
		const _ = AckDrop + 1 - AckEnd // a new AckKind fails to compile here, so that this switch is reviewed
		switch a.Kind {
		case AckAppend:
			n.full = false
			if a.Followed {
				n.followedUntil = now + followedFor
			}
			w.ackAppend(now, i, a, silent)
		case AckActivate:
			n.resendAt = now // resend the missed records at the next tick
			n.watermarkSent = 0
		}
		// The watermark in an ack is durable at the node.
		n.watermark = max(n.watermark, a.CLSN)
		if a.Kind == AckWatermark {
			n.sealed, n.end = max(n.sealed, a.Last), max(n.end, a.First)
		}
	case StatusNotActivated:
		if n.activated || now >= n.resendAt {
			n.activated = false
			n.resendAt = now + n.rto
			w.outbox = append(w.outbox, Send{Node: i, Kind: SendActivate})
		}
	case StatusFenced, StatusDeleted, StatusConflict, StatusWrongIncarnation, StatusBad, StatusNotOnRecord:
		w.refusedBy(i, a)
	case StatusNoSpace:
		n.full = true
	default:
		// The node is overloaded or starting. The resend timer tries again.
	}
}

// ackAppend marks records as stored by member i, resends the member's backlog and advances the
// watermark. The "silent" flag means that the member had not replied for so long that it was
// getting only probes.
func (w *Writer) ackAppend(now Time, i int, a *Ack, silent bool) {
	if a.Append != AppendNormal || a.Last < a.First {
		return
	}
	n, bit := &w.nodes[i], uint16(1)<<i
	from, to := max(a.First, w.low), min(a.Last, w.inFlight.lastSent)
	if to >= from {
		// Karn's rule: the ack of a resent record is not a round-trip sample, so the longer timeout
		// stays until a valid sample arrives. If an outage counted as a round trip, every later
		// loss would wait for the maximum timeout.
		if s := w.slot(to); (s.acks|s.again)&bit == 0 {
			w.sampleRTT(now - s.sentAt)
			n.rto, n.probes = w.baseRTO(), 0
		}
		// The first ack of a resent record may be for either copy, but a second ack accounts for
		// both.
		if s := w.slot(to); w.router != nil && (s.again&^s.acks)&bit == 0 {
			w.router.arrived(i, to)
		}
	}
	arrived := 0 // resent appends that this ack confirms
	for x := from; x <= to; x++ {
		s := w.slot(x)
		if s.again&^s.acks&bit != 0 && !s.inBatch {
			arrived++
		}
		s.acks |= bit
		if Mutated(w.cfg.Rules.AckForPeers) && w.router != nil {
			s.acks |= uint16(w.router.routes[i].peers)
		}
	}
	lo := n.firstUnacked
	for n.firstUnacked <= w.inFlight.lastSent && w.slot(n.firstUnacked).acks&bit != 0 {
		n.firstUnacked++
	}
	if n.firstUnacked > lo {
		// Restart the timer only when the oldest gap closes. If acks above the gap restarted it, a
		// record that was lost twice could wait forever.
		n.resendAt = now + n.rto
	}
	if arrived > 0 {
		// Resend two appends for each one that arrived. A backlog then drains in a few round trips,
		// and the data in flight at most doubles per round trip.
		burst := min(2*arrived, maxResendPerAck)
		if silent {
			burst = resendBurst // this was the probe
		}
		w.sendAgain(now, i, max(n.firstUnacked, n.resent+1), burst)
	}
	if to >= from && n.firstUnacked < from && !silent {
		w.fastRetransmit(now, i, from, w.slot(to).sentAt)
	}
	w.advance()
	w.sendAfterCommit(now)
}

func (w *Writer) sampleRTT(d Time) {
	if w.smoothedRTT == 0 {
		w.smoothedRTT, w.rttDeviation = d, d/2
		return
	}
	off := d - w.smoothedRTT
	w.rttDeviation += (max(off, -off) - w.rttDeviation) / 4
	w.smoothedRTT += off / 8
}

// RoundTrip returns the mean time from a send to its ack, or 0 before the first.
func (w *Writer) RoundTrip() Time { return w.smoothedRTT }

func (w *Writer) baseRTO() Time { return silenceBound(w.smoothedRTT) }

// advance commits, in order, the records that have reached a quorum (P9).
func (w *Writer) advance() {
	for x := w.committed + 1; x < w.next; x++ {
		s := w.slot(x)
		qw := w.cfg.Qw
		if Mutated(w.cfg.Rules.CommitBelowQuorum) {
			qw--
		}
		if bits.OnesCount16(s.acks) < qw {
			if Mutated(w.cfg.Rules.CommitOutOfOrder) {
				continue
			}
			break
		}
		for y := w.committed + 1; y <= x; y++ {
			w.uncommittedBytes -= len(w.slot(y).data)
			w.retainedBytes += len(w.slot(y).data)
		}
		w.committed = x
	}
	w.notePosition()
	for limit := w.retainLimit(); w.low <= w.committed && (w.retainedBytes > limit || w.oldestIsSpare()); {
		w.evictOldest()
	}
}
