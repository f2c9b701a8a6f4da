package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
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
}

func skipped(role meta.Role) protocol.Lost {
	return protocol.Lost{From: role.Shared + 1, To: role.Next - 1, Skipped: true}
}

// Promote makes the copies in a cluster writable, and needs nothing from their former home. Each
// gets a gap, as after a restore, for the records that it may lack. The former home's writers are
// not fenced until a mirror or [Rejoin] reaches it.
//
// Promote also takes back a log that is sealed. It leaves out the copies of deleted logs, unless
// o.Logs has their very names. It is safe to repeat, also after a crash.
func Promote(ctx context.Context, client *btrlog.Client, o Options) ([]Promoted, error) {
	c, err := openSide(ctx, client)
	if err != nil {
		return nil, err
	}
	logs, err := c.chosen(ctx, o.Logs)
	if err != nil {
		return nil, err
	}
	logs = slices.DeleteFunc(logs, func(log meta.Log) bool {
		role := log.Record.Role
		return role == meta.Role{} || role.Orphan && !slices.Contains(o.Logs, log.Record.Name)
	})
	reports, err := c.reports(ctx)
	if err != nil {
		return nil, err
	}
	done := make([]Promoted, len(logs))
	for i := range logs {
		log := &logs[i].Record
		done[i] = Promoted{Log: log.Name, Already: log.Role.Kind == meta.Writable, Deleted: log.Role.Orphan}
		if !done[i].Already {
			done[i].Covered, done[i].Warning = age(reports, log)
		}
	}
	// This call may be killed before its result, and the next one cannot tell how old a copy was.
	o.step("promoting %s%s", countLogs(len(logs)), describeOldest(done))
	// One log that cannot be opened must not keep the others from their writers.
	failures := make([]error, len(logs))
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		log := &logs[i].Record
		failures[i] = about(log.Name, despiteRaces(ctx, func() error { return c.promote(ctx, log, &done[i]) }))
		return nil
	})
	done = slices.DeleteFunc(done, func(p Promoted) bool { return p.Next == 0 })
	return done, firstOf(append(failures, err))
}

// describeOldest says up to when all logs are complete. It returns "" if that is unknown for any.
func describeOldest(logs []Promoted) string {
	if len(logs) == 0 {
		return ""
	}
	oldest := slices.MinFunc(logs, func(a, b Promoted) int { return a.Covered.Compare(b.Covered) })
	if oldest.Covered.IsZero() {
		return ""
	}
	return ", complete up to " + oldest.Covered.UTC().Format(time.RFC3339)
}

// age returns up to when a copy is known to be complete, and a warning if it is broken.
func age(reports []meta.MirrorReport, log *meta.LogRecord) (covered time.Time, warning string) {
	switch {
	case log.Role.Kind == meta.Sealed:
		return covered, "it was sealed here; if the other cluster has opened it, it lacks all that was written there"
	case log.Role.Intact != 0:
		return covered, "it had lost its place, so it ends where that happened"
	case log.Role.Broken != "":
		return covered, "it may be unusable: " + explain(log.Role.Broken)
	case log.Role.Orphan:
		return covered, "its original was deleted"
	}
	covered, _, _ = coveredBy(reports, log)
	return covered, ""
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
	done.Last = btrlog.LSN(log.Record.Role.Shared)
	done.Next = btrlog.LSN(log.Record.Role.Next)
	return nil
}

// fixEnd fences the mirror, and decides which LSNs a promotion skips.
func (c *side) fixEnd(ctx context.Context, seen *meta.LogRecord) (meta.Log, error) {
	log, end, err := c.fence(ctx, seen)
	if err != nil {
		return log, err
	}
	was := log.Record.Role
	role := meta.Role{Shared: end, Next: max(end+1, was.Next) + promotionSkip, Seed: was.Seed, Trimmed: was.Trimmed}
	if was.Kind == meta.Sealed { // the other cluster may have skipped from here too
		role.Next += promotionSkip
	}
	switch {
	case was.Intact != 0: // the new seed is unfinished, so the old records are the better prefix
		role.Shared = was.Intact
		role.Seed = protocol.Mark{}
		role.Trimmed = 0
	case was.Seed.LSN > end: // the mirror has died before it skipped the trimmed records
		role.Seed = protocol.Mark{}
	}
	return c.beginPromotion(ctx, &log.Record, role)
}
