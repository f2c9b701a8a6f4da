package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

const (
	// carriedWithin is the least time that a revocation waits for the mirrors. It allows for two
	// of their rounds.
	carriedWithin = 3 * meta.MirrorReportEvery
	receiptPoll   = 250 * time.Millisecond
)

const copiesHelp = `Mirrors carry a revocation to the clusters that have copies. The command waits for that, and
fails if a mirror has stopped or cannot do it. The revocation then holds in this cluster.`

// reach says how far a revocation must get for its command to succeed.
type reach struct{ hereOnly bool }

func (r *reach) flag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&r.hereOnly, "here-only", false,
		"succeed without waiting for the mirrors, although their copies may stay readable")
}

// await returns when each mirror that reads the cluster has carried a revision of its policy.
func (r *reach) await(ctx context.Context, cat *meta.Catalog, revision int64, timeout time.Duration) error {
	if r.hereOnly {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(timeout, carriedWithin))
	defer cancel()
	var obstacle error
	for waits := true; waits; waits = retry.Sleep(ctx, receiptPoll) == nil {
		receipts, err := cat.Receipts(ctx)
		if err == nil {
			if obstacle = obstacleIn(receipts, revision); obstacle == nil {
				return nil
			}
		} else if obstacle == nil {
			obstacle = err
		}
	}
	return cli.AsOutcome(cli.Hint(
		fmt.Errorf("the revocation holds in this cluster, but may not have reached its copies: %w", obstacle),
		"fix that and repeat this command; or run it in both clusters, with --here-only"))
}

func obstacleIn(receipts []meta.Receipt, revision int64) error {
	var obstacles []error
	for _, r := range receipts {
		switch {
		case r.Revision < revision:
			obstacles = append(obstacles, fmt.Errorf("mirror %s into %s does not confirm it, and may have stopped",
				r.Mirror, r.Place))
		case r.Problem != "":
			obstacles = append(obstacles, fmt.Errorf("mirror %s into %s reports that %s", r.Mirror, r.Place, r.Problem))
		}
	}
	return errors.Join(obstacles...)
}

// sources has the descriptions of the clusters from which running mirrors write to this one, by
// their ids.
type sources map[string]string

func runningSources(ctx context.Context, cat *meta.Catalog) (sources, error) {
	reports, err := cat.MirrorReports(ctx)
	running := sources{}
	for _, r := range slices.DeleteFunc(reports, func(r meta.MirrorReport) bool { return r.Stopped(time.Now()) }) {
		running[r.Source] = r.Home
	}
	return running, err
}

// checkUndo refuses to lift a revocation that a mirror would bring back at once.
func (s sources) checkUndo(r auth.Revocation) error {
	home, runs := s[r.CarriedFrom()]
	if !runs {
		return nil
	}
	return cli.Hint(fmt.Errorf("a mirror has brought that revocation from %s; nothing was changed", home),
		"run this command in that cluster, and the mirror lifts the revocation here too; if the mirror "+
			"itself is locked out here, repeat this command when 'btrlog mirror status' shows it as stopped")
}
