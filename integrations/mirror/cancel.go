package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// A switch is taken back in two steps (MR20). Each names a term above the seal's, so that a switch
// which was only frozen can change nothing afterwards:
//
//	original      copy
//	sealed, t     copy or promoting    the switch is unfinished
//	sealed, t     copy, t+1            the new home is closed
//	writable, t+1 copy, t+1            done

// CancelSwitch takes back a [Switch] that has not opened the new home, and loses nothing. Its
// arguments are those of that call. It closes the new home for all logs, and then opens the old
// one, so it needs both clusters. It returns the names of the logs that it has opened again.
//
// It is safe to repeat, also after a crash. After a crash, [Switch] may be repeated instead.
func CancelSwitch(ctx context.Context, from, to *btrlog.Client, o Options) ([]string, error) {
	ctx = retry.HideCause(ctx)
	l, err := openLink(ctx, from, to, o.Formats)
	if err != nil {
		return nil, err
	}
	views, err := l.planCancel(ctx, &o)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}

	var names []string
	for _, v := range views {
		names = append(names, v.original.Record.Name)
	}
	if o.DryRun || len(views) == 0 {
		return names, nil
	}

	// All new homes are closed before any old one opens. If a switch that still runs has opened one
	// log there, this call fails before it opens that log's relatives here.
	o.step("closing the new home of %s", countLogs(len(views)))
	err = l.eachView(ctx, views, l.closeNewHome)
	if err == nil {
		o.step("opening the logs in their old home")
		err = l.eachView(ctx, views, l.reopenOldHome)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; nothing is lost, but logs may have no writer until you repeat this command or "+
			"the switch", err)
	}
	return names, nil
}

// planCancel returns the logs that are to be opened again.
func (l *link) planCancel(ctx context.Context, o *Options) (views []*view, _ error) {
	logs, _, err := l.from.chosenWhole(ctx, o.Logs)
	if err != nil {
		return nil, err
	}

	all := make([]*view, len(logs))
	plan := make([]Planned, len(logs))
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) (err error) {
		name := logs[i].Record.Name
		if all[i], err = l.viewBeside(ctx, name, logs[i]); err != nil {
			return about(name, err)
		}
		plan[i] = planned(name, l.classify(all[i]), ActionNone)
		other := all[i].replica.Record.Role
		kind := logs[i].Record.Role.Kind
		if kind == meta.Copy && other.Kind == meta.Sealed && other.Cluster == l.from.id {
			plan[i].State = Moving
			plan[i].refuse(stuckf("its unfinished switch goes the other way; name the clusters as for that switch"))
		}
		if kind == meta.Writable || kind == meta.Copy {
			return nil
		}
		plan[i].Action = ActionReopen
		if err := errors.Join(l.checkCancel(all[i]), l.checkRights(ctx, name, changesHome, changesHome)); err != nil {
			plan[i].refuse(err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	for i := range plan {
		if plan[i].Action == ActionReopen {
			views = append(views, all[i])
		}
	}

	apart := l.checkRelatives(ctx, views)
	return views, errors.Join(o.announce(plan), apart)
}

// checkRelatives returns an error if a relative of the logs would have another home than they.
func (l *link) checkRelatives(ctx context.Context, views []*view) error {
	if len(views) == 0 {
		return nil
	}
	reopened := map[string]bool{}
	for _, v := range views {
		reopened[v.original.Record.Name] = true
	}
	all, err := l.members(ctx)
	if err != nil {
		return err
	}
	var apart []string
	for _, m := range setsOf(all, func(name string) bool { return reopened[name] }) {
		if m.side == l.from && m.role.Kind != meta.Writable && !reopened[m.info.Name] {
			apart = append(apart, m.info.Name)
		}
	}
	if len(apart) == 0 {
		return nil
	}
	return stuckf("logs that refer to each other must stay together, and these have moved or are not chosen: %s; "+
		"choose them too, or finish the switch by repeating it", someOf(apart))
}

// checkCancel refuses a log that the other cluster may have let a writer open.
func (l *link) checkCancel(v *view) error {
	from, to := v.original.Record.Role, v.replica.Record.Role
	isCopy := to.Kind == meta.Copy && to.Cluster == l.from.id
	switch {
	case l.isDeletedAtTarget(v):
		return l.stuckBy(pairs.HomeDeleted, v)
	case v.replica.Record.ID != v.original.Record.ID:
		return stuckf("%s lacks its copy, so nobody can tell whether that was opened; 'btrlog mirror promote' takes "+
			"it back at that risk", l.to.home)
	case from.Kind == meta.Promoting && isCopy && to.Term == from.Term && from.Next == from.Shared+1:
		return nil // an earlier call has come that far
	case from.Kind != meta.Sealed:
		return stuckf("it is moving to this cluster, and not away from it; repeat that command")
	case from.Cluster != l.to.id:
		return stuckf("it is moving to %s", from.Home)
	case isCopy && (to.Term < from.Term || l.isClosed(v)):
		return nil
	case to.Kind == meta.Promoting && to.Term == from.Term && to.Next == to.Shared+1:
		return nil
	}
	return stuckf("its new home is open already; repeat the switch, and then switch back, or use " +
		"'btrlog mirror rejoin' if it was promoted")
}

// isClosed reports whether the first step of a cancellation is done, and the second is not.
func (l *link) isClosed(v *view) bool {
	from, to := v.original.Record.Role, v.replica.Record.Role
	return from.Kind == meta.Sealed && to.Kind == meta.Copy && to.Cluster == l.from.id && to.Term == from.Term+1
}

// eachView runs a step for many logs, each on a new view. It refuses one that has got another term.
func (l *link) eachView(ctx context.Context, planned []*view, step func(context.Context, *view) error) error {
	return each(ctx, planned, logsAtOnce, func(ctx context.Context, i int) error {
		was := &planned[i].original.Record
		return about(was.Name, despiteRaces(ctx, func() error {
			v, err := l.view(ctx, was.Name)
			if err != nil {
				return err
			}

			now := &v.original.Record
			switch {
			case now.ID == was.ID && now.Role.Kind == meta.Writable: // a second call was faster
				return nil
			case now.ID != was.ID, now.Role.Kind == meta.Sealed && now.Role.Term != was.Role.Term:
				return stuckf("another command has moved it meanwhile")
			}

			if err := l.checkCancel(v); err != nil {
				return err
			}
			return step(ctx, v)
		}))
	})
}

func (l *link) closeNewHome(ctx context.Context, v *view) error {
	original, replica := &v.original.Record, &v.replica.Record
	if original.Role.Kind != meta.Sealed || l.isClosed(v) {
		return nil
	}
	role := replica.Role
	if role.Kind != meta.Copy {
		role = l.from.copyRole(original)
	}
	role.Term = original.Role.Term + 1
	_, err := l.to.setRole(ctx, replica, role)
	return err
}

func (l *link) reopenOldHome(ctx context.Context, v *view) error {
	log := v.original
	if log.Record.Role.Kind == meta.Sealed {
		if err := assert(l.isClosed(v), "MR20", &log.Record); err != nil {
			return err
		}

		// The switch may have died between its seal and its fence, so the old writer may still
		// append. Only a fence tells where the new term begins.
		fenced, end, err := l.from.fence(ctx, &log.Record)
		if err != nil {
			return err
		}
		was := fenced.Record.Role
		role := meta.Role{Term: was.Term + 1, Shared: end, Next: end + 1, Trimmed: was.Trimmed}
		if log, err = l.from.beginPromotion(ctx, &fenced.Record, role); err != nil {
			return err
		}
	}

	_, err := l.from.finishPromotion(ctx, &log.Record)
	return err
}
