package region

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

const (
	// PlainLog is the log of the plain writer.
	PlainLog = "plain"
	// reopenEvery is the plain writer's pause between two attempts to open its log.
	reopenEvery = 25 * time.Millisecond
)

// plainWriter is a program that knows both regions. It is never restarted. After each failure, it
// opens its log again.
type plainWriter struct {
	ledger *ledger.Ledger
	stop   func() error
	// home is where its last write was acknowledged.
	home atomic.Pointer[Region]
	// onCommit, if set, learns of each acknowledged record.
	onCommit atomic.Pointer[func(btrlog.LSN)]
}

// Commit appends a record, and waits until it is durable.
func Commit(ctx context.Context, w *btrlog.Writer, record []byte) error {
	lsn, err := w.Append(ctx, record)
	if err != nil {
		return err
	}
	return w.Sync(ctx, lsn)
}

func startPlainWriter(ctx context.Context, r *Region) (*plainWriter, error) {
	if err := r.Does("log", "create", PlainLog)(ctx); err != nil {
		return nil, err
	}
	client, err := r.connectToBoth(ctx)
	if err != nil {
		return nil, err
	}
	p := &plainWriter{ledger: newLedger(1)}
	p.stop = InBackground(ctx, func(ctx context.Context) error {
		for retry.Sleep(ctx, reopenEvery) == nil {
			_ = p.write(ctx, r.Rig, client) // the ledger knows what was acknowledged
		}
		return client.Close()
	})
	return p, nil
}

// write writes in the log's home until it fails.
func (p *plainWriter) write(ctx context.Context, both *Rig, client *btrlog.Client) error {
	home, err := client.Home(ctx, PlainLog)
	if err != nil {
		return err
	}
	r := both.regionOf(home)
	w, err := home.OpenWriter(ctx, PlainLog, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	defer func() { _ = w.Close(ctx) }() // the ledger knows what was acknowledged
	for {
		err := p.ledger.Record(ctx, func(ctx context.Context, id int64, value string) error {
			return Commit(ctx, w, fmt.Appendln(nil, id, value))
		})
		if err != nil {
			return err
		}
		p.home.Store(r)
		if notify := p.onCommit.Load(); notify != nil {
			(*notify)(w.Committed())
		}
		if err := retry.Sleep(ctx, r.writeEvery()); err != nil {
			return err
		}
	}
}

// check waits until the writer has found its home. Each write that it has ever had acknowledged
// must then be in the log there, or among the rows that rejoins have saved.
func (p *plainWriter) check(ctx context.Context, home *Region, saved string) error {
	err := wait.Poll(ctx, "the plain writer to move", func() (bool, error) { return p.home.Load() == home, nil })
	if err != nil {
		return err
	}
	err = home.checkLog(ctx, PlainLog, p.ledger, saved)
	if err != nil {
		return fmt.Errorf("the plain writer: %w", err)
	}
	return nil
}

// checkLog compares a ledger with a log that has one row in each record, and with further rows.
func (r *Region) checkLog(ctx context.Context, log string, l *ledger.Ledger, further string) error {
	now := time.Now()
	reader, err := r.Client.OpenReader(ctx, log)
	if err != nil {
		return err
	}
	var rows strings.Builder
	for record, err := range reader.CrossingGaps(IgnoreGap).Scan(ctx, 1, 0) {
		if err != nil {
			return err
		}
		rows.Write(record.Data)
	}
	_, err = l.CheckPrefix(rows.String()+further, now)
	return err
}
