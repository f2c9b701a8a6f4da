package appendpath

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// clientRole runs this program as a client. It executes one order per input line and prints one
// reply line.
const clientRole = "client-process"

const recordBytes = 128

// order is one line of input.
type order struct {
	Do string // open, pipeline, callers, open-loop, wait
	// open: the logs to create on all nodes, named Log0, Log1 and so on.
	Log        string
	Count      int
	Durability btrlog.Durability
	Window     int
	Segment    int64
	// For pipeline, one goroutine keeps Depth appends in flight. For callers, Depth goroutines each
	// append and sync one record at a time.
	Depth int
	// pipeline, callers, wait: the size of a record; 0 is recordBytes.
	Bytes int
	// pipeline: stop after this many bytes; 0 means no limit.
	MostBytes int
	// wait: stop when a record takes longer than this to commit.
	Patience time.Duration
	// open-loop: Poisson arrivals per second, each to a random log.
	Rate float64
	Seed uint64
	For  time.Duration
	// open: the value of btrlog.Config.TraceEvery. pipeline: whether to return Traces.
	TraceEvery int
	Traces     bool
}

// answer is one line of output.
type answer struct {
	Error     string
	Committed int // appends that were committed
	Refused   int // append window full: the record was given no LSN
	Offered   int // of an open loop
	Seconds   float64
	P50, P99  float64 // µs, from the call, or the scheduled time of an open loop, to the commit
	P999, Max float64
	Processor float64           // µs of the client's CPU time per commit
	Mallocs   float64           // per commit
	Pauses    int               // of garbage collections
	PauseMax  float64           // µs
	Calls     map[string]uint64 // system calls on the socket
	Sent      uint64            // datagrams
	Traces    []stages          // of this block
	Queue     *queue            // of an open loop of one log
	Stuck     bool              // wait: a record was not committed in time
}

// queue breaks down the latency of an open loop. An append is admitted only if the window has
// space, and commits are in order. So an admitted append waits at most as long as the nodes need
// for one full window. Times are 99th percentiles in µs.
type queue struct {
	Late     float64 // from the scheduled time until the generator came to it
	Admitted float64 // from then to the commit
	Served   float64 // time to commit one window of appends, as a sliding measure
}

type client struct {
	store string
	c     *btrlog.Client         // of most logs
	trace map[int]*btrlog.Client // of others, by TraceEvery
	of    map[string]*btrlog.Client
	logs  map[string][]*btrlog.Writer
	all   []arrival // reused between open loops, so that garbage collection does not disturb them
}

// connect connects a client with the given trace sampling interval.
func (k *client) connect(ctx context.Context, every int) (*btrlog.Client, error) {
	if c := k.trace[every]; c != nil {
		return c, nil
	}
	c, err := btrlog.Connect(ctx,
		btrlog.Config{StoreURL: k.store, Opener: "appendpath", Timeout: time.Minute, TraceEvery: every,
			Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	if err == nil {
		k.trace[every] = c
	}
	return c, err
}

// runClient is the client's process.
func runClient(ctx context.Context, store string) error {
	k := &client{
		store: store,
		trace: map[int]*btrlog.Client{},
		of:    map[string]*btrlog.Client{},
		logs:  map[string][]*btrlog.Writer{},
	}
	defer func() {
		for _, c := range k.trace {
			_ = c.Close() // the process ends
		}
	}()
	var err error
	if k.c, err = k.connect(ctx, 0); err != nil {
		return err
	}
	fmt.Println("ready")
	return load.Answer(func(o order) (*answer, error) {
		a, err := k.do(ctx, &o)
		if err != nil {
			a = &answer{Error: err.Error()}
		}
		return a, nil
	})
}

func (k *client) do(ctx context.Context, o *order) (*answer, error) {
	if o.Do == "open" {
		return &answer{}, k.open(ctx, o)
	}
	ws := k.logs[o.Log]
	if len(ws) == 0 {
		return nil, fmt.Errorf("no log %s", o.Log)
	}
	c, from := k.of[o.Log], ws[0].Committed()
	m := begin(c)
	var took []time.Duration
	var a answer
	if o.Bytes == 0 {
		o.Bytes = recordBytes
	}
	var all []arrival
	var err error
	switch o.Do {
	case "pipeline":
		took, err = pipeline(ctx, ws[0], o)
	case "wait":
		took, a.Stuck, err = wait(ctx, ws[0], o)
	case "callers":
		took, err = callers(ctx, ws, o)
	case "open-loop":
		all, a.Offered, a.Refused, err = k.openLoop(ctx, ws, o)
		took = latencies(all)
	default:
		err = fmt.Errorf("unknown order %q", o.Do)
	}
	if err != nil {
		return nil, err
	}
	m.end(&a, took)
	if len(all) > 0 && len(ws) == 1 {
		a.Queue = queueOf(all, ws[0].Info().Window) // not part of the block's time
	}
	if o.Traces {
		a.Traces, err = traced(ctx, c, ws[0], ws[0].Info().WriteQuorum, from)
	}
	return &a, err
}

// open creates and opens logs, several at a time.
func (k *client) open(ctx context.Context, o *order) error {
	c, err := k.connect(ctx, o.TraceEvery)
	if err != nil {
		return err
	}
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	n := len(nodes)
	ws, errs := make([]*btrlog.Writer, o.Count), make([]error, o.Count)
	var wg sync.WaitGroup
	next := atomic.Int64{}
	for range min(o.Count, 16) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(o.Count); i = next.Add(1) - 1 {
				name := fmt.Sprintf("%s%d", o.Log, i)
				if _, errs[i] = c.Create(ctx, name, btrlog.LogOptions{
					Replicas:     n,
					WriteQuorum:  n/2 + 1,
					Durability:   o.Durability,
					Window:       o.Window,
					SegmentBytes: o.Segment,
				}); errs[i] == nil {
					ws[i], errs[i] = c.OpenWriter(ctx, name, btrlog.WriterOptions{})
				}
			}
		})
	}
	wg.Wait()
	k.logs[o.Log], k.of[o.Log] = ws, c
	return errors.Join(errs...)
}

// wait appends and syncs one record at a time. It stops early and reports that it is stuck if a
// record takes longer than the order's patience.
func wait(ctx context.Context, w *btrlog.Writer, o *order) (took []time.Duration, stuck bool, err error) {
	record := make([]byte, o.Bytes)
	for began := time.Now(); time.Since(began) < o.For && !stuck; {
		at := time.Now()
		once, cancel := context.WithTimeout(ctx, o.Patience)
		lsn, err := w.Append(once, record)
		if err == nil {
			err = w.Sync(once, lsn)
		}
		stuck = err != nil && once.Err() != nil
		cancel()
		if err != nil && !stuck {
			return nil, false, err
		}
		took = append(took, time.Since(at))
	}
	return took, stuck, nil
}

// pipeline keeps Depth appends in flight. A record's latency ends when this goroutine sees the
// commit.
func pipeline(ctx context.Context, w *btrlog.Writer, o *order) ([]time.Duration, error) {
	depth, most := o.Depth, o.MostBytes
	if most == 0 {
		most = math.MaxInt
	}
	began := time.Now()
	took, given := make([]time.Duration, 0, 1<<16), make([]time.Duration, depth)
	record := make([]byte, o.Bytes)
	var first, last, seen btrlog.LSN
	see := func() {
		at := time.Since(began)
		for c := min(w.Committed(), last); seen < c; {
			seen++
			took = append(took, at-given[int(seen)%depth])
		}
	}
	for at := time.Duration(0); at < o.For && most > 0; at = time.Since(began) {
		lsn, err := w.Append(ctx, record)
		if err != nil {
			return nil, err
		}
		most -= len(record)
		if first == 0 {
			first, seen = lsn, lsn-1
		}
		given[int(lsn)%depth], last = at, lsn
		if lsn < first+btrlog.LSN(depth-1) {
			continue
		}
		if err := w.Sync(ctx, lsn-btrlog.LSN(depth-1)); err != nil {
			return nil, err
		}
		see()
	}
	err := w.Sync(ctx, last)
	see()
	return took, err
}

// callers runs Depth goroutines that each append and sync one record at a time.
func callers(ctx context.Context, ws []*btrlog.Writer, o *order) ([]time.Duration, error) {
	n := o.Depth
	took, errs := make([][]time.Duration, n), make([]error, n)
	var wg sync.WaitGroup
	began := time.Now()
	for i := range n {
		wg.Go(func() {
			w, record := ws[i%len(ws)], make([]byte, o.Bytes)
			took[i] = make([]time.Duration, 0, 1<<13)
			for at := time.Duration(0); at < o.For && errs[i] == nil; {
				lsn, err := w.Append(ctx, record)
				if err == nil {
					err = w.Sync(ctx, lsn)
				}
				errs[i] = err
				then := time.Since(began)
				took[i] = append(took[i], then-at)
				at = then
			}
		})
	}
	wg.Wait()
	return slices.Concat(took...), errors.Join(errs...)
}

// arrival is a record that an open loop has appended to a log, and whose commit it is waiting for.
type arrival struct {
	log                   int // an index, so that the garbage collector need not scan arrivals
	lsn                   btrlog.LSN
	due, given, committed time.Duration // when it was due, when the generator woke for it, and when its commit was seen
}

func latencies(all []arrival) []time.Duration {
	took := make([]time.Duration, len(all))
	for i := range all {
		took[i] = all[i].committed - all[i].due
	}
	return took
}

func queueOf(all []arrival, window int) *queue {
	var q queue
	for _, x := range []struct {
		to   *float64
		from int
		of   func(i int) time.Duration
	}{
		{&q.Late, 0, func(i int) time.Duration { return all[i].given - all[i].due }},
		{&q.Admitted, 0, func(i int) time.Duration { return all[i].committed - all[i].given }},
		{&q.Served, window, func(i int) time.Duration { return all[i].committed - all[i-window].committed }},
	} {
		if x.from >= len(all) {
			continue
		}
		v := make([]time.Duration, 0, len(all)-x.from)
		for i := x.from; i < len(all); i++ {
			v = append(v, x.of(i))
		}
		slices.Sort(v)
		*x.to = micro(stats.AtSorted(v, 0.99))
	}
	return &q
}

// openLoop appends with Poisson arrivals, regardless of replies. An append that finds the window
// full counts as refused. One goroutine sends and sleeps in the kernel between arrivals. Another
// waits for the commits in order.
func (k *client) openLoop(
	ctx context.Context, ws []*btrlog.Writer, o *order,
) (all []arrival, offered, refused int, err error) {
	rng := rand.New(rand.NewPCG(o.Seed, 1))
	if most := 1024 + int(2*o.Rate*o.For.Seconds()); cap(k.all) < most {
		k.all = make([]arrival, 0, most)
	}
	all = k.all[:0]
	room := all[:cap(all)]
	sent := make(chan int, cap(all)) // indexes into all of the submitted appends
	failed := make(chan error, 1)
	began := time.Now()
	go func() {
		defer close(failed)
		for i := range sent {
			a := &room[i]
			if w := ws[a.log]; w.Committed() < a.lsn {
				if err := w.Sync(ctx, a.lsn); err != nil {
					failed <- err
					for range sent {
					}
					return
				}
			}
			a.committed = time.Since(began)
		}
	}()
	least := 50 * time.Microsecond // arrivals within this time share one wake-up
	if o.Rate < 10_000 {
		least = 0
		defer load.Pace()()
	}
	record := make([]byte, recordBytes)
	sleep := func(d time.Duration) { load.Sleep(max(d, least)) }
	err = load.Offer(ctx, began, load.Poisson(rng, o.Rate, o.For), sleep, func(due, woke time.Duration) error {
		offered++
		log := 0
		if len(ws) > 1 {
			log = rng.IntN(len(ws))
		}
		lsn, err := ws[log].TryAppend(record)
		e, _ := err.(*btrlog.Error) // all errors have this type; errors.Is would allocate
		switch {
		case e != nil && e.Kind == btrlog.ErrWindowFull:
			refused++
		case err != nil:
			return err
		case len(all) == cap(all):
			return fmt.Errorf("more than %d arrivals", cap(all))
		default:
			// never reallocates, so the waiting goroutine sees the entry
			all = append(all, arrival{log: log, lsn: lsn, due: due, given: max(woke, due)})
			sent <- len(all) - 1
		}
		return nil
	})
	close(sent)
	return all, offered, refused, errors.Join(err, <-failed) // also waits for the other goroutine
}

// meter contains the counters at the start of a block.
type meter struct {
	c      *btrlog.Client
	at     time.Time
	cpu    time.Duration
	memory runtime.MemStats
	calls  map[string]uint64
	sent   uint64
}

func begin(c *btrlog.Client) *meter {
	m := &meter{c: c}
	m.calls, m.sent = calls(c)
	runtime.ReadMemStats(&m.memory)
	m.cpu, m.at = load.OwnCPUTime(), time.Now()
	return m
}

func (m *meter) end(a *answer, took []time.Duration) {
	n := float64(max(1, len(took)))
	a.Committed, a.Seconds = len(took), time.Since(m.at).Seconds()
	a.Processor = micro(load.OwnCPUTime()-m.cpu) / n
	before := m.memory
	runtime.ReadMemStats(&m.memory)
	a.Mallocs = float64(m.memory.Mallocs-before.Mallocs) / n
	a.Pauses = int(m.memory.NumGC - before.NumGC)
	for i := before.NumGC; i < m.memory.NumGC && m.memory.NumGC-i <= 256; i++ {
		a.PauseMax = max(a.PauseMax, float64(m.memory.PauseNs[i%256])/1e3)
	}
	now, sent := calls(m.c)
	a.Calls, a.Sent = map[string]uint64{}, sent-m.sent
	for k, v := range now {
		a.Calls[k] = v - m.calls[k]
	}
	a.latencies(took)
}

// latencies sets the quantiles of an answer.
func (a *answer) latencies(took []time.Duration) {
	slices.Sort(took)
	at := func(q float64) float64 { return micro(stats.AtSorted(took, q)) }
	a.P50, a.P99, a.P999, a.Max = at(0.5), at(0.99), at(0.999), at(1)
}

// calls reads the client's counters.
func calls(c *btrlog.Client) (byKind map[string]uint64, sent uint64) {
	byKind = map[string]uint64{}
	for _, f := range c.Metrics() {
		for _, s := range f.Samples {
			switch {
			case f.Desc.Name == "btrlog_client_system_calls_total":
				byKind[s.Labels[0]] += uint64(s.Value)
			case f.Desc.Name == "btrlog_client_datagrams_total" && s.Labels[0] == "sent":
				sent = uint64(s.Value)
			}
		}
	}
	return byKind, sent
}

func micro(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }
