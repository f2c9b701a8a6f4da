package guest

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/btrlog/btrlog/lst"
)

// Event is a report from the worker to the host, sent as one line of JSON. The worker first reports
// the store's contents, and then each completed commit.
type Event struct {
	// Kind determines which other fields are set:
	//   - "record": Stream contains Data at sequence From.
	//   - "stream": From is the trim point of Stream, and To is its EOF.
	//   - "opened": Text is the recovery report.
	//   - "failed": Text is the error that stopped the worker.
	//   - "trim": the worker is about to trim Stream below From.
	//   - "ack": the batch between From and To in Stream was acknowledged. Forced tells whether the
	//     commit was forced, and Segment and Offset give the batch's location.
	Kind    string `json:"k"`
	Stream  int    `json:"s,omitempty"`
	From    uint64 `json:"f,omitempty"`
	To      uint64 `json:"t,omitempty"`
	Forced  bool   `json:"d,omitempty"`
	Segment uint32 `json:"g,omitempty"`
	Offset  int64  `json:"o,omitempty"`
	Data    []byte `json:"p,omitempty"`
	Text    string `json:"x,omitempty"`
}

// A style selects the worker's write pattern.
const (
	// StyleCommit runs several goroutines, each with its own stream. All but one of them make
	// forced commits.
	StyleCommit = "commit"
	// StylePipeline keeps several prepared writes in flight from a single owner.
	StylePipeline = "pipeline"
	// StyleURing and StyleThreads overlap writes through an lst.Pipeline with that kind of queue.
	StyleURing, StyleThreads = "uring", "threads"
	// StyleSoft is like StyleCommit, but no commit is forced.
	StyleSoft = "soft"
	// StyleClaim is like StyleSoft, but falsely reports every commit as forced. Control experiments
	// use it to prove that data loss is detected.
	StyleClaim = "claim"
)

// The host needs these worker settings to check the results.
const (
	WorkerStreams      = 3
	WorkerSegmentBytes = 256 << 10
	WorkerInterval     = time.Second // snapshot interval; bounds the loss of unforced commits
	keepRecords        = 1500        // of a stream, before it is trimmed
	inFlight           = 6
)

type worker struct {
	store *lst.Store
	style string
	run   uint64
	soft  bool // buffered mode, in which a completed write is not durable yet

	mu  sync.Mutex
	out *bufio.Writer
}

// Worker runs until it is killed, or until the host ends the connection.
func Worker(args []string) error {
	f := flag.NewFlagSet("worker", flag.ContinueOnError)
	host := f.String("host", "", "address of the host")
	dir := f.String("dir", "", "directory of the store")
	mode := f.String("mode", "direct", "direct or buffered")
	style := f.String("style", StyleCommit, "write pattern; if empty, only report the store's contents")
	run := f.Uint64("run", 0, "number of this run")
	if err := f.Parse(args); err != nil {
		return err
	}
	c, err := net.DialTimeout("tcp", *host, 20*time.Second)
	if err != nil {
		return err
	}
	w := &worker{style: *style, run: *run, out: bufio.NewWriter(c), soft: *mode == "buffered"}
	opt := lst.Options{SegmentBytes: WorkerSegmentBytes, SnapshotInterval: WorkerInterval}
	if *mode == "direct" {
		opt.Mode = lst.Direct
	}
	s, report, err := lst.Open(*dir, opt)
	if err != nil {
		_ = w.report(Event{Kind: "failed", Text: err.Error()}) // the host also sees the end of the connection
		return err
	}
	w.store = s
	if err := w.dump(report); err != nil {
		return err
	}
	switch *style {
	case "":
		return nil // without Close, which would write
	case StylePipeline:
		return w.pipeline()
	case StyleURing, StyleThreads:
		return w.overlap()
	}
	failed := make(chan error, WorkerStreams)
	for stream := 1; stream <= WorkerStreams; stream++ {
		go func() { failed <- w.commits(stream) }()
	}
	return <-failed
}

func (w *worker) report(e Event) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := json.NewEncoder(w.out).Encode(e); err != nil {
		return err
	}
	return w.out.Flush()
}

func streamID(n int) (id lst.StreamID) {
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

func (w *worker) dump(report lst.RecoveryReport) error {
	v := w.store.View()
	for n := 1; n <= WorkerStreams; n++ {
		st, ok := v.Stat(streamID(n))
		if !ok {
			continue
		}
		it := v.Range(streamID(n), st.Trim, st.EOF)
		for it.Next() {
			if err := w.report(Event{Kind: "record", Stream: n, From: it.Seq(), Data: it.Value()}); err != nil {
				return err
			}
		}
		if err := it.Err(); err != nil {
			return errors.Join(err, w.report(Event{Kind: "failed", Text: err.Error()}))
		}
		if err := w.report(Event{Kind: "stream", Stream: n, From: st.Trim, To: st.EOF}); err != nil {
			return err
		}
	}
	return w.report(Event{
		Kind: "opened",
		Text: fmt.Sprintf("%d records behind snapshot %d, cut %d bytes at %s:%d (%s), direct %v",
			report.ReplayedRecords, report.Snapshot,
			report.CutBytes, report.CutFile, report.CutOffset, report.CutReason, report.Direct),
	})
}

// fill puts the next batch of a stream together: 1 to 4 records.
func (w *worker) fill(b *lst.Batch, stream int, next uint64) (end uint64) {
	b.Reset()
	end = next + 1 + (next+w.run)%4
	for seq := next; seq < end; seq++ {
		b.Append(streamID(stream), seq, Payload(Tag(w.run, stream, next, end), seq))
	}
	return end
}

// Tag returns the payload tag for a batch. The tag identifies the run and the batch that wrote a
// record.
func Tag(run uint64, stream int, first, end uint64) uint64 {
	return run<<40 | uint64(stream)<<32 | (end-first)<<24 | first&0xffffff
}

// TagRun decodes a value returned by Tag.
func TagRun(tag uint64) (run uint64, batch uint64, first uint64) {
	return tag >> 40, tag >> 24 & 0xff, tag & 0xffffff
}

// next returns the stream's next sequence.
func (w *worker) next(stream int) uint64 {
	if st, ok := w.store.View().Stat(streamID(stream)); ok {
		return st.EOF
	}
	return 1
}

func (w *worker) commits(stream int) error {
	var b lst.Batch
	d, claim := lst.Forced, true
	switch {
	case w.style == StyleClaim:
		d = lst.Acknowledged
	case w.style == StyleSoft, stream == WorkerStreams:
		d, claim = lst.Acknowledged, false
	}
	trimmed := uint64(0)
	for next := w.next(stream); ; {
		end := w.fill(&b, stream, next)
		at, err := w.store.Commit(&b, d)
		if errors.Is(err, lst.ErrNoSpace) {
			time.Sleep(time.Millisecond) // the next segment is being made
			continue
		}
		if err != nil {
			return err
		}
		if err := w.report(Event{
			Kind:    "ack",
			Stream:  stream,
			From:    next,
			To:      end,
			Forced:  claim,
			Segment: at.Segment,
			Offset:  at.Offset,
		}); err != nil {
			return err
		}
		if next = end; next > trimmed+2*keepRecords {
			trimmed = next - keepRecords
			if err := w.trim(&b, stream, trimmed, d); err != nil {
				return err
			}
			if _, err := w.store.Reclaim(); err != nil {
				return err
			}
		}
		if d == lst.Acknowledged {
			time.Sleep(2 * time.Millisecond) // so that the page cache does not run far ahead of the disk
		}
	}
}

// trim notifies the host before trimming, because the records may be gone afterwards.
func (w *worker) trim(b *lst.Batch, stream int, before uint64, d lst.Durability) error {
	if err := w.report(Event{Kind: "trim", Stream: stream, From: before}); err != nil {
		return err
	}
	b.Reset()
	b.Trim(streamID(stream), before)
	_, err := w.store.Commit(b, d)
	return err
}

// prepared is a write in flight.
type prepared struct {
	batch *lst.Batch
	write lst.Write
	event Event
	err   error
}

// pipeline keeps several writes in flight and acknowledges them in order. In
// direct mode a completed write is durable. In buffered mode it calls Sync after every tenth batch.
func (w *worker) pipeline() error {
	var next [WorkerStreams + 1]uint64
	for n := 1; n <= WorkerStreams; n++ {
		next[n] = w.next(n)
	}
	free := make([]*lst.Batch, inFlight)
	for i := range free {
		free[i] = new(lst.Batch)
	}
	done := make(chan *prepared, inFlight)
	waiting := make(map[uint64]*prepared) // by ticket, until all before it are complete
	acked, flying, count := uint64(0), 0, 0
	var unsynced []Event
	complete := func(p *prepared) error {
		flying--
		if err := w.store.Complete(p.write, p.err); err != nil {
			return err
		}
		free = append(free, p.batch)
		waiting[p.write.Ticket] = p
		for last := w.store.Completed(); acked < last; {
			acked++
			p := waiting[acked]
			if p == nil {
				continue // not one of ours: the store's own
			}
			delete(waiting, acked)
			if w.soft {
				unsynced = append(unsynced, p.event)
			} else if err := w.report(p.event); err != nil {
				return err
			}
		}
		return nil
	}
	for {
		for len(free) == 0 {
			if err := complete(<-done); err != nil {
				return err
			}
		}
		stream := 1 + count%WorkerStreams
		p := &prepared{batch: free[len(free)-1]}
		end := w.fill(p.batch, stream, next[stream])
		var err error
		p.write, err = w.store.Prepare(p.batch)
		if errors.Is(err, lst.ErrNoSpace) {
			time.Sleep(time.Millisecond)
			continue
		}
		if err != nil {
			return err
		}
		free = free[:len(free)-1]
		p.event = Event{
			Kind:    "ack",
			Stream:  stream,
			From:    next[stream],
			To:      end,
			Forced:  true,
			Segment: p.write.Location.Segment,
			Offset:  p.write.Location.Offset,
		}
		next[stream] = end
		flying++
		go func() {
			p.err = p.write.Execute()
			done <- p
		}()
		if count++; w.soft && count%10 == 0 {
			for flying > 0 {
				if err := complete(<-done); err != nil {
					return err
				}
			}
			if err := w.store.Sync(); err != nil {
				return err
			}
			for _, e := range unsynced {
				if err := w.report(e); err != nil {
					return err
				}
			}
			unsynced = unsynced[:0]
		}
	}
}
