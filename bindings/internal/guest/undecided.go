package guest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
)

// A record is undecided if its writer has ended before it knew of the commit. The next open of the
// log keeps or drops it. That must never happen in silence, so the error of a close says how many
// such records there are. If that error reaches nobody, or if the process exits without a close, it
// goes to standard error.

// exitPatience is short, because a program may be exiting after Ctrl-C.
const exitPatience = time.Second

// untold has the writers that may yet leave records undecided, and the errors about such records
// that the host has not received.
var untold = struct {
	sync.Mutex
	writers map[*writer]btrlog.LSN // up to which the host has been told
	errors  []*btrlog.Error
}{writers: map[*writer]btrlog.LSN{}}

// undecided is the cause of an error that leaves records in flight.
type undecided struct {
	records btrlog.LSN
	cause   error // or nil
}

func (u undecided) Error() string {
	text := fmt.Sprintf("%d records are undecided until the log is opened again", u.records)
	if u.records == 1 {
		text = "1 record is undecided until the log is opened again"
	}
	if u.cause != nil {
		text += ": " + u.cause.Error()
	}
	return text
}

func (u undecided) Unwrap() error { return u.cause }

// enrol makes an exit, or the close of the client, wait for the writer's records. retire ends that.
func (w *writer) enrol() {
	untold.Lock()
	defer untold.Unlock()
	if !w.closed.Load() { // its client may have been closed since the open
		untold.writers[w] = 0
	}
}

func (w *writer) retire() {
	untold.Lock()
	defer untold.Unlock()
	delete(untold.writers, w)
}

// noteFailedSync remembers that the host knows of the records with which its writer has ended.
func (w *writer) noteFailedSync(err error) {
	if w.Err() == nil {
		return
	}
	untold.Lock()
	defer untold.Unlock()
	if told, open := untold.writers[w]; open {
		untold.writers[w] = max(told, Details(err).To)
	}
}

// count adds the number of undecided records to an error, if it has some. It reports whether they
// are news to the host. Then the error must go to Told or to Announce.
func (w *writer) count(err error) (news bool, _ error) {
	if err == nil {
		return false, nil
	}
	e := *Details(err)
	if !e.Unknown || e.From == 0 {
		return false, err
	}
	e.Op = "close"
	e.Retryable = false
	e.Err = undecided{records: e.To - e.From + 1, cause: e.Err}
	untold.Lock()
	defer untold.Unlock()
	told, open := untold.writers[w]
	if !open || told >= e.To {
		return false, &e
	}
	untold.writers[w] = e.To
	untold.errors = append(untold.errors, &e)
	return true, &e
}

// settle waits for the records that the writers have been given so far. It returns an error for
// each writer that has some undecided, unless the host knows them.
func settle(ctx context.Context, writers []*writer) (failures []error) {
	for _, w := range writers {
		place := w.line.join()
		_ = place.await(ctx) // appends still wait only behind records in flight, which Sync reports
		place.leave()
		last := w.Info().Next - 1
		if last <= w.Committed() {
			continue
		}
		news, err := w.count(w.Sync(ctx, last))
		if news {
			failures = append(failures, err)
		}
	}
	return failures
}

// summarize turns the results of settle into one error, which names the first log in its fields.
func summarize(failures []error) error {
	if len(failures) == 0 {
		return nil
	}
	untold.Lock()
	defer untold.Unlock()
	first := *Details(failures[0])
	own, _ := errors.AsType[undecided](first.Err)
	total := btrlog.LSN(0)
	for _, err := range failures {
		e := Details(err)
		total += e.To - e.From + 1
		untold.errors = slices.DeleteFunc(untold.errors, func(other *btrlog.Error) bool { return other == e })
	}
	if len(failures) > 1 {
		own.cause = fmt.Errorf("%d of them are in this log, and the rest in %d more", own.records, len(failures)-1)
	}
	first.Err = undecided{records: total, cause: own.cause}
	untold.errors = append(untold.errors, &first)
	return &first
}

// Told says that the host has received an error.
func Told(err error) { deliver(err, false) }

// Announce prints an error that nobody will receive, if it is news of undecided records.
func Announce(err error) { deliver(err, true) }

// deliver takes an error off the list of untold ones, so that each is reported once.
func deliver(err error, printed bool) {
	e, ok := err.(*btrlog.Error)
	if !ok || !e.Unknown {
		return
	}
	untold.Lock() // also while it prints, so that an exit waits for the message
	defer untold.Unlock()
	i := slices.Index(untold.errors, e)
	if i < 0 {
		return
	}
	untold.errors = slices.Delete(untold.errors, i, i+1)
	if printed {
		_, _ = fmt.Fprintln(os.Stderr, e) // there is no other place to say it
	}
}

// BeforeExit implements btrlog_before_exit.
func BeforeExit() {
	ctx, cancel := context.WithTimeout(context.Background(), exitPatience)
	defer cancel()
	settle(ctx, writersOf(nil))
	untold.Lock()
	left := slices.Clone(untold.errors)
	untold.Unlock()
	for _, e := range left {
		Announce(e)
	}
}

// writersOf returns the open writers of a client, or of all if it is nil.
func writersOf(c *client) (writers []*writer) {
	untold.Lock()
	defer untold.Unlock()
	for w := range untold.writers {
		if c == nil || w.client == c {
			writers = append(writers, w)
		}
	}
	return writers
}
