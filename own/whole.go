package own

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// ErrPart matches an [btrlog.ErrInvalid] for a log that is useless without the rest of its whole.
// Nothing was changed.
var ErrPart = errors.New("it is only a part")

// WholeOf is [btrlog.Client.Belongings] for a caller that copies or deletes. It takes an undeclared
// set only as far as an owner has left its traces, which needs the right to read but no keys.
func WholeOf(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) (btrlog.Belongings, error) {
	b, err := client.Belongings(ctx, log)
	if err != nil || !b.Undeclared {
		return b, err
	}
	alone := btrlog.Belongings{Logs: []btrlog.LogInfo{log}, Needs: log.Declared.Needs}

	// An owner stores its claim, and then gives its generation to each log of the set.
	_, err = PlainObjects(client, b.Logs[len(b.Logs)-1].ID, claimFolder).Size(ctx, claimName)
	if errors.Is(err, objstore.ErrNotFound) {
		return alone, nil
	}
	if err != nil {
		return b, fmt.Errorf("cannot tell whether log %s belongs to the set %s: %w", log.Name, b.Logs[0].Name, err)
	}
	if log.Generation == 0 {
		return alone, nil
	}
	b.Logs = slices.DeleteFunc(b.Logs, func(part btrlog.LogInfo) bool { return part.Generation == 0 })
	return b, nil
}

// CheckWhole returns an error that matches [ErrPart] and names the rest, unless a log is the whole
// of its belongings. The operation is a verb, such as "delete".
func CheckWhole(operation string, log btrlog.LogInfo, b btrlog.Belongings) error {
	whole := b.Logs[0]
	if whole.ID == log.ID {
		return nil
	}
	return &btrlog.Error{Kind: btrlog.ErrInvalid, Op: operation, Log: log.Name, Err: fmt.Errorf(
		"%w of %s, whose parts are %s; give the name %[2]s to %[4]s them all", ErrPart, whole.Name,
		someOf(b.Parts()), operation)}
}

// someOf lists the first of many names.
func someOf(names []string) string {
	const shown = 10
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
