package own

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// leftToNodes explains the objects that a caller may not look for.
const leftToNodes = "these credentials may not remove the objects beside it, such as backups, " +
	"so any of those remain until the nodes remove them"

// DeleteLog deletes a log as [btrlog.Client.DeleteLog] does, and then its [Objects]. Each of the
// formats may refuse first. It returns what has gone with the log and what stays, or with
// [btrlog.Terms.DryRun] what would. The nodes remove the objects that a failure leaves.
//
// It deletes a log together with its parts, and refuses a part alone with [ErrPart]. It never
// deletes what a log merely needs.
func DeleteLog(
	ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, t btrlog.Terms, formats ...Format,
) (btrlog.Remains, error) {
	b, err := WholeOf(ctx, client, log)
	if err != nil {
		return btrlog.Remains{}, err
	}
	if err := CheckWhole("delete", log, b); err != nil {
		return btrlog.Remains{}, err
	}
	return DeleteWhole(ctx, client, b.Logs, t, formats...)
}

// DeleteWhole is [DeleteLog] for a whole and its parts, as [WholeOf] or [Copy] has returned them.
// The terms apply to each, and if any would refuse, none is deleted.
func DeleteWhole(
	ctx context.Context, client *btrlog.Client, logs []btrlog.LogInfo, t btrlog.Terms, formats ...Format,
) (all btrlog.Remains, _ error) {
	if !t.DryRun && len(logs) > 1 {
		trial := t
		trial.DryRun = true
		if _, err := DeleteWhole(ctx, client, logs, trial, formats...); err != nil {
			return all, err
		}
	}

	// The whole goes first. From then on no host can take it over, so none acknowledges records in
	// parts that are about to go. A part that a crash leaves stands alone, and can be deleted.
	for i, log := range logs {
		remains, err := deleteOne(ctx, client, log, t, formats...)
		all.Objects += remains.Objects
		all.Bytes += remains.Bytes
		for _, spared := range remains.Spared {
			if !slices.Contains(all.Spared, spared) {
				all.Spared = append(all.Spared, spared)
			}
		}
		switch {
		case err == nil, i > 0 && errors.Is(err, btrlog.ErrNotFound):
		case i > 0 && !t.DryRun:
			left := btrlog.Belongings{Logs: logs[i-1:]}.Parts()
			return all, halfwayError{fmt.Errorf("log %s is deleted, but these parts may remain, so delete each of "+
				"them: %s: %w", logs[0].Name, someOf(left), err)}
		default:
			return all, err
		}
	}
	return all, nil
}

// halfwayError tells a command that it must not call the failure a refusal.
type halfwayError struct{ error }

func (e halfwayError) Unwrap() error { return e.error }
func (halfwayError) IsHalfway() bool { return true }

func deleteOne(
	ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, t btrlog.Terms, formats ...Format,
) (btrlog.Remains, error) {
	for _, f := range formats {
		if f.Deletable == nil {
			continue
		}
		if err := f.Deletable(ctx, client.AcceptingLag(), log); err != nil {
			return btrlog.Remains{}, err
		}
	}

	// The log goes before its objects. In the other order, a refusal or a crash would leave a log
	// without the checkpoints that it needs.
	if err := client.DeleteLog(ctx, log, t); err != nil {
		return btrlog.Remains{}, err
	}

	if t.DryRun {
		return despiteRights(client.ForecastSweep(ctx, log.ID))
	}
	return sweep(ctx, client, log)
}

func sweep(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) (btrlog.Remains, error) {
	remains, err := despiteRights(client.Sweep(ctx, log.ID))
	if err != nil {
		return remains, fmt.Errorf("log %s is deleted, but its objects may remain until the nodes remove them: %w",
			log.Name, err)
	}
	return remains, nil
}

// despiteRights makes a note of a refusal. The right to delete a log does not include the right to
// look for its objects.
func despiteRights(remains btrlog.Remains, err error) (btrlog.Remains, error) {
	if !errors.Is(err, objstore.ErrDenied) && !errors.Is(err, btrlog.ErrDenied) {
		return remains, err
	}
	remains.Spared = append(remains.Spared, leftToNodes)
	return remains, nil
}
