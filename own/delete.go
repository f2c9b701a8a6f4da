package own

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// leftToNodes explains the objects that a caller may not look for.
const leftToNodes = "these credentials may not remove the objects beside it, such as backups, " +
	"so any of those remain until the nodes remove them"

// DeleteLog deletes a log as [btrlog.Client.DeleteLog] does, and then its [Objects]. Each of the
// formats may refuse first. It returns what has gone with the log and what stays, or with
// [btrlog.Terms.DryRun] what would. The nodes remove the objects that a failure leaves.
func DeleteLog(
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
