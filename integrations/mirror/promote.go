package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// promotionSkip is how many LSNs a promotion skips. The former home may still be written, and may
// skip LSNs itself when it is restored. Its LSNs must never reach those of the new home.
const promotionSkip = 10 * protocol.LossSkip

// Promoted describes what [Promote] has done to one log.
type Promoted struct {
	Log string
	// Already means that an earlier call had promoted the log, or switched it here.
	Already bool
	// Deleted means that its original was deleted, so that no former home can write to it.
	Deleted bool
	// Last is the last LSN that the log has from its former home, and Next the first new one.
	Last, Next btrlog.LSN
	// Covered is a time before which the former home committed nothing that the log lacks. It is
	// zero if no mirror has reported one.
	Covered time.Time
	// Warning, if not empty, says why the log may lack more.
	Warning string
	// Holds names the holds that keep LSNs of the gap, separated by commas. They do not stop a
	// promotion, and their readers will meet that gap.
	Holds string
}

func skipped(role meta.Role) protocol.Lost {
	return protocol.Lost{From: role.Shared + 1, To: role.Next - 1, Skipped: true}
}

// Promote makes the copies in a cluster writable, and needs nothing from their former home. Each
// gets a gap, as after a restore, for the records that it may lack. The former home's writers are
// not fenced until a mirror or [Rejoin] reaches it.
//
// Promote also takes the copies that belong with the chosen ones, and its plan names the logs that
// have no copy. It takes back a log that is sealed, with all that belong with it. It leaves out the
// copies of deleted logs, unless o.Logs has their very names. It is safe to repeat, also after a
// crash.
func Promote(ctx context.Context, client *btrlog.Client, o Options) ([]Promoted, error) {
	ctx = retry.HideCause(ctx)
	if o.MaxLoss < 0 {
		return nil, fmt.Errorf("%w: the limit of a loss must not be negative", btrlog.ErrInvalid)
	}
	c, err := openSide(ctx, client, o.Formats)
	if err != nil {
		return nil, err
	}
	planner := promotion{side: c, options: &o}
	logs, err := planner.plan(ctx)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}

	done := make([]Promoted, len(logs))
	for i := range logs {
		log := logs[i].log
		done[i] = Promoted{Log: log.Name, Already: log.Role.Kind == meta.Writable, Deleted: log.Role.Orphan}
		if !done[i].Already {
			done[i].Covered, done[i].Warning = logs[i].completeness()
		}
	}

	promote := c.forecastPromotion
	pending := slices.DeleteFunc(slices.Clone(done), func(p Promoted) bool { return p.Already })
	if !o.DryRun && len(pending) > 0 {
		promote = c.promote
		// This call may be killed before its result, and the next one cannot tell how old a copy
		// was.
		o.step("promoting %s%s", countLogs(len(pending)), describeOldest(pending))
		if err := planner.sealRest(ctx); err != nil {
			return nil, err
		}
	}

	// One log that cannot be opened must not keep the others from their writers.
	failures := make([]error, len(logs))
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		log := logs[i].log
		failures[i] = about(log.Name, despiteRaces(ctx, func() error { return promote(ctx, log, &done[i]) }))
		return nil
	})
	done = slices.DeleteFunc(done, func(p Promoted) bool { return p.Next == 0 })
	return done, firstOf(append(failures, err))
}

// describeOldest says up to when all logs are complete. It returns "" if that is unknown for any.
func describeOldest(logs []Promoted) string {
	oldest := slices.MinFunc(logs, func(a, b Promoted) int { return a.Covered.Compare(b.Covered) })
	if oldest.Covered.IsZero() {
		return ""
	}
	return ", complete up to " + oldest.Covered.UTC().Format(time.RFC3339)
}

func (c *side) promote(ctx context.Context, chosen *meta.LogRecord, done *Promoted) error {
	log, err := c.load(ctx, chosen.Name)
	if err != nil {
		return err
	}
	if log.Record.ID != chosen.ID {
		return stuckf("it was deleted meanwhile")
	}

	// A later term is the work of another command, which may have moved the log away again.
	role := log.Record.Role
	if (role.Kind == meta.Copy || role.Kind == meta.Sealed) && role.Term != chosen.Role.Term {
		return stuckf("another command has moved it meanwhile")
	}

	// The gap is stored in the role before it is made. So a call after a crash finishes the same
	// promotion, and does not choose a second gap.
	if role.Kind == meta.Copy || role.Kind == meta.Sealed {
		if log, err = c.fixEnd(ctx, &log.Record); err != nil {
			return err
		}
	}
	if log.Record.Role.Kind == meta.Promoting {
		if log, err = c.finishPromotion(ctx, &log.Record); err != nil {
			return err
		}
	}

	done.note(&log.Record, log.Record.Role)
	return nil
}

// forecastPromotion is promote for a dry run.
func (c *side) forecastPromotion(ctx context.Context, log *meta.LogRecord, done *Promoted) error {
	role := log.Role
	if role.Kind == meta.Copy || role.Kind == meta.Sealed {
		_, end, err := c.endOf(ctx, log)
		if err != nil {
			return err
		}
		role = promotedRole(role, end)
	}
	done.note(log, role)
	return nil
}

func (p *Promoted) note(log *meta.LogRecord, role meta.Role) {
	p.Last = btrlog.LSN(role.Shared)
	p.Next = btrlog.LSN(role.Next)
	if gap := skipped(role); !p.Already && gap.From <= gap.To {
		p.Holds = holdsThrough(log, gap.To)
	}
}

// fixEnd fences the mirror, and decides which LSNs a promotion skips.
func (c *side) fixEnd(ctx context.Context, seen *meta.LogRecord) (meta.Log, error) {
	log, end, err := c.fence(ctx, seen)
	if err != nil {
		return log, err
	}
	return c.beginPromotion(ctx, &log.Record, promotedRole(log.Record.Role, end))
}

// promotedRole says where the new term of a log begins that ends at the given LSN.
func promotedRole(was meta.Role, end protocol.LSN) meta.Role {
	role := meta.Role{
		Term:    was.Term + 1,
		Shared:  end,
		Next:    max(end+1, was.Next) + promotionSkip,
		Seed:    was.Seed,
		Trimmed: was.Trimmed,
	}
	if was.Kind == meta.Sealed {
		// The other cluster may have skipped from here too, even from the term in which a
		// cancellation has closed it. The higher LSNs must have the higher term (MR10).
		role.Next += promotionSkip
		role.Term += 2
	}
	switch {
	case was.Intact != 0: // the new seed is unfinished, so the old records are the better prefix
		role.Shared = was.Intact
		role.Seed = protocol.Mark{}
		role.Trimmed = 0
	case was.Seed.LSN > end: // the mirror has died before it skipped the trimmed records
		role.Seed = protocol.Mark{}
	}
	return role
}
