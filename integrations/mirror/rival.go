package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
)

// awaitRival returns an error once another mirror of this name works with a list that has logs
// which this one lacks. Only one of the two would ever be copied. It returns nil when ctx ends.
func (m *Mirror) awaitRival(ctx context.Context) error {
	began := time.Now()
	for retry.Sleep(ctx, min(meta.MirrorReportEvery, m.cfg.ScanEvery)) == nil {
		if m.active.Load() != nil {
			continue
		}
		log, err := m.link.to.load(ctx, m.cfg.Name)
		if err != nil || log.Record.ID == 0 {
			continue
		}
		// An earlier report may be that of this very process, before its list was changed.
		report, err := m.link.to.loadReport(ctx, log.Record.ID)
		if err == nil && report.Written.After(began) && !choice(m.cfg.Logs).covers(&report) {
			return fmt.Errorf("%w: the mirror %s runs on %s with other logs, and mirrors of one name only stand by "+
				"for each other; give this one another name with --name, or stop that one", btrlog.ErrInvalid,
				m.cfg.Name, report.Holder)
		}
	}
	return nil
}

// covers reports whether c chooses all logs that another mirror does.
func (c choice) covers(other *meta.MirrorReport) bool {
	isDropped := func(pattern string) bool {
		return !slices.Contains(c, pattern) && !c.has(pattern) && !slices.Contains(other.Unmatched, pattern)
	}
	if len(other.Logs) == 0 {
		return !isDropped("*")
	}
	return !slices.ContainsFunc(other.Given(), isDropped)
}
