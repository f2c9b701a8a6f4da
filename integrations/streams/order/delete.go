package order

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// Delete deletes the group's order log, and releases its holds. The members stay. It changes
// nothing if somebody else holds the order log, or if that is read-only. If it fails after the
// deletion, [ReleaseLeftovers] does the rest.
func (g *Group) Delete(ctx context.Context) error {
	members, err := g.PlanDelete(ctx)
	if err != nil {
		return err
	}
	// The order goes first (rule 2). If it were refused last, the members would have lost their
	// holds.
	if _, err := own.DeleteLog(ctx, g.client, g.cuts.Info(), ownTerms(false)); err != nil {
		return err
	}
	for _, m := range members {
		m.joins += 2 // also that of a join which was cut short
		err = errors.Join(err, g.moveHolds(ctx, m))
	}
	if err != nil {
		return fmt.Errorf("the group is deleted, but some logs keep its holds; repeat the deletion: %w", err)
	}
	return nil
}

// PlanDelete makes the checks of [Group.Delete], and changes nothing. It returns the logs that may
// have a hold of the group.
func (g *Group) PlanDelete(ctx context.Context) ([]Member, error) {
	if err := g.client.DeleteLog(ctx, g.cuts.Info(), ownTerms(true)); err != nil {
		return nil, err
	}
	c, err := g.lastCut(ctx)
	for errors.Is(err, ErrNotGroup) { // a program has appended other records
		c, err = g.cutAt(ctx, c.lsn-1)
	}
	if err != nil {
		return nil, err
	}
	return c.members, g.checkMayMoveHolds(ctx, c.members)
}

// ReleaseLeftovers releases the holds of all groups whose deletion is on record, and returns the
// logs that had one. With dryRun, it only finds them. It reads the metadata of all logs.
func ReleaseLeftovers(ctx context.Context, client *btrlog.Client, dryRun bool) (logs []string, _ error) {
	for log, err := range client.Logs(ctx, "") {
		if own.Passes(err) {
			return logs, err
		}
		if err != nil || log.Role != btrlog.Writable { // a copy's holds follow those of its original
			continue
		}
		found := false
		for _, h := range log.Holds {
			if !isLeftover(ctx, client, h) {
				continue
			}
			found = true
			if dryRun {
				continue
			}
			if err := client.ReleaseHold(ctx, log.Name, h); err != nil {
				return logs, err
			}
		}
		if found {
			logs = append(logs, log.Name)
		}
	}
	return logs, nil
}

// isLeftover is false in doubt.
func isLeftover(ctx context.Context, client *btrlog.Client, h btrlog.Hold) bool {
	parts := strings.Split(h.Name, ".")
	if len(parts) != 3 {
		return false
	}
	id, err := strconv.ParseUint(parts[1], 16, 64)
	if err != nil || !strings.HasPrefix(h.Name, holdPrefixOf(btrlog.LogID(id))) {
		return false
	}
	deleted, err := client.IsDeleted(ctx, btrlog.LogID(id))
	return err == nil && deleted
}
