package takeover

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// HistoryLimits holds two thresholds for the length of a log's history. At the first, an open
// shortens the history. At the second, an open is refused.
type HistoryLimits struct{ Shorten, Refuse int }

// raise acquires a new epoch for an open, unless the log's history is full.
//
// An open can drop only those epochs whose records are all archived, so the history fills up if
// archiving falls far behind. The open must then fail before it acquires an epoch. A later failure
// would fence the current writer and leave the log with no writer at all.
func (a *attempt) raise(ctx context.Context, r meta.Raise) (meta.Log, error) {
	if !a.to.namesNodes() && a.consent == nil {
		r.Longest = a.History.Refuse
	}
	raised, err := a.catalog.RaiseEpoch(ctx, a.name, r)
	if errors.Is(err, meta.ErrLongHistory) {
		if err := a.mayShorten(ctx, a.name); err != nil {
			return meta.Log{}, err
		}
		r.Longest = 0
		raised, err = a.catalog.RaiseEpoch(ctx, a.name, r)
	}
	return raised, err
}

// warnLongHistory warns about a long history before opens start to fail.
func (c *Client) warnLongHistory(rec *meta.LogRecord) {
	if n := len(rec.History); n >= protocol.LongHistory {
		c.host.Warn("btrlog: the log's record lists many takeovers, because later records are not archived yet",
			"log", rec.Name, "takeovers", n, "refused_from", c.History.Refuse)
	}
}

// mayShorten returns an error if the next open could not shorten the history enough. It asks the
// nodes how far the log is archived, which does not fence the writer.
func (c *Client) mayShorten(ctx context.Context, name string) error {
	history, archived, err := c.host.Archived(ctx, name)
	if err != nil {
		return err
	}
	if left := len(history.Shortened(archived, c.History.Shorten)); left >= c.History.Refuse {
		return &failure.Error{Kind: failure.ErrUnavailable, Log: name, Retryable: true,
			Err: fmt.Errorf("nothing was changed; its record lists %d takeovers after LSN %d, the last one archived, "+
				"and is almost full. The log can be opened again when its nodes have archived more records "+
				"('btrlog cluster status' says why they cannot), "+
				"or when records that are not needed are trimmed", left, archived)}
	}
	return nil
}
