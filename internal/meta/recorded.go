package meta

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Settings returns the log options that nodes need.
func (r *LogRecord) Settings() protocol.Settings {
	return protocol.Settings{Name: r.Name, Window: uint32(r.Options.Window),
		SegmentBytes: uint64(r.Options.SegmentBytes),
		FlushAgeMS:   uint32(min(r.Options.FlushAge.Milliseconds(), 1<<32-1)),
		Memory:       r.Options.Durability == Memory, AddedOptions: r.Options.AddedOptions}
}

// Recorded returns a log's highest epoch and its last installed activation. If a node has lost its
// state for the log, it rebuilds the state from these values.
func (c *Catalog) Recorded(ctx context.Context, id protocol.LogID) (protocol.Recorded, error) {
	l, err := c.LoadByID(ctx, id)
	switch {
	case errors.Is(err, ErrDeleted):
		return protocol.Recorded{Deleted: true}, nil
	case errors.Is(err, ErrNotFound):
		return protocol.Recorded{Missing: true}, nil
	case err != nil:
		return protocol.Recorded{}, err
	}
	return c.RecordedOf(ctx, &l.Record)
}

// EachRecorded calls visit for every live log, in no particular order. It is meant for a node that
// has lost the state of some logs and cannot determine which ones. EachRecorded skips unreadable
// records and, at the end, returns the last error that it met.
func (c *Catalog) EachRecorded(ctx context.Context, visit func(protocol.LogID, protocol.Recorded)) error {
	var failed error
	for l, err := range c.Logs(ctx, "") {
		var r protocol.Recorded
		if err == nil {
			r, err = c.ForScans().RecordedOf(ctx, &l.Record)
		}
		if err != nil {
			failed = err
			continue
		}
		visit(l.Record.ID, r)
	}
	return failed
}

// RecordedOf is like Recorded for a metadata record that the caller has already read.
func (c *Catalog) RecordedOf(ctx context.Context, rec *LogRecord) (protocol.Recorded, error) {
	out := protocol.Recorded{Name: rec.Name, Epoch: rec.Epoch, Nonce: rec.Owner().Short()}
	last := rec.History.Last()
	if last.Epoch == 0 {
		return out, nil
	}
	members, err := c.LoadEnsemble(ctx, rec.Ensemble)
	if err != nil {
		return protocol.Recorded{}, err
	}
	s := rec.Settings()
	s.Qw = uint8(rec.Options.Qw)
	for _, m := range members {
		s.Peers = append(s.Peers, m.Incarnation)
	}
	out.Installed = &protocol.Activate{
		Log: rec.ID, Epoch: last.Epoch, Start: last.Start, B: last.Start - 1, History: rec.History,
		Lost: rec.LostRanges().Ranges(), Settings: s,
	}
	return out, nil
}
