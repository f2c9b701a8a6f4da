package protocol

import (
	"fmt"
	"sort"
)

// advance moves the open through the fetch and repair stages as far as the replies allow. When the
// repair is complete, it requests the install.
func (o *Opener) advance() {
	for o.stage == StageFetch || o.stage == StageRepair {
		if o.stage == StageFetch {
			if !o.fetchTail() {
				return
			}
			for i := range o.contacts {
				o.contacts[i].tail = nil // the needed records are now in o.fetched
			}
			o.cutPartialBatch()
			o.planRepair()
			o.copyNo = max(o.copyNo, uint64(len(o.repairs))) // copies are numbered after the repairs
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

// fetchTail fetches the chosen copies of [R, T] and reports whether all have arrived. It does not
// request records that a prefetch has delivered or is about to deliver.
func (o *Opener) fetchTail() bool {
	if o.fetching == nil {
		o.usePrefetched()
	}
	if len(o.fetched) == len(o.choices) {
		return true
	}
	if rest := o.choices[len(o.fetched):]; o.fetching == nil && !o.awaits(rest[0]) {
		n := 1
		for n < len(rest) && rest[n].label == rest[0].label {
			n++
		}
		o.sendFetch(rest[0].lsn, rest[n-1].lsn, rest[0].label, false)
	}
	return false
}

// usePrefetched adds the next records of [R, T] from the prefetched tails. The source node does not
// matter, because copies with the same LSN and label have the same bytes.
func (o *Opener) usePrefetched() {
next:
	for _, want := range o.choices[len(o.fetched):] {
		for i := range o.contacts {
			c := &o.contacts[i]
			at := sort.Search(len(c.tail), func(i int) bool { return c.tail[i].LSN >= want.lsn })
			if c.reply != nil && at < len(c.tail) && c.tail[at].LSN == want.lsn &&
				(c.tail[at].Label == want.label || Mutated(o.cfg.Rules.TailOfAnyLabel)) {
				o.fetched = append(o.fetched, c.tail[at])
				continue next
			}
		}
		return
	}
}

// awaits reports whether an outstanding prefetch should deliver the chosen copy.
func (o *Opener) awaits(want choice) bool {
	for i := range o.contacts {
		if c := &o.contacts[i]; c.tailPending && c.reply != nil {
			if _, ok := extentEnd(c.reply.Held, want.lsn, want.label); ok {
				return true
			}
		}
	}
	return false
}

// onTail keeps the records of a prefetch. If the node refuses the prefetch, the open just stops
// waiting for it.
func (o *Opener) onTail(c *contact, r *FetchReply) {
	c.tailPending = false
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
		o.advance()
	}
}

// sendFetch requests the copies of [from, to] with the given label. It picks a source that listed
// the first of these copies and has not already failed to deliver it. It avoids suspect sources.
func (o *Opener) sendFetch(from, to LSN, label Epoch, copying bool) {
	f := o.fetching
	if f == nil {
		f = &fetchCall{tried: map[Incarnation]bool{}, since: o.now}
	}
	var source *contact
	var end LSN
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.reply == nil || f.tried[c.member.Incarnation] || source != nil && o.distrust(c) >= o.distrust(source) {
			continue
		}
		if e, ok := extentEnd(c.reply.Held, from, label); ok {
			source, end = c, e
		}
	}
	if source == nil {
		// All sources have failed. When the timer fires, the open starts over with the first
		// source, unless a late OpenReply adds a source before then.
		o.fetching = nil
		o.missing = fmt.Errorf("LSN %d@%d cannot be read from any node that replied", from, label)
		return
	}
	o.req++
	*f = fetchCall{
		from: from, to: min(to, end), wanted: to, label: label, inc: source.member.Incarnation, req: o.req,
		tried: f.tried, copying: copying, since: f.since, asked: o.now,
	}
	o.fetching = f
	fetch := Fetch{
		Log:         o.cfg.Log,
		Epoch:       o.cfg.Epoch,
		Req:         o.req,
		Incarnation: f.inc,
		From:        f.from,
		To:          f.to,
		Label:       label,
		MaxBytes:    uint32(o.cfg.FetchBytes),
	}
	if f.inc == archiveIncarnation {
		o.loss.read = &ArchiveRead{Fetch: fetch, B: o.b, History: o.history}
	} else {
		o.outbox = append(o.outbox, OpenSend{To: source.member.Node, Msg: &fetch})
	}
}

// maxFetchTimeout bounds how long the open waits for a recovery read before it asks another node.
const maxFetchTimeout = 4000 * Millisecond

type fetchCall struct {
	from, to LSN
	wanted   LSN // to, unless the source listed less
	label    Epoch
	inc      Incarnation
	req      uint64
	tried    map[Incarnation]bool // sources that failed for this range
	copying  bool
	since    Time // when the first source was asked
	asked    Time // when the current source was asked
}

// answeredBy reports whether a late reply to an earlier request contains the wanted records.
// Accepting such replies lets the open progress even if every reply exceeds the timeout.
func (f *fetchCall) answeredBy(r *FetchReply) bool {
	return r.Status == StatusOK && len(r.Records) > 0 && r.Records[0].LSN == f.from && r.Records[0].Label == f.label
}

// fetchDue returns when the current recovery read times out. A read of the archive never times out,
// because the driver always replies, if only with an error.
func (o *Opener) fetchDue() Time {
	if f := o.fetching; f != nil && f.inc != archiveIncarnation {
		return f.asked + o.fetchTimeout
	}
	return never
}

// retryFetch asks the next source if the current read has timed out. After the last source, the
// open starts over with the first.
func (o *Opener) retryFetch() {
	if o.now >= o.fetchDue() {
		f := o.fetching
		o.fetchTimeout = min(maxFetchTimeout, 2*o.fetchTimeout)
		f.tried[f.inc] = true
		c := o.contact(f.inc)
		if c.wasted += o.now - f.asked; !o.reconsider(c, f) {
			o.sendFetch(f.from, f.to, f.label, f.copying)
		}
	}
}

// extentEnd returns the last LSN of the extent that contains x with the given label, if there is
// one.
func extentEnd(held []Extent, x LSN, label Epoch) (LSN, bool) {
	for _, e := range held {
		if e.Label == label && e.From <= x && x <= e.To {
			return e.To, true
		}
	}
	return 0, false
}

func (o *Opener) onFetch(r *FetchReply) {
	f := o.fetching
	// Check the epoch too. Request numbers restart with each open, and a reply to an earlier open
	// may arrive late.
	if r.Log != o.cfg.Log || r.Epoch != o.cfg.Epoch {
		return
	}
	c := o.contact(r.Incarnation)
	tail := c != nil && c.tailReq != 0 && r.Req == c.tailReq
	if !tail && (f == nil || c == nil || (r.Req != f.req || r.Incarnation != f.inc) && !f.answeredBy(r)) {
		return
	}
	if r.Status == StatusFenced {
		o.refusedBy(c, r.Status, r.Promised)
	}
	switch {
	case o.finished():
	case tail:
		o.onTail(c, r)
	default:
		o.onRead(c, f, r)
	}
}

// onRead takes the records from c's reply to the recovery read f.
func (o *Opener) onRead(c *contact, f *fetchCall, r *FetchReply) {
	o.fetching, o.fetchTimeout = nil, max(initialRTO, min(maxFetchTimeout, 2*(o.now-f.since)))
	next, bytes := f.from, 0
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
		next, bytes = next+1, bytes+len(rec.Data)
	}
	if next == f.from {
		o.undelivered(c, f, r)
		return
	}
	if c.wasted += o.now - f.asked; next > f.wanted || bytes >= o.cfg.FetchBytes/2 || next-f.from >= maxRefs {
		c.wasted = 0
	}
	o.missing = nil
	o.noteProgress()
	o.advance()
}

// undelivered handles a reply in which c does not deliver the first copy that f asked for.
func (o *Opener) undelivered(c *contact, f *fetchCall, r *FetchReply) {
	c.wasted += max(o.now-f.asked, o.cfg.Patience/4)
	corrected := r.Status == StatusOK && r.ArchivedThrough < MaxLSN && c.correctReply(f.from, f.label, r)
	switch {
	case o.reconsider(c, f):
	case corrected && f.copying:
		o.advance()
	case corrected:
		o.redecide()
	default:
		// Try another source, or wait. With no source left, advance would retry the first one
		// without a pause.
		f.tried[f.inc] = true
		o.missing = fmt.Errorf("LSN %d@%d cannot be read at the node that listed it", f.from, f.label)
		o.fetching = f
		o.sendFetch(f.from, f.to, f.label, f.copying)
	}
}

// correctReply updates c's OpenReply after c failed to deliver its copy of x. It reports whether
// the state of x has changed.
//
// If the node has archived and dropped the copy in the meantime, its archived-through rises. If the
// copy is unreadable, x becomes unknown (P3). If that copy stayed in the list, it would hide
// another node's copy with a lower label and the same bytes, and the open would wait forever.
func (c *contact) correctReply(x LSN, label Epoch, r *FetchReply) bool {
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

// redecide repeats the decision with the current replies. This is safe because nothing has been
// repaired yet.
func (o *Opener) redecide() {
	o.stage, o.fetched = StageFence, nil
	o.decide()
}

// cutPartialBatch lowers T to exclude an incomplete batch at the end of the tail. A writer sends
// each batch whole, so every read quorum has a node with all of a committed batch. A partial batch
// can only have been left by an opener that crashed.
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

// planRepair builds the units that rewrite [R, T] under our epoch. A new segment begins at R.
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
		if u == nil || u.segStart != o.segStart || !o.hasRoom(u, size) ||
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

// hasRoom reports whether a unit of the repair may take a batch of the given size.
func (o *Opener) hasRoom(u *unit, size int) bool {
	limit := o.cfg.BlockBytes
	if len(u.block) > limit || size > limit {
		limit = o.cfg.JoinedBytes
	}
	return len(u.block)+size <= limit
}

func (o *Opener) onAck(a *Ack) {
	c := o.contact(a.Incarnation)
	if c == nil || a.Log != o.cfg.Log || a.Epoch != o.cfg.Epoch {
		return // acks count only from the incarnations that the install records (P7, X9)
	}
	if a.Status == StatusWrongIncarnation { // another node replied from this member's address
		c.refused = a.Status
		return
	}
	c.pace.replyDue = false
	if o.router != nil && c.target {
		o.router.heard(o.cfg.Target.Index(a.Incarnation))
	}
	const _ = AckDrop + 1 - AckEnd // a new AckKind fails to compile here, so that this switch is reviewed
	switch {
	case a.Status != StatusOK:
		o.refusedBy(c, a.Status, a.Promised)
		o.missing = fmt.Errorf("node %s refuses: %w", c.member.Node, Refusal(a.Status))
	case a.Kind == AckAppend && (o.stage == StageFetch || o.stage == StageRepair):
		if no, u := o.unitOf(a); u != nil {
			o.stored(c, no, u)
		}
		o.advance()
	case a.Kind == AckActivate && c.target:
		c.active = true
		if o.stage == StageActivate {
			o.finish()
		}
	}
}

// Installed reports the outcome of the compare-and-swap that PendingInstall requested. A non-nil
// err means that the token is lost. The opener sends Activate only after a successful install (P7,
// H1).
func (o *Opener) Installed(now Time, err error) {
	if o.finished() || o.stage != StageInstall {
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
	o.missing = fmt.Errorf("activation needs %d nodes", o.cfg.TargetQw)
	for i := range o.contacts {
		c := &o.contacts[i]
		if c.target && !c.active {
			o.outbox = append(o.outbox, OpenSend{To: c.member.Node, Msg: &Activate{
				Log: o.cfg.Log, Epoch: o.cfg.Epoch, Nonce: o.cfg.Nonce, Incarnation: c.member.Incarnation,
				Start: o.r, B: o.b, History: o.history, Lost: o.loss.lost.Ranges(), Settings: o.cfg.Settings,
			}})
		}
	}
}

// finish completes the open once Qw nodes of the new ensemble have activated. [R, T] is then
// committed, because Qw nodes of the now recorded ensemble store it under a recorded epoch.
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
		Log:        o.cfg.Log,
		Epoch:      o.cfg.Epoch,
		Nonce:      o.cfg.Nonce,
		Start:      o.r,
		B:          o.b,
		Tail:       o.t,
		Ensemble:   o.cfg.Target,
		Zone:       o.cfg.Zone,
		Qw:         o.cfg.TargetQw,
		History:    o.history,
		Lost:       o.loss.lost.Ranges(),
		Settings:   o.cfg.Settings,
		SegStart:   o.segStart,
		SegOff:     o.segOff,
		BlockBytes: o.cfg.BlockBytes,
		Rules:      o.cfg.Rules,
	}}
}
