package test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// openScan and the others open a cursor on a whole log, from which "next COUNT" takes records.
const openScan, openFollower, openBackward = "cursor 0", "cursor 1", "cursor 3"

// pausedRecords is more than a batch of any language, so that both its cursor and the library's
// hold some.
const pausedRecords = 400

// between returns the records from one LSN to another, in either direction.
func between(first, last int) (all []record) {
	for lsn := first; lsn != last; lsn += min(max(last-first, -1), 1) {
		all = append(all, record{lsn: lsn, size: 128})
	}
	return append(all, record{lsn: last, size: 128})
}

func (d driver) fills(log string) {
	d.do("create "+log, "writer "+log, fmt.Sprint("time 1 ", pausedRecords), "close")
}

// pauses opens a cursor, and takes two records. The tail gives the cursor time to read ahead.
func (d driver) pauses(log, open string) {
	d.do("reader "+log, open, "tail", "next 1", "tail", "next 1")
}

func TestPausedCursorsObeyTheirOwnClientAtOnce(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		connect(t, n, "c").fills(language)
		d := connect(t, n, language)
		d.do("writer @")
		d.pauses("@", openScan)
		d.do("trim 3") // The cursor has passed these records, and goes on where it was.
		d.yields("next 2", between(3, 4)...)
		d.do("trim 10")
		if f := d.fails("next 1", "trimmed"); f.From != 5 || f.To != 9 {
			t.Fatalf("want the error to name the LSNs from 5 to 9, got %+v", f)
		}

		d.do(openScan, "tail", "trim 20") // A cursor that has not begun starts at the oldest record.
		d.yields("next 1", between(20, 20)...)

		d.pauses("@", openFollower)
		d.do("delete @")
		d.fails("next 1", "notfound")
	})
}

// destruction is what another client does to a log while its cursors pause.
type destruction struct {
	log, open string
	inGo      func(*btrlog.Reader, context.Context) iter.Seq2[btrlog.Record, error]
	destroy   func(context.Context, btrlog.LogInfo) error
	left      []record
	kind      string
}

func destructions(other *btrlog.Client) []destruction {
	type records = iter.Seq2[btrlog.Record, error]
	scan := func(r *btrlog.Reader, ctx context.Context) records { return r.Scan(ctx, 0, 0) }
	follow := func(r *btrlog.Reader, ctx context.Context) records { return r.Follow(ctx, 0) }
	backward := func(r *btrlog.Reader, ctx context.Context) records { return r.ScanBackward(ctx, 0, 0) }
	discard := func(ctx context.Context, log btrlog.LogInfo) error {
		return other.Discard(ctx, log.Name, log.ID, btrlog.LostRange{From: 6, To: pausedRecords})
	}
	trim := func(ctx context.Context, log btrlog.LogInfo) error { return other.Trim(ctx, log.Name, 390) }
	remove := func(ctx context.Context, log btrlog.LogInfo) error { return other.Delete(ctx, log.Name) }
	return []destruction{
		{"discarded", openFollower, follow, discard, between(3, 5), "dataloss"},
		{"trimmed", openBackward, backward, trim, between(pausedRecords-2, 390), "trimmed"},
		{"deleted", openScan, scan, remove, nil, "notfound"},
	}
}

func TestPausedCursorsEndLikeGoAfterASecond(t *testing.T) {
	n := startNodes(t, nil)
	drivers := map[string]driver{}
	for _, language := range languages {
		drivers[language] = connect(t, n, language)
	}
	for _, c := range destructions(n.client(t)) {
		drivers["c"].fills(c.log)
		for _, d := range drivers {
			d.pauses(c.log, c.open)
		}
		reader, err := n.client(t).OpenReader(cluster.Patient(t), c.log)
		cluster.Must(t, err)
		next, stop := iter.Pull2(c.inGo(reader, cluster.Patient(t)))
		t.Cleanup(stop)
		_, err, _ = next()
		cluster.Must(t, err)

		cluster.Must(t, c.destroy(cluster.Patient(t), n.info(t, c.log)))
		<-time.After(time.Second) // the promised time

		for more := true; more && err == nil; {
			_, err, more = next()
		}
		want, failed := errors.AsType[*btrlog.Error](err)
		if !failed {
			t.Fatalf("want Go to fail in the log %q, got %v", c.log, err)
		}
		t.Run(c.log, func(t *testing.T) {
			each(t, func(t *testing.T, language string) {
				d := drivers[language]
				d.t = t
				d.endsWith(c, want)
			})
		})
	}
}

func (d driver) endsWith(c destruction, want *btrlog.Error) {
	const command = "next 20"
	result, f := d.try(command)
	d.checkFailure(command, result, f, c.kind)
	d.checkRecords(command, result, c.left)
	equal(d.t, f, rig.Failure{Kind: c.kind, Retryable: want.Retryable, From: int64(want.From), To: int64(want.To),
		Epoch: int64(want.Epoch), Op: want.Op, Log: want.Log, Message: want.Error()})
}
