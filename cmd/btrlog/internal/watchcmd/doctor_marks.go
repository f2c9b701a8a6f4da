package watchcmd

import (
	"context"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

const (
	// markPatience limits the search for logs without a mark, because a cluster may have millions.
	markPatience = 2 * time.Second
	// namedUnmarked is how many of them the finding names.
	namedUnmarked = 5
)

// suggestMarks names some logs that are in use and have no mark. It is only advice, so it
// ignores all failures.
func suggestMarks(ctx context.Context, catalog *meta.Catalog) []doctor.Finding {
	ctx, cancel := context.WithTimeout(ctx, markPatience)
	defer cancel()
	var names []string
	for log, err := range catalog.Logs(ctx, "") {
		if ctx.Err() != nil || len(names) == namedUnmarked {
			break
		}
		if r := log.Record; err == nil && r.State == meta.Live && r.Epoch > 0 && r.Mark.Kind == "" {
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []doctor.Finding{
		doctor.Found(doctor.Note, "marks", "any program can take over a log without a mark, such as %s",
			strings.Join(names, ", ")).
			WithFix("if a program owns such a log, upgrade that program, and then run 'btrlog log mark'"),
	}
}
