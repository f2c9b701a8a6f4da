package logcmd

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/own"
)

// checkStandsAlone refuses to export a log whose records are not all of its data, because the file
// would pass for a backup.
func checkStandsAlone(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, formats []own.Format) error {
	alone := fmt.Sprintf("for this log's records alone, give --from %d", log.TrimBefore)
	refuse := func(why, instead string) error {
		return cli.Hint(fmt.Errorf("log %q was not exported: %s, and the file would lack those", log.Name, why),
			"to save all of it, use "+instead+"; "+alone)
	}
	b, err := client.Belongings(ctx, log)
	if err != nil {
		return err
	}
	byCopy := "'btrlog log copy " + b.Logs[0].Name + " COPY'"
	if b.HasParts() {
		if b.Logs[0].ID == log.ID { // the control log of a set has no records
			alone = "for the records of one of these logs, give its name and --from"
		}
		return refuse(cli.DescribeWhole(log, b), byCopy)
	}

	reader, err := client.OpenReader(ctx, log.Name)
	if err != nil {
		return err
	}
	site := own.Site{Client: client, Info: log, Reader: reader}
	if needs, err := describeNeeds(ctx, site, formats); err != nil {
		return err
	} else if needs != "" {
		return refuse("it needs "+needs, "'btrlog mirror run'")
	}

	// Nothing says that the objects of an undeclared log are dispensable.
	if !log.Declared.Objects && !log.Declared.IsZero() {
		return nil
	}
	if hasObjects, err := site.HasObjects(ctx); !hasObjects {
		return err
	}
	return refuse("its data includes the objects beside it, such as checkpoints or base backups", byCopy)
}

// describeNeeds returns "" for a log that needs no other. The format of an undeclared one knows
// that.
func describeNeeds(ctx context.Context, s own.Site, formats []own.Format) (string, error) {
	if !s.Info.Declared.IsZero() {
		return cli.SomeOf(belongingsOf(s.Info, btrlog.Belongings{}).Needs), nil
	}
	for _, f := range formats {
		if f.Needs == nil || f.Kind != s.Info.Mark.Kind {
			continue
		}
		if need, err := f.Needs(ctx, s); need != nil || err != nil {
			return "other logs of its program", err
		}
	}
	return "", nil
}
