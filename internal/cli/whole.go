package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog"
)

// WholeFor is like InfoFor, and also returns what belongs to the log.
func WholeFor(
	ctx context.Context, client *btrlog.Client, op, name string,
) (log btrlog.LogInfo, b btrlog.Belongings, err error) {
	if log, err = InfoFor(ctx, client, op, name); err == nil {
		b, err = client.Belongings(ctx, log)
	}
	return log, b, err
}

// SomeOf lists the first of many names.
func SomeOf(names []string) string {
	const shown = 10
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// WithParts names the first of some logs, and says how many parts follow it.
func WithParts(logs []btrlog.LogInfo) string {
	if len(logs) == 1 {
		return logs[0].Name
	}
	return logs[0].Name + " with its " + Plural(int64(len(logs)-1), "part")
}

// DescribeWhole says how a log relates to the others of its whole.
func DescribeWhole(log btrlog.LogInfo, b btrlog.Belongings) string {
	parts := SomeOf(append(b.Parts(), b.Missing...))
	if b.Logs[0].ID == log.ID {
		return "it has the parts " + parts
	}
	return "it is a part of " + b.Logs[0].Name + ", whose parts are " + parts
}
