package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A fault may keep a reader from a log, but never excuses what the reader gets. So an error may be
// retried, while a wrong byte or an omitted record fails the run at once.

// followTime limits a follower, because its requests make the long waits of a script slow.
const followTime = time.Minute

var (
	errOtherBytes = errors.New("has other bytes than were acknowledged")
	errOmitted    = errors.New("is omitted")
)

// misreading is what a reader has made of an entry.
type misreading struct {
	entry entry
	what  error
}

func (m *misreading) Error() string { return fmt.Sprintf("LSN %d %v", m.entry.lsn, m.what) }
func (m *misreading) Unwrap() error { return m.what }

func readerFeatures() []feature {
	return []feature{{
		name: "readers",
		actions: []action{
			{name: "read", generate: (*dice).user, run: readLog, probes: true},
			{name: "follow", generate: (*dice).user, run: followLog},
		},
	}}
}

// compare reads a log as a user does, and returns an error unless it has the entries.
func (r *region) compare(name string, entries []entry) error {
	ctx, cancel := r.within(time.Minute)
	defer cancel()
	return scan(ctx, r.auditor, name, entries)
}

func scan(ctx context.Context, client *btrlog.Client, name string, entries []entry) error {
	if len(entries) == 0 {
		return nil
	}
	reader, err := client.OpenReader(ctx, name)
	if err != nil {
		return err
	}

	reader = reader.CrossingGaps(acceptGap)
	for record, err := range reader.Scan(ctx, btrlog.LSN(entries[0].lsn), btrlog.LSN(entries[len(entries)-1].lsn)) {
		if err == nil {
			entries, err = match(record, entries)
		}
		if err != nil {
			return err
		}
	}
	if len(entries) > 0 {
		return &misreading{entry: entries[0], what: errOmitted}
	}
	return nil
}

// undo reads the entries as a rollback does, by a backward scan and then one by one.
func undo(ctx context.Context, client *btrlog.Client, name string, entries []entry) error {
	if len(entries) == 0 {
		return nil
	}
	reader, err := client.OpenReader(ctx, name)
	if err != nil {
		return err
	}

	var records []btrlog.Record
	first, last := btrlog.LSN(entries[0].lsn), btrlog.LSN(entries[len(entries)-1].lsn)
	for record, err := range reader.CrossingGaps(acceptGap).ScanBackward(ctx, first, last) {
		if err != nil {
			return err
		}
		record.Data = bytes.Clone(record.Data)
		records = append(records, record)
	}
	rest := entries
	for _, record := range slices.Backward(records) {
		if rest, err = match(record, rest); err != nil {
			return err
		}
	}
	if len(rest) > 0 {
		return &misreading{entry: rest[0], what: errOmitted}
	}

	for _, e := range slices.Backward(entries) {
		data, err := reader.Read(ctx, btrlog.LSN(e.lsn), nil)
		if err != nil {
			return err
		}
		if !bytes.Equal(data, e.bytes()) {
			return &misreading{entry: e, what: errOtherBytes}
		}
	}
	return nil
}

// match compares a reader's next record with the entries that it has yet to get, and returns the
// rest. The ledger does not know the records that were never acknowledged.
func match(record btrlog.Record, entries []entry) ([]entry, error) {
	switch lsn := protocol.LSN(record.LSN); {
	case len(entries) == 0 || lsn < entries[0].lsn:
		return entries, nil
	case lsn > entries[0].lsn:
		return nil, &misreading{entry: entries[0], what: errOmitted}
	case !bytes.Equal(record.Data, entries[0].bytes()):
		return nil, &misreading{entry: entries[0], what: errOtherBytes}
	}
	return entries[1:], nil
}

// acceptGap can, because the ledger has checked the consent to each gap.
func acceptGap(btrlog.LostRange) error { return nil }

// judgeReading fails the run after a misreading, unless that entry was given up meanwhile.
func (w *world) judgeReading(reader string, at place, id protocol.LogID, err error) {
	var wrong *misreading
	if !errors.As(err, &wrong) {
		return
	}
	isSame := func(e entry) bool { return e.payload == wrong.entry.payload }
	if slices.ContainsFunc(w.ledger.owed(at.region, id), isSame) {
		w.fail(Durability, "%s reads the log %s in %s, and %v", reader, at.name, at.region.name, wrong)
	}
}

// readLog reads all that a region owes of a log, in both directions.
func readLog(w *world, l line) {
	u := w.user(l)
	at := place{w.region(l.word(1)), l.word(2)}
	record := at.region.bucket.record(at.name)
	if u == nil || record == nil {
		return
	}

	ctx, cancel := context.WithTimeout(u.process.ctx, userPatience)
	defer cancel()
	owed := w.ledger.owed(at.region, record.ID)
	err := scan(ctx, u.client, at.name, owed)
	if err == nil {
		err = undo(ctx, u.client, at.name, owed)
	}
	if err != nil {
		w.note("  %s: %v", u.process.name, err)
		w.judgeReading(u.process.name, at, record.ID, err)
	}
}

// followLog follows a log from its start, beside the next steps.
func followLog(w *world, l line) {
	u := w.user(l)
	if u == nil {
		return
	}
	at := place{w.region(l.word(1)), l.word(2)}
	w.aside(func() {
		ctx, cancel := context.WithTimeout(u.process.ctx, followTime)
		defer cancel()
		reader, err := u.client.OpenReader(ctx, at.name)
		if err == nil {
			err = w.follow(ctx, at.region, reader)
			w.judgeReading(u.process.name, at, protocol.LogID(reader.ID()), err)
		}
		w.note("  %s no longer follows %s: %v", u.process.name, at.name, err)
	})
}

func (w *world) follow(ctx context.Context, r *region, reader *btrlog.Reader) error {
	var last protocol.LSN
	for record, err := range reader.CrossingGaps(acceptGap).Follow(ctx, 0) {
		if err != nil {
			return err
		}
		isDue := func(e *entry) bool { return e.lsn > last && slices.Contains(e.owedBy, r) }
		if _, err := match(record, w.ledger.kept(r, protocol.LogID(reader.ID()), isDue)); err != nil {
			return err
		}
		last = protocol.LSN(record.LSN)
	}
	return nil
}
