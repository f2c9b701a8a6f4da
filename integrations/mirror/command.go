package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/own"
)

// maxRaces is how often a command lets another program get in its way on one log.
const maxRaces = 100

// Options chooses the logs of a command.
type Options struct {
	// Logs are names or patterns, as in [Config.Logs]. Each must match a log.
	Logs []string
	// Formats are as in [Config.Formats].
	Formats []own.Format
	// Step, if not nil, learns what the command begins to do.
	Step func(what string)
	// DryRun makes the checks with which the command begins, and changes nothing. The results then
	// say what it would do, if no log changed meanwhile.
	DryRun bool
	// Plan, if not nil, learns what the command is about to do with each log, before it changes
	// anything. It is also called if the command then refuses.
	Plan func(Plan)

	// From is for [Promote]. It has the id, the name or an address of the former home whose logs
	// are meant. It is required if the chosen logs come from several clusters, unless Logs names
	// each.
	From []string
	// MaxLoss, if not zero, makes [Promote] refuse unless every log is known to have all that was
	// committed until that long ago. The time since the former home fell silent counts too.
	MaxLoss time.Duration
	// Source, if not nil, is a client of the former home. [Promote] then refuses a log that works
	// there, whatever the state of its copy. A home that is silent for three seconds counts as
	// lost.
	Source *btrlog.Client
	// Connect, if not nil, stands in for Source. It gets the addresses of the home's nodes as the
	// copies remember them. [Promote] closes the client that it returns.
	Connect func(ctx context.Context, nodes []string) (*btrlog.Client, error)
	// AcceptLoss lets [Switch] remove what only the copies still have, because it waits for the
	// mirror's delay: what was trimmed from a log without a mark, and the copy of a deleted log
	// whose name a new one has. The trims of a marked log are its program's, and need no consent.
	AcceptLoss bool
	// Overrule lets [Rejoin] decide between two homes of which neither is the newer one.
	Overrule bool
	// SaveObjects gets the objects that only the former home has, under the rules for the function
	// with which [Rejoin] saves records. If it is nil, Rejoin refuses a log that has such objects.
	SaveObjects func(context.Context, SurplusObjects) error
}

// changesHome are the rights that a command needs in a cluster where it changes a log's role.
const changesHome = btrlog.RightAppend | btrlog.RightTrim | btrlog.RightDelete

func (o *Options) step(format string, args ...any) {
	if o.Step != nil {
		o.Step(fmt.Sprintf(format, args...))
	}
}

func countLogs(n int) string {
	if n == 1 {
		return "1 log"
	}
	return fmt.Sprint(n, " logs")
}

// despiteRaces repeats a step that begins by reading the log's records, for as long as a mirror or
// a second command gets in its way.
func despiteRaces(ctx context.Context, step func() error) error {
	pauses := retry.Backoff{First: 10 * time.Millisecond, Longest: time.Second}
	for races := 0; ; races++ {
		err := step()
		if !errors.Is(err, btrlog.ErrFenced) || races == maxRaces {
			return err
		}
		if err := retry.Sleep(ctx, pauses.Next()); err != nil {
			return err
		}
	}
}

// about names the log in an error that does not.
func about(name string, err error) error {
	if e := (*btrlog.Error)(nil); err == nil || errors.As(err, &e) && e.Log == name {
		return err
	}
	return fmt.Errorf("log %s: %w", name, err)
}

// finishPromotion makes a log writable whose role says where its new term begins.
func (c *side) finishPromotion(ctx context.Context, log *meta.LogRecord) (meta.Log, error) {
	role := log.Role
	// Either open gives the log an epoch of its new term, before a program compares one.
	var err error
	if role.Shared+1 < role.Next {
		err = c.discard(ctx, log, skipped(role))
	} else {
		_, _, err = c.fence(ctx, log)
	}
	if err != nil {
		return meta.Log{}, err
	}

	if role.Seed.LSN >= log.TrimBefore {
		// The log lacks those records anyway, and a reader's hold must not keep it from its writer.
		if _, err := c.trimDespite(ctx, log, role.Seed, meta.CheckHolds); err != nil {
			return meta.Log{}, err
		}
	}

	// The log becomes writable last. Before the gap, a writer would get LSNs that the former home
	// may have given out too.
	return c.setRole(ctx, log, meta.Role{
		Kind:    meta.Writable,
		Term:    role.Term,
		Shared:  role.Shared,
		Next:    role.Next,
		Trimmed: role.Trimmed,
	})
}

// beginPromotion fixes where the new term begins. It fails if the log was opened after it was seen.
func (c *side) beginPromotion(ctx context.Context, seen *meta.LogRecord, role meta.Role) (meta.Log, error) {
	role.Kind = meta.Promoting
	return limited(ctx, func(ctx context.Context) (meta.Log, error) { return c.catalog.SetRole(ctx, seen, role, true) })
}

// firstOf returns the first of the errors, and says how many others there are.
func firstOf(failures []error) error {
	failures = slices.DeleteFunc(failures, func(err error) bool { return err == nil })
	switch len(failures) {
	case 0:
		return nil
	case 1:
		return failures[0]
	}
	return fmt.Errorf("%d logs have failed; the first: %w", len(failures), failures[0])
}
