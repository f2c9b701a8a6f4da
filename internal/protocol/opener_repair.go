package protocol

import (
	"fmt"
	"sort"
)

// work drives the stages fetch, repair and record as far as the answers allow.
func (o *Opener) work() {
	for o.stage == StageFetch || o.stage == StageRepair {
		if o.stage == StageFetch {
			if !o.fetchTail() {
				return
			}
			for i := range o.contacts {
				o.contacts[i].tail = nil // what was needed of it is taken
			}
			o.cutPartialBatch()
			o.planRepair()
			o.copyNo = max(o.copyNo, uint64(len(o.repairs))) // copies are numbered behind the repair
			o.stage = StageRepair
		}
		o.sendUnits()
		if !o.copyBelow() || !o.repairComplete() {
			return
		}
		o.stage = StageInstall
		o.install = &Install{Ensemble: o.cfg.Target, Start: o.r, History: o.history, Lost: o.newLost()}
	}
}

// fetchTail gets the bytes of [R, T], the highest label of each; it reports whether all are here. It asks for what did not come
// with the answers to Open and is not on its way with one.
func (o *Opener) fetchTail() bool {
	if o.fetching == nil {
		o.takeTails()
	}
	if len(o.fetched) == len(o.choices) {
		return true
	}
	if rest := o.choices[len(o.fetched):]; o.fetching == nil && !o.awaits(rest[0]) {
		n := 1
		for n < len(rest) && rest[n].label == rest[0].label {
			n++
		}
		o.ask(rest[0].lsn, rest[n-1].lsn, rest[0].label, false)
	}
	return false
}

// takeTails takes the next records of [R, T] from what came with the answers to Open. A copy is a copy wherever it was read: two
// records of one LSN under one label have the same bytes.
func (o *Opener) takeTails() {
next:
	for _, want := range o.choices[len(o.fetched):] {
		for i := range o.contacts {
			c := &o.contacts[i]
			at := sort.Search(len(c.tail), func(i int) bool { return c.tail[i].LSN >= want.lsn })
			if c.reply != nil && at < len(c.tail) && c.tail[at].LSN == want.lsn && (c.tail[at].Label == want.label || Mutated(o.cfg.Rules.TailOfAnyLabel)) {
				o.fetched = append(o.fetched, c.tail[at])
				continue next
			}
		}
		return
	}
}

// awaits reports whether the bytes of a choice are to be expected with the tail of a node that has answered Open.
func (o *Opener) awaits(want choice) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.awaited && c.reply != nil {
			if _, ok := heldUntil(c.reply.Held, want.lsn, want.label); ok {
				return true
			}
		}
	}
	return false
}

// onTail keeps what a node sent of its tail. Of a refusal, an older node's for instance, nothing comes but the end of the wait.
func (o *Opener) onTail(c *contact, r *FetchReply) {
	c.awaited = false
	if r.Status == StatusOK && c.tail == nil && o.stage <= StageFetch {
		for i := range r.Records {
			rec := r.Records[i]
			if n := len(c.tail); len(rec.Data) > MaxRecordBytes || n > 0 && rec.LSN <= c.tail[n-1].LSN {
				break
			}
			rec.Data = append([]byte(nil), rec.Data...)
			c.tail = append(c.tail, rec)
		}
	}
	if o.stage == StageFetch {
		o.work()
	}
}

// ask sends a recovery read for [from, to]@label to a node that named from, and that was not tried in vain.
func (o *Opener) ask(from, to LSN, label Epoch, copying bool) {
	f := o.fetching
	if f == nil {
		f = &fetchCall{tried: map[Incarnation]bool{}, since: o.now}
	}
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.reply == nil || f.tried[c.member.Incarnation] {
			continue
		}
		end, ok := heldUntil(c.reply.Held, from, label)
		if !ok {
			continue
		}
		o.req++
		*f = fetchCall{
			from: from, to: min(to, end), label: label, inc: c.member.Incarnation, req: o.req, tried: f.tried,
			copying: copying, since: f.since, asked: o.now,
		}
		o.fetching = f
		fetch := Fetch{Log: o.cfg.Log, Epoch: o.cfg.Epoch, Req: o.req, Incarnation: f.inc, From: f.from, To: f.to, Label: label, MaxBytes: uint32(o.cfg.FetchBytes)}
		if f.inc == archiveIncarnation {
			o.loss.read = &ArchiveRead{Fetch: fetch, B: o.b, History: o.history}
		} else {
			o.out = append(o.out, OpenSend{To: c.member.Node, Msg: &fetch})
		}
		return
	}
	// Every source was asked. The timer begins again with the first; a late answer to Open may bring another one before.
	o.fetching = nil
	o.missing = fmt.Sprintf("LSN %d@%d is held by no node that answered, or cannot be read there", from, label)
}

// maxPatience bounds how long the open waits for one recovery read before it asks another node.
const maxPatience = 4000 * Millisecond

type fetchCall struct {
	from, to LSN
	label    Epoch
	inc      Incarnation
	req      uint64
	tried    map[Incarnation]bool // sources that failed for this range
	copying  bool
	since    Time // when the first source was asked
	asked    Time // and the last
}

// answeredBy reports whether a late answer, to an earlier request, contains the records that are
// wanted. Otherwise an answer that always takes longer than the open's patience would never count.
func (f *fetchCall) answeredBy(r *FetchReply) bool {
	return r.Status == StatusOK && len(r.Records) > 0 && r.Records[0].LSN == f.from && r.Records[0].Label == f.label
}

// readDue returns the time from which on the source of a recovery read counts as silent. The
// archive always answers, if only with an error.
func (o *Opener) readDue() Time {
	if f := o.fetching; f != nil && f.inc != archiveIncarnation {
		return f.asked + o.patience
	}
	return never
}

// dueRead asks another source if the current one is silent. After the last source it starts over
// with the first.
func (o *Opener) dueRead() {
	if o.now >= o.readDue() {
		f := o.fetching
		o.patience = min(maxPatience, 2*o.patience)
		f.tried[f.inc] = true
		o.ask(f.from, f.to, f.label, f.copying)
	}
}

// heldUntil reports whether held has x under label, and how far the extent goes.
func heldUntil(held []Extent, x LSN, label Epoch) (LSN, bool) {
	for _, e := range held {
		if e.Label == label && e.From <= x && x <= e.To {
			return e.To, true
		}
	}
	return 0, false
}

func (o *Opener) onFetch(r *FetchReply) {
	f := o.fetching
	// The epoch too: requests are numbered within one open, and an answer to an earlier open of the same client may come late.
	if r.Log != o.cfg.Log || r.Epoch != o.cfg.Epoch {
		return
	}
	c := o.contact(r.Incarnation)
	tail := c != nil && c.tailReq != 0 && r.Req == c.tailReq
	if !tail && (f == nil || c == nil || (r.Req != f.req || r.Incarnation != f.inc) && !f.answeredBy(r)) {
		return
	}
	if r.Status == StatusFenced {
		o.fail(fmt.Errorf("%w: a node promised epoch %d, this open has %d", ErrFenced, r.Promised, o.cfg.Epoch))
		return
	}
	if tail {
		o.onTail(c, r)
		return
	}
	o.fetching, o.patience = nil, max(initialRTO, min(maxPatience, 2*(o.now-f.since)))
	next := f.from
	for i := range r.Records {
		rec := &r.Records[i]
		if rec.LSN != next || rec.Label != f.label || next > f.to || len(rec.Data) > MaxRecordBytes {
			break
		}
		cp := *rec
		cp.Data = append([]byte(nil), rec.Data...)
		if f.copying {
			o.planCopy(cp)
		} else {
			o.fetched = append(o.fetched, cp)
		}
		next++
	}
	if next == f.from {
		if r.Status == StatusOK && c.corrected(f.from, f.label, r) {
			if f.copying {
				o.work()
			} else {
				o.redecide()
			}
			return
		}
		// The node named the copy and does not give it. Another source, or wait.
		f.tried[f.inc] = true
		o.missing = fmt.Sprintf("LSN %d@%d cannot be read at the node that named it", f.from, f.label)
		o.fetching = f
		o.ask(f.from, f.to, f.label, f.copying)
		return // not work(): with no source left it would ask the first again at the speed of the network
	}
	o.missing = ""
	o.noteProgress()
	o.work()
}

// corrected takes from an answer the copy x@label that its node turned out not to be able to read: unknown, neither present
// nor absent (P3). Left in, it would hide a lower label's copy of the same bytes at another node, and the open would wait
// for it for ever. It also takes a later archived-through, of a node that dropped the copy meanwhile. It reports whether
// the answer changed.
func (c *contact) corrected(x LSN, label Epoch, r *FetchReply) bool {
	if r.ArchivedThrough > c.reply.ArchivedThrough {
		reply := *c.reply
		reply.ArchivedThrough = r.ArchivedThrough
		c.reply = &reply
		return r.ArchivedThrough >= x
	}
	for _, d := range r.Damaged {
		if x < d.From || x > d.To {
			continue
		}
		c.cannotRead(x)
		reply := *c.reply
		reply.Held = nil
		for _, e := range c.reply.Held {
			if e.Label != label || x < e.From || x > e.To {
				reply.Held = append(reply.Held, e)
				continue
			}
			if e.From < x {
				reply.Held = append(reply.Held, Extent{e.From, x - 1, label})
			}
			if e.To > x {
				reply.Held = append(reply.Held, Extent{x + 1, e.To, label})
			}
		}
		sort.SliceStable(reply.Held, func(i, j int) bool { return reply.Held[i].From < reply.Held[j].From })
		reply.Damaged = append(append([]Range(nil), c.reply.Damaged...), Range{x, x})
		c.reply = &reply
		return true
	}
	return false
}

// redecide begins again with the answers as they are now: nothing has been written yet.
func (o *Opener) redecide() {
	o.stage, o.fetched = StageFence, nil
	o.decide()
}

// cutPartialBatch moves T back to before a batch whose rest is not in the log. A batch reaches a node whole, so a batch
// that was committed is whole at some node of every read quorum; a part of one is what an opener left that died.
func (o *Opener) cutPartialBatch() {
	n := len(o.fetched)
	if n == 0 || !o.fetched[n-1].More || Mutated(o.cfg.Rules.KeepPartialBatch) {
		return
	}
	for n > 0 && o.fetched[n-1].More {
		n--
	}
	o.fetched, o.choices = o.fetched[:n], o.choices[:n]
	o.t = o.r + LSN(n) - 1
}

// planRepair labels [R, T] with our epoch, in segments of its own that begin at R.
func (o *Opener) planRepair() {
	o.segStart, o.segOff = o.r, 0
	if Mutated(o.cfg.Rules.RepairKeepsLabel) {
		for _, rec := range o.fetched {
			o.repairs = append(o.repairs, unit{
				kind: AppendCopy, label: rec.Label, first: rec.LSN, count: 1,
				segStart: rec.SegStart, segOff: rec.SegOff, block: AppendRecord(nil, rec.Data, rec.More),
			})
		}
		o.repaired = len(o.fetched)
		return
	}
	limit := o.cfg.Settings.SegmentBytes
	for i := 0; i < len(o.fetched); {
		j, size := i, 0
		for {
			size += EncodedSize(len(o.fetched[j].Data))
			if j++; j == len(o.fetched) || !o.fetched[j-1].More {
				break
			}
		}
		lsn := o.r + LSN(i)
		if o.segOff > 0 && o.segOff+uint64(size) > limit {
			o.segStart, o.segOff = lsn, 0
		}
		var u *unit
		if n := len(o.repairs); n > 0 {
			u = &o.repairs[n-1]
		}
		if u == nil || u.segStart != o.segStart || len(u.block)+size > o.cfg.BlockBytes ||
			int(u.count)+j-i > MaxBatchRecords {
			o.repairs = append(o.repairs, unit{
				kind: AppendRepair, label: o.cfg.Epoch, first: lsn, segStart: o.segStart, segOff: o.segOff,
			})
			u = &o.repairs[len(o.repairs)-1]
		}
		for ; i < j; i++ {
			u.block = AppendRecord(u.block, o.fetched[i].Data, o.fetched[i].More)
			u.count++
		}
		o.segOff += uint64(size)
	}
	o.repaired = len(o.fetched)
	if Mutated(o.cfg.Rules.NoRepair) {
		o.repairs = nil
	}
}

func (o *Opener) onAck(a *Ack) {
	c := o.contact(a.Incarnation)
	if c == nil || a.Log != o.cfg.Log || a.Epoch != o.cfg.Epoch {
		return // acknowledgements count only from the incarnations that the CAS writes (P7, X9)
	}
	if a.Status == StatusWrongIncarnation { // of another node at its address
		c.refused = a.Status
		return
	}
	c.pace.owes = false
	const _ = AckDrop + 1 - AckEnd // does not compile if a kind comes after AckDrop: does it matter here?
	switch {
	case a.Status == StatusFenced:
		o.fail(fmt.Errorf("%w: node %s promised epoch %d, this open has %d", ErrFenced, c.member.Node, a.Promised, o.cfg.Epoch))
	case a.Status == StatusDeleted:
		o.fail(ErrDeleted)
	case a.Status != StatusOK:
		o.refusedBy(c, a.Status)
		o.missing = fmt.Sprintf("node %s refuses: %s", c.member.Node, a.Status.Explain())
	case a.Kind == AckAppend && (o.stage == StageFetch || o.stage == StageRepair):
		if no, u := o.unitOf(a); u != nil {
			o.stored(c, no, u)
		}
		o.work()
	case a.Kind == AckActivate && c.target:
		c.active = true
		if o.stage == StageActivate {
			o.finish()
		}
	}
}

// Installed tells the outcome of the CAS that PendingInstall asked for: nil, or why the token is lost. Only after it do
// Activates go out (P7, H1).
func (o *Opener) Installed(now Time, err error) {
	if o.over() || o.stage != StageInstall {
		return
	}
	if err != nil {
		o.fail(fmt.Errorf("open of log %s at epoch %d: %w", o.cfg.Log, o.cfg.Epoch, err))
		return
	}
	o.now, o.stage = now, StageActivate
	o.rto, o.resendAt = initialRTO, now+initialRTO
	o.sendActivates()
	o.finish()
}

func (o *Opener) sendActivates() {
	o.missing = fmt.Sprintf("activation needs %d nodes", o.cfg.TargetQw)
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.target && !c.active {
			o.out = append(o.out, OpenSend{To: c.member.Node, Msg: &Activate{
				Log: o.cfg.Log, Epoch: o.cfg.Epoch, Nonce: o.cfg.Nonce, Incarnation: c.member.Incarnation,
				Start: o.r, B: o.b, History: o.history, Lost: o.loss.lost.Ranges(), Settings: o.cfg.Settings,
			}})
		}
	}
}

// finish completes the open when Qw nodes of the new ensemble have activated. [R, T] is committed with that: Qw nodes of
// the recorded ensemble hold it under an epoch that is on record.
func (o *Opener) finish() {
	active := 0
	for i := range o.contacts {
		if o.contacts[i].active {
			active++
		}
	}
	if active < o.cfg.TargetQw {
		return
	}
	o.stage = StageDone
	o.result = &OpenResult{Copied: o.copied, Repaired: o.repaired, Lost: o.newLost(), Config: WriterConfig{
		Log: o.cfg.Log, Epoch: o.cfg.Epoch, Nonce: o.cfg.Nonce, Start: o.r, B: o.b, Tail: o.t,
		Ensemble: o.cfg.Target, Qw: o.cfg.TargetQw, History: o.history, Lost: o.loss.lost.Ranges(),
		Settings: o.cfg.Settings, SegStart: o.segStart, SegOff: o.segOff, BlockBytes: o.cfg.BlockBytes, Rules: o.cfg.Rules,
	}}
}
