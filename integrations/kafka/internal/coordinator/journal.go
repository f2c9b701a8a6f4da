package coordinator

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/own"
)

const (
	version = 2 // the first byte of each record; a table has 1
	// replaySlack is how many records an open may read beyond four for each entry.
	replaySlack = 4096
	// historyRecords stay in the log behind what an open needs. A recovery finds the commits there
	// that other logs may have lost.
	historyRecords = 250_000
	maxRecordBytes = 6 << 20
	appendPatience = 30 * time.Second
)

var errLarge = fmt.Errorf("%w The transaction has too many offsets", kerr.InvalidCommitOffsetSize)

// header is in every record, so that the last one is enough to open the log.
type header struct {
	// From is where a replay finds all entries.
	From btrlog.LSN `json:"from"`
	// Number is the last that was given to a transaction or a commit.
	Number int64 `json:"number"`
	// Settled is the highest commit that is known to this log or was judged by a recovery.
	Settled int64 `json:"settled"`
	// Crossed ends the last gap in this log for which a recovery has run.
	Crossed btrlog.LSN `json:"crossed,omitempty"`
	// Recovered is when the last recovery has ended. It has judged the commits after Judged.
	Recovered time.Time `json:"recovered,omitzero"`
	Judged    int64     `json:"judged,omitempty"`
}

// repairsSafeAfter is when a recovery's repairs are taken to be archived and mirrored.
const repairsSafeAfter = time.Hour

// beyondDoubt returns the commit after which a recovery must judge. A second loss can take the
// repairs of the first, and leave the record which says that they were made.
func (h header) beyondDoubt() int64 {
	if time.Since(h.Recovered) < repairsSafeAfter {
		return h.Judged
	}
	return h.Settled
}

type record struct {
	header
	Entries map[string]*Entry `json:"entries,omitempty"` // null deletes
}

// journal keeps the entries in a log. Unlike a table, it keeps history, and never stops for a
// snapshot: a sweep writes one entry again beside each change. It is not safe for concurrent use.
type journal struct {
	client  *btrlog.Client
	writer  *btrlog.Writer
	reader  *btrlog.Reader
	trimmer table.Trimmer

	header   header
	last     btrlog.LSN // may be in flight
	lostTo   btrlog.LSN
	entries  map[string]*Entry
	active   map[string]*Entry // those of them that are
	byTenant map[string]int

	sweepFrom btrlog.LSN // 0 between sweeps
	unswept   []string
}

func openJournal(ctx context.Context, client *btrlog.Client, w *btrlog.Writer, r *btrlog.Reader) (*journal, error) {
	j, err := replay(ctx, r, w.Committed())
	if err != nil {
		return nil, err
	}
	j.client = client
	j.writer = w
	return j, nil
}

// ReadOngoing returns the transactions that wait for their producers, by their ids. It does not
// disturb a running coordinator.
func ReadOngoing(ctx context.Context, r *btrlog.Reader) (map[string]*Entry, error) {
	last, err := r.Tail(ctx)
	if err != nil {
		return nil, err
	}
	j, err := replay(ctx, r, last)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(j.active, func(_ string, e *Entry) bool { return e.Phase != ongoing })
	return j.active, nil
}

// replay returns a journal that cannot write yet.
func replay(ctx context.Context, r *btrlog.Reader, last btrlog.LSN) (*journal, error) {
	j := &journal{
		reader:   r,
		header:   header{From: 1},
		last:     last,
		entries:  map[string]*Entry{},
		active:   map[string]*Entry{},
		byTenant: map[string]int{},
	}
	info := r.Info()
	if n := len(info.Lost); n > 0 {
		j.lostTo = info.Lost[n-1].To
	}
	newest := own.Surviving(info, j.last)
	if newest < info.TrimBefore {
		return j, nil
	}

	for r, err := range j.scan(ctx, newest, newest, "") {
		if err != nil {
			return nil, err
		}
		j.header = r.header
	}
	for r, err := range j.scan(ctx, j.header.From, newest, "") {
		if err != nil {
			return nil, err
		}
		for name, e := range r.Entries {
			j.apply(name, e)
		}
	}
	return j, nil
}

// scan returns the committed records that contain a text. It uses no field that changes.
func (j *journal) scan(ctx context.Context, from, to btrlog.LSN, text string) iter.Seq2[record, error] {
	crossing := j.reader.CrossingGaps(func(btrlog.LostRange) error { return nil })
	return func(yield func(record, error) bool) {
		for stored, err := range crossing.Scan(ctx, from, to) {
			var r record
			body, isOurs := bytes.CutPrefix(stored.Data, []byte{version})
			switch {
			case err != nil:
			case !bytes.Contains(body, []byte(text)):
				continue
			case !isOurs || json.Unmarshal(body, &r) != nil || r.From == 0:
				err = fmt.Errorf("log %s: %w", j.reader.Name(), table.Foreign(stored.LSN))
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

func (j *journal) hasGap() bool { return j.lostTo > j.header.Crossed }

func (j *journal) entry(name string) Entry {
	if e := j.entries[name]; e != nil {
		return *e
	}
	return Entry{}
}

// excess returns by how many entries a tenant, or all together, are beyond their room.
func (j *journal) excess(tenant string) int {
	if tenant == "" {
		return len(j.entries) - allIDs
	}
	return max(len(j.entries)-allIDs, j.byTenant[tenant]-tenantIDs)
}

// nextNumber follows the clock too, so that it stays above the numbers in records that are lost.
func (j *journal) nextNumber() int64 {
	j.header.Number = max(j.header.Number+1, time.Now().UnixMicro())
	return j.header.Number
}

func (j *journal) apply(name string, e *Entry) {
	if old := j.entries[name]; old != nil {
		j.byTenant[old.Tenant]--
	}
	delete(j.active, name)
	if e == nil {
		delete(j.entries, name)
		return
	}
	j.entries[name] = e
	j.byTenant[e.Tenant]++
	if e.isActive() {
		j.active[name] = e
	}
}

// put appends changes as one record, and does not wait for its commit.
func (j *journal) put(ctx context.Context, changes map[string]*Entry) error {
	if err := j.append(ctx, changes); err != nil {
		return err
	}
	return j.sweep(ctx)
}

func (j *journal) append(ctx context.Context, changes map[string]*Entry) error {
	r := record{header: j.header, Entries: changes}
	for _, e := range changes {
		if e != nil {
			r.Settled = max(r.Settled, e.Decision.Commit)
		}
	}
	body, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if len(body) > maxRecordBytes {
		return errLarge
	}

	ctx, cancel := context.WithTimeout(ctx, appendPatience)
	defer cancel()
	lsn, err := j.writer.Append(ctx, slices.Insert(body, 0, version))
	if err != nil {
		_ = j.writer.Close(ctx) // the next open finds out what the log has
		return err
	}

	// Memory changes only after the append, so that a change which is too large leaves no trace.
	j.last = lsn
	j.header = r.header
	for name, e := range changes {
		j.apply(name, e)
	}
	return nil
}

// sweep takes one step towards a shorter replay.
func (j *journal) sweep(ctx context.Context) error {
	if j.sweepFrom == 0 {
		if j.hasGap() || j.last-j.header.From < btrlog.LSN(4*len(j.entries)+replaySlack) {
			return nil
		}
		j.sweepFrom = j.last + 1
		j.unswept = slices.Collect(maps.Keys(j.entries))
	}

	if len(j.unswept) > 0 {
		name := j.unswept[0]
		j.unswept = j.unswept[1:]
		return j.append(ctx, map[string]*Entry{name: j.entries[name]})
	}

	// The replay may begin later only now that every entry has a record from there on.
	j.header.From = j.sweepFrom
	j.sweepFrom = 0
	if err := j.append(ctx, nil); err != nil {
		return err
	}

	// A gap takes many LSNs, and must not count as history.
	if j.header.From > j.lostTo+historyRecords {
		kept := table.Written{First: j.header.From - historyRecords, Last: j.last, Writer: j.writer}
		j.trimmer.Schedule(j.client, kept)
	}
	return nil
}
