package region

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/own"
)

const ownedLog = "owned"

// owners is a program on own.Run and its standby. Both list both clusters, and share a ledger.
type owners struct {
	ledger *ledger.Ledger
	stop   func() error
}

func startOwners(ctx context.Context, rig *Rig) *owners {
	o := &owners{ledger: newLedger(1)}
	o.stop = InBackground(ctx, func(ctx context.Context) error {
		return Together(ctx, rig.regions(), func(ctx context.Context, r *Region) error { return o.run(ctx, r.Rig) })
	})
	return o
}

func (o *owners) run(ctx context.Context, rig *Rig) error {
	client, err := rig.connectToBoth(ctx)
	if err != nil {
		return err
	}
	cfg := own.Config{
		Log:    ownedLog,
		Mark:   btrlog.Mark{Kind: "region-owner"},
		Create: &btrlog.LogOptions{},
		Logger: slog.New(slog.DiscardHandler),
	}
	err = own.Run(ctx, client, cfg, func(ctx context.Context, log *own.Log) error {
		return o.serve(ctx, log, rig.writeEvery())
	})
	return errors.Join(err, client.Close())
}

func (o *owners) serve(ctx context.Context, log *own.Log, every time.Duration) error {
	for retry.Sleep(ctx, every) == nil {
		err := o.ledger.Record(ctx, func(ctx context.Context, id int64, value string) error {
			return Commit(ctx, log.Writer, fmt.Appendln(nil, id, value))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
