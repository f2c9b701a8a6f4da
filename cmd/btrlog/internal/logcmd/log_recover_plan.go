package logcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

// recoveryPlan is what 'log recover --dry-run --json' prints.
type recoveryPlan struct {
	Log     string            `json:"log"`
	Replace map[string]string `json:"replace"`
	// Archived is the last record before the first gap in the bucket. Only a plan that accepts a
	// loss has it.
	Archived *btrlog.LSN `json:"archived_through,omitempty"`
	Holds    []string    `json:"holds,omitempty"`
}

// forecast prints a dry run. Only an open can find out what the nodes still have, so it says what
// is at stake.
func (o *recoverFlags) forecast(
	ctx context.Context, w io.Writer, client *btrlog.Client, log btrlog.LogInfo, options btrlog.WriterOptions,
) error {
	if err := client.CheckOpen(ctx, log.Name, options); err != nil {
		return o.explain(log.Name, err)
	}
	plan := recoveryPlan{Log: log.Name, Replace: options.Replace}
	if o.accept {
		archived, err := admin.SafeInBucket(ctx, client, log.Name)
		if err != nil {
			return err
		}
		plan.Archived = &archived
		plan.Holds = log.HoldsThrough(btrlog.BeyondEnd - 1)
	}
	if o.json {
		return cli.PrintJSON(w, plan)
	}
	_, err := fmt.Fprintln(w, "would", plan.words())
	return err
}

func (p *recoveryPlan) words() string {
	var moves []string
	for old, next := range p.Replace {
		moves = append(moves, old+"="+next)
	}
	slices.Sort(moves)
	text := "fence log " + p.Log
	if len(moves) > 0 {
		text += fmt.Sprintf(", move it (%s)", strings.Join(moves, " "))
	}
	if p.Archived == nil {
		return text + ", and give up no record"
	}
	text += fmt.Sprintf(", and give up the records after LSN %d that neither a node nor the bucket has", *p.Archived)
	if len(p.Holds) > 0 {
		text += "; these holds would not prevent that: " + strings.Join(p.Holds, ", ")
	}
	return text
}
