package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// bindWait is how long bind waits for another opener. A receiver or another Init reserves the log
// within that time, and an open that has failed becomes silent.
const bindWait = 3 * DefaultTakeoverAfter

// bind reserves a log for a database cluster, unless it already belongs to that cluster. It fences
// no writer: an empty log that was opened before may belong to a program that is merely idle.
func bind(ctx context.Context, client *btrlog.Client, log string, id Identity) error {
	for began := time.Now(); ; {
		late := time.Since(began) > bindWait
		s, err := OpenSnapshot(ctx, client, log)
		switch {
		case err != nil:
			return err
		case s.Identity() != Identity{}:
			return s.Identity().Admits(id)
		case s.info.UserEpoch == 0 || len(s.info.History) == 0: // No writer has completed an open.
			if err := reserve(ctx, client, log, id); late || !errors.Is(err, btrlog.ErrWriterActive) {
				return err
			}
		case late:
			return fmt.Errorf("%w: log %q is empty, but %q has opened it and may still use it; choose another --log, "+
				"or, if nothing uses it, run 'btrlog log delete %[2]s' and try again", ErrWrongLog, log, s.info.Opener)
		}
		if retry.Sleep(ctx, tickEvery) != nil {
			return ctx.Err()
		}
	}
}

func reserve(ctx context.Context, client *btrlog.Client, log string, id Identity) error {
	w, err := asPostgres(client).OpenWriter(ctx, log, btrlog.WriterOptions{IfSilentFor: DefaultTakeoverAfter})
	if err != nil {
		return err
	}
	a, err := newAppender(ctx, client, w)
	if err == nil {
		err = a.Identity().Admits(id)
	}
	if err == nil && a.Identity() != id {
		err = a.appendCatalog(ctx, catalog{Identity: id})
	}
	if err := errors.Join(err, w.Close(ctx)); err != nil {
		return fmt.Errorf("reserve log %q: %w", log, err)
	}
	return nil
}

// Kind is the kind in the btrlog.Mark of a log that holds PostgreSQL's WAL.
const Kind = "postgres"

func asPostgres(client *btrlog.Client) *btrlog.Client { return client.As(btrlog.Mark{Kind: Kind}) }
