package takeover

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Never is a time that no clock reaches.
const Never = protocol.Time(math.MaxInt64)

// Call runs the opener of one attempt. Its Link delivers replies and ticks, from any goroutine. The
// caller of the open meanwhile makes the requests to the store, which block.
type Call struct {
	attempt  *attempt
	link     Link
	deadline func() protocol.Time
	moved    func() // postpones the deadline

	mu        sync.Mutex
	opener    *protocol.Opener
	sends     []protocol.OpenSend
	requests  storeRequests
	installed *protocol.Install
	clock     stageClock
	abstained abstentions
	stranded  bool
	reported  string // the last argument of AcceptLoss.Waiting
	unread    error  // why the last read of the archive gave no answer
	closed    bool   // the call has ended, and must send nothing more
}

// storeRequests are the opener's pending requests to the object store.
type storeRequests struct {
	install   *protocol.Install
	listAfter *protocol.LSN
	read      *protocol.ArchiveRead
	check     bool // of the log's record
}

// call fences the nodes, repairs the tail, installs the epoch, and waits until a quorum has
// activated it.
func (a *attempt) call(ctx context.Context, cfg protocol.OpenerConfig) (*Result, error) {
	c := &Call{
		attempt:  a,
		deadline: func() protocol.Time { return a.host.Deadline(ctx) },
		moved:    func() { timelimit.Moved(ctx) },
	}
	c.link = a.host.Dial(ctx, a.layout.members(), &cfg)
	defer c.close()
	cfg.Deadline = c.deadline()
	var err error
	if c.opener, err = protocol.NewOpener(cfg); err != nil {
		return nil, failure.Invalid(a.op, a.name, "%v", err)
	}
	if a.mayRetry {
		c.abstained = abstentions{target: a.layout.target, quorum: a.layout.qw}
	}

	c.reached(Fencing)
	c.clock.since = a.host.Now()
	c.clock.times.Token = time.Duration(c.clock.since - a.began)
	c.opener.Start(c.clock.since)
	c.link.Attach(c)
	// A writer watches its own moves, and a loss must not be recorded twice.
	if a.mayRetry && a.mayRescue() && a.live == nil && a.gate == nil {
		defer a.host.Beside(ctx, c.watchTarget).Stop()
	}

	rec, err := c.drive(ctx)
	if asksForRetry(err) {
		return nil, err
	}
	if err != nil {
		return nil, c.explain(ctx, a.fencedElsewhere(ctx, err))
	}
	return c.result(rec), nil
}

func (c *Call) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.link.Close()
}

func (c *Call) result(rec *meta.LogRecord) *Result {
	a := c.attempt
	for _, n := range c.Status().Disputed {
		a.host.Warn("btrlog: a node reported records as committed that a read quorum does not have; it or another "+
			"node is faulty, or a writer sent a false watermark", "log", a.name, "node", string(n))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock.enter(a.host.Now(), c.opener.Stage()) // the receiver of the last reply may not have done this yet
	return &Result{Metadata: *rec, Opened: c.opener.Result(), Times: c.clock.times, Link: c.link}
}

// drive makes the requests until the opener succeeds or fails. It returns the installed record.
func (c *Call) drive(ctx context.Context) (*meta.LogRecord, error) {
	rec := &c.attempt.raised.Record
	c.link.Push()
	for {
		todo, over, err := c.takeRequests()
		if over {
			return rec, err
		}
		if todo == (storeRequests{}) {
			if !c.link.Wait(ctx) {
				return nil, c.expire(ctx)
			}
			continue
		}

		c.queryArchive(ctx, todo)
		if todo.check && todo.install == nil { // the install makes the same check
			c.checkRecord(ctx)
		}
		if todo.install != nil {
			installed, ok := c.install(ctx, todo.install)
			if ok && c.attempt.successor != "" {
				return installed, nil // this epoch is over, so only the successor can tell the nodes
			}
			if ok {
				rec = installed
			}
		}
		c.link.Push()
	}
}

func (c *Call) takeRequests() (todo storeRequests, over bool, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	todo, c.requests = c.requests, storeRequests{}
	switch {
	case c.opener.Err() != nil, c.opener.Result() != nil:
		return todo, true, c.opener.Err()
	case c.stranded:
		return todo, true, ErrStranded
	case todo.install == nil && c.abstained.tooMany(c.attempt.host.Now()):
		return todo, true, ErrAbstained
	}
	return todo, false, nil
}

// expire returns the error of a call whose context has ended. The opener has the same deadline,
// and its error has more detail.
func (c *Call) expire(ctx context.Context) error {
	if !errors.Is(ctx.Err(), context.Canceled) {
		c.Tick(Never)
		if err := c.Status().Err; err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// A store that allows one write a second to an object delays the second write of every open.
// Standbys would take that for silence, and fence each other in turn. So the opener repeats its
// Open meanwhile. The time is limited, so that a standby replaces an opener whose store hangs.
const (
	presentEvery = 100 * time.Millisecond
	presentFor   = 3 * time.Second
)

// install makes the compare-and-swap of P7, and tells the opener its outcome.
func (c *Call) install(ctx context.Context, in *protocol.Install) (_ *meta.LogRecord, ok bool) {
	a := c.attempt
	c.reached(Installing)
	defer a.host.Beside(ctx, c.stayPresent).Stop()
	log, err := a.install(ctx, in)

	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.installed = in
	}
	if err != nil || a.successor == "" {
		c.opener.Installed(a.host.Now(), err)
	}
	return &log.Record, err == nil
}

func (c *Call) stayPresent(ctx context.Context) {
	for range presentFor / presentEvery {
		if c.attempt.host.Sleep(ctx, presentEvery) != nil {
			return
		}
		c.link.Repeat(c.Open())
	}
}

// Open returns the request for a node's promise.
func (c *Call) Open() *protocol.Open { return openOf(&c.attempt.raised.Record) }

func openOf(rec *meta.LogRecord) *protocol.Open {
	return &protocol.Open{Log: rec.ID, Epoch: rec.Epoch, Nonce: rec.Owner().Short(), Req: uint64(rec.Epoch),
		Name: rec.Name}
}

// checkRecord reads the log's metadata after a node has said that the open is fenced or the log
// deleted. If the read fails, the open continues without that node.
func (c *Call) checkRecord(ctx context.Context) {
	a := c.attempt
	if rec, err := a.catalog.OnRecord(ctx, protocol.Lookup{Log: a.raised.Record.ID, Name: a.name}); err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.opener.RecordSeen(rec.Epoch, rec.State == protocol.RecordDeleted)
	}
}

// queryArchive lists and reads what the opener needs to check a node's report or to declare a loss.
func (c *Call) queryArchive(ctx context.Context, todo storeRequests) {
	if todo.listAfter == nil && todo.read == nil {
		return
	}
	host, rec := c.attempt.host, &c.attempt.raised.Record
	arch, scan, err := host.Archive(rec.ID)
	if todo.listAfter != nil {
		var objects []protocol.ArchivedObject
		if err == nil {
			objects, err = arch.ListGenuine(ctx, rec.ID, *todo.listAfter)
		}
		c.mu.Lock()
		c.opener.Listed(host.Now(), objects, err)
		c.mu.Unlock()
	}
	if todo.read != nil {
		fetch := todo.read.Fetch
		reply := &protocol.FetchReply{Log: rec.ID, Epoch: rec.Epoch, Req: fetch.Req, Incarnation: fetch.Incarnation,
			Status: protocol.StatusUnavailable}
		if err == nil {
			err = archive.Answer(ctx, scan, todo.read, reply)
		}
		c.mu.Lock()
		if ctx.Err() == nil {
			c.unread = err
		}
		c.opener.Handle(host.Now(), reply)
		c.mu.Unlock()
	}
}

// Handle takes a node's reply.
func (c *Call) Handle(now protocol.Time, m protocol.Reply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rec := &c.attempt.raised.Record
	if r, ok := m.(*protocol.OpenReply); ok && r.Log == rec.ID && r.Epoch == rec.Epoch {
		c.abstained.note(now, r)
	}
	c.opener.Handle(now, m)
}

// Tick repeats the requests that have timed out, and fails the open at its deadline.
func (c *Call) Tick(now protocol.Time) {
	deadline := c.deadline()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.opener.Postpone(deadline)
	c.opener.Tick(now)
	c.reportWaiting()
}

// Advance passes the opener's messages to send, together with the time of the next Tick, or Never.
// They are valid until send returns, which must not use the Call. Advance reports whether Link.Wait
// must return.
func (c *Call) Advance(now protocol.Time, send func(sends []protocol.OpenSend, tick protocol.Time)) (wake bool) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return false
	}
	stage := c.opener.Stage()
	c.clock.enter(c.attempt.host.Now(), stage)
	if c.opener.Advanced() {
		c.moved()
	}
	c.sends = c.opener.Sends(c.sends[:0])
	c.collectRequests()

	tick := c.opener.NextTick()
	over := c.opener.Result() != nil || c.opener.Err() != nil || c.stranded || c.abstained.tooMany(now)
	if over {
		tick = Never
	}
	send(c.sends, tick)
	clear(c.sends)
	wake = over || c.requests != storeRequests{}
	c.mu.Unlock()

	if stage == protocol.StageFetch || stage == protocol.StageRepair {
		c.reached(Fenced)
	}
	return wake
}

func (c *Call) collectRequests() {
	if in := c.opener.PendingInstall(); in != nil {
		c.requests.install = in
	}
	if after, ok := c.opener.PendingListing(); ok {
		c.requests.listAfter = &after
	}
	if r := c.opener.PendingRead(); r != nil {
		c.requests.read = r
	}
	c.requests.check = c.opener.NeedsRecordCheck() || c.requests.check
}

func (c *Call) reached(step Step) {
	if a := c.attempt; a.live != nil {
		a.live.Reached(step, a.raised.Record.Epoch, a.layout.target)
	}
}

// Status is how far a Call has come.
type Status struct {
	Stage     protocol.Stage
	Err       error             // the opener's
	Installed *protocol.Install // nil until it is on record
	Disputed  []protocol.NodeID
}

// Status returns the present status.
func (c *Call) Status() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Status{Stage: c.opener.Stage(), Err: c.opener.Err(), Installed: c.installed, Disputed: c.opener.Disputed()}
}

// TakeFallbacks returns how often forwarded messages went unanswered since the last call.
func (c *Call) TakeFallbacks() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.opener.TakeFallbacks()
}
