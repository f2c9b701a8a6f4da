package logcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/protocol"
)

func describeLimits(o btrlog.LogOptions) string {
	return describeRetention(o) + "; flush age " + cli.OrElse(o.FlushAge > 0, o.FlushAge.String(), "never")
}

func describeRetention(o btrlog.LogOptions) string {
	return cli.OrElse(o.RetainAge > 0, o.RetainAge.String(), "any age") + ", " +
		cli.OrElse(o.RetainBytes > 0, input.FormatSize(o.RetainBytes), "any size")
}

// forecastOptions prints the dry run of 'log set'. The log has the options that it would get.
func forecastOptions(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, log btrlog.LogInfo, viaSecureNodes bool,
) error {
	if log.Resizing != nil {
		resize := cli.Step{Action: "resize", Name: log.Name}
		if err := cli.Forecast(cmd, resize, "move log %s to %d nodes", log.Name, log.Resizing.Replicas); err != nil {
			return err
		}
	}

	set := cli.Step{Action: "set", Name: log.Name}
	if err := cli.Forecast(cmd, set, "let log %s retain %s", log.Name, describeLimits(log.Options)); err != nil {
		return err
	}

	kept, err := firstRetained(ctx, client, log, viaSecureNodes)
	if err != nil {
		return err
	}
	trim := losingBefore(kept, "trim", log)
	if kept <= log.TrimBefore {
		return cli.Forecast(cmd, trim, "lose no record to retention yet")
	}
	return cli.Forecast(cmd, trim, "lose %s to retention", cli.LSNRange(log.TrimBefore, kept-1))
}

// guardLimit refuses a tighter limit on the logs of a set, and reports whether an unmarked log has
// records that may be a database's. A database checks for a limit only when it opens its log, so
// one that runs would not notice.
func guardLimit(ctx context.Context, client *btrlog.Client, name string, u btrlog.LogUpdate) (inDoubt bool, _ error) {
	log, err := cli.InfoFor(ctx, client, "update", name)
	if err != nil || log.Mark.Trimmable {
		return false, err
	}
	if (u.RetainAge == nil || !isTighter(*u.RetainAge, log.Options.RetainAge)) &&
		(u.RetainBytes == nil || !isTighter(*u.RetainBytes, log.Options.RetainBytes)) {
		return false, nil
	}
	b, err := client.Belongings(ctx, log)
	if err != nil {
		return false, err
	}
	if b.HasParts() {
		return false, cli.Usagef("log %q was not changed: %s, and only their program knows which records it needs; "+
			"let it trim them", name, cli.DescribeWhole(log, b))
	}
	return log.Mark.Kind == "" && log.Epoch != 0 && !isKnownEmpty(ctx, client, name), nil
}

func isKnownEmpty(ctx context.Context, client *btrlog.Client, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	reader, err := client.OpenReader(ctx, name)
	if err != nil {
		return false
	}
	tail, err := reader.Tail(ctx)
	return err == nil && tail == 0
}

// refuseLossToRetention refuses new limits that take records which the present limits keep. A slip
// in a unit, such as 6m for six months, would otherwise cost the log's history.
func refuseLossToRetention(
	ctx context.Context, client *btrlog.Client, name string, u btrlog.LogUpdate, viaSecureNodes bool,
) error {
	if u.RetainAge == nil && u.RetainBytes == nil {
		return nil
	}
	u.DryRun = true
	planned, err := client.UpdateLog(ctx, name, u)
	if err != nil {
		return err
	}
	present, err := client.Info(ctx, name)
	if err != nil {
		return err
	}
	was, will := present.Options, planned.Options
	if !isTighter(will.RetainAge, was.RetainAge) && !isTighter(will.RetainBytes, was.RetainBytes) {
		return nil
	}

	const consent = "to confirm, repeat the command with --yes"
	keptSoFar, errSoFar := firstRetained(ctx, client, present, viaSecureNodes)
	kept, err := firstRetained(ctx, client, planned, viaSecureNodes)
	switch err = cmp.Or(err, errSoFar); {
	case err != nil:
		return cli.Hint(fmt.Errorf("log %q was not changed: cannot tell which records the limit would remove: %w",
			name, err), consent)
	case kept > max(keptSoFar, planned.TrimBefore):
		return cli.Usagef("log %q was not changed: to retain %s, the nodes may permanently remove %s; %s",
			name, describeRetention(will), cli.LSNRange(planned.TrimBefore, kept-1), consent)
	}
	return nil
}

// isTighter compares two limits, of which 0 means none.
func isTighter[T ~int64](limit, than T) bool { return limit > 0 && (than == 0 || limit < than) }

// losingBefore returns the step in which a log loses its records below an LSN, if it has any.
func losingBefore(kept btrlog.LSN, action string, log btrlog.LogInfo) cli.Step {
	step := cli.Step{Action: action, Name: log.Name}
	if kept > log.TrimBefore {
		step.From = uint64(log.TrimBefore)
		step.To = uint64(kept - 1)
	}
	return step
}

// horizon is how far a forecast looks ahead. The nodes may take half of it to learn of a limit.
const horizon = time.Hour

// firstRetained returns the first record that a log's limits keep beyond the horizon, by this
// machine's clock. The records that are not archived yet count, because they soon will be.
func firstRetained(
	ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, viaSecureNodes bool,
) (btrlog.LSN, error) {
	o := log.Options
	if o.RetainAge == 0 && o.RetainBytes == 0 || log.Role != btrlog.Writable {
		return log.TrimBefore, nil
	}
	pending, err := findUnarchived(ctx, client, log)
	if err != nil {
		return 0, err
	}
	isTooOld := o.RetainAge > 0 && o.RetainAge < horizon
	isTooLarge := o.RetainBytes > 0 && pending.bytes > o.RetainBytes
	if pending.last != 0 && (isTooOld || isTooLarge) {
		return belowHolds(pending.last+1, log), nil
	}

	limits := archive.Retention{Lost: lostOf(log)}
	if o.RetainBytes > 0 {
		limits.Bytes = max(o.RetainBytes-pending.bytes, 1)
	}
	if o.RetainAge > 0 {
		limits.Now = time.Now().Add(horizon)
		limits.Before = limits.Now.Add(-o.RetainAge)
		limits.Aged = func(archived protocol.LSN) protocol.LSN { return archived }
	}
	a, err := archiveOf(client, log.ID, viaSecureNodes)
	if err != nil {
		return 0, err
	}
	point, err := a.Expired(ctx, protocol.LogID(log.ID), protocol.LSN(log.TrimBefore), limits)
	return belowHolds(btrlog.LSN(point), log), err
}

func belowHolds(kept btrlog.LSN, log btrlog.LogInfo) btrlog.LSN {
	for _, h := range log.Holds {
		kept = min(kept, h.From)
	}
	return kept
}

// unarchived describes the records that only the nodes have. It is zero if there are none.
type unarchived struct {
	last  btrlog.LSN
	bytes int64 // counted only for a limit on the size, and only until they exceed it
}

func findUnarchived(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) (u unarchived, _ error) {
	if log.Epoch == 0 { // it was never opened
		return u, nil
	}
	reader, err := client.OpenReader(ctx, log.Name)
	if err != nil {
		return u, err
	}
	archived, errArchived := reader.Archived(ctx)
	tail, err := reader.Tail(ctx)
	if err = cmp.Or(err, errArchived); err != nil || tail <= archived {
		return u, err
	}
	u.last = tail
	if log.Options.RetainBytes == 0 {
		return u, nil
	}
	u.bytes, err = countStored(ctx, reader, archived+1, tail, log.Options.RetainBytes, 0)
	return u, err
}
