package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

const (
	// backupPatience is how long a new base backup may be on its way, while the copy has an older
	// one.
	backupPatience = time.Hour
)

// Readiness is the result of [Check].
type Readiness struct {
	// Copies names the chosen logs that have a copy.
	Copies []string
	// The other fields list problems, each as a sentence with a next step.
	Logs, Policy []string
}

// Check finds what would go wrong if the chosen logs had to be promoted now. It changes nothing,
// and needs the rights "read" and "monitor" in both clusters. Only a caller that has the programs'
// credentials and keys can check those.
func Check(ctx context.Context, from, to *btrlog.Client, o Options) (r Readiness, _ error) {
	ctx = retry.HideCause(ctx)
	l, err := openLink(ctx, from, to, o.Formats)
	if err != nil {
		return r, err
	}

	logs, names, err := l.from.chosenWhole(ctx, o.Logs)
	if err != nil {
		return r, err
	}
	logs = slices.DeleteFunc(logs, func(log meta.Log) bool { return log.Record.Role.Kind == meta.Copy })
	if len(logs) == 0 {
		r.Logs = append(r.Logs, l.from.home+" is the home of none of the logs; are the two sides swapped?")
	}
	if err := l.checkCopies(ctx, logs, &r); err != nil {
		return r, err
	}

	left, err := l.leftOut(ctx, names)
	if err != nil {
		return r, err
	}
	if len(left) > 0 {
		r.Logs = append(r.Logs, errLeftOut(left).Error())
	}
	r.Policy, err = l.checkPolicy(ctx, logs)
	return r, err
}

func (l *link) checkCopies(ctx context.Context, logs []meta.Log, r *Readiness) error {
	// The reports are read before the copies' ends. A later report could claim records beyond the
	// end that was read, and would look false.
	reports, err := l.to.readReports(ctx)
	if err != nil {
		return err
	}
	readAt := time.Now()

	hasCopy := make([]bool, len(logs))
	problems := make([][]string, len(logs))
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		name := logs[i].Record.Name
		return about(name, despiteRaces(ctx, func() error {
			v, err := l.view(ctx, name)
			if err != nil || v.original.Record.ID == 0 {
				return err
			}
			hasCopy[i] = v.replica.Record.ID == v.original.Record.ID
			problems[i], err = l.problemsOf(ctx, v, &reports, readAt)
			return err
		}))
	})
	if err != nil {
		return err
	}

	for i := range logs {
		name := logs[i].Record.Name
		if hasCopy[i] {
			r.Copies = append(r.Copies, name)
		}
		for _, problem := range problems[i] {
			r.Logs = append(r.Logs, fmt.Sprintf("log %s: %s", name, problem))
		}
	}
	return nil
}

// problemsOf judges a log by both sides, and then as an operator would have to in a disaster.
func (l *link) problemsOf(
	ctx context.Context, v *view, reports *reportSet, now time.Time,
) (problems []string, _ error) {
	original, replica := &v.original.Record, &v.replica.Record
	cause, end, err := l.examine(ctx, v)
	if err != nil {
		return nil, err
	}
	facts := &pairs.Pair{
		Copy:  pairs.Side{Cluster: l.to.id, Log: replica, End: end, HasEnd: true},
		Note:  &v.note,
		Claim: pairs.BestClaim(reports.all, replica, now),
		Now:   now,
	}
	facts.Claim.Hidden = reports.hidden
	facts.Claim.Undated = reports.undated
	s := assessment{log: replica, note: v.note}
	s.judge(facts)
	status := s.status(l.to, now)

	switch {
	case cause == pairs.Unrelated:
		problems = append(problems, "its copy has been promoted; see 'btrlog mirror rejoin'")
	case !cause.Flows(), cause == pairs.NoCopy:
		problems = append(problems, l.advice(cause, v))
	case replica.Role.Cluster != l.from.id:
		problems = append(problems, "its copy still follows "+replica.Role.Home+"; start 'btrlog mirror run' from "+
			"its present home")
	case status.Problem != "":
		problems = append(problems, status.Problem)
	case cause != pairs.Proved:
		problems = append(problems, l.advice(cause, v))
	case status.LagSeconds == nil:
		problems = append(problems, "its lag is unknown; see 'btrlog mirror status'")
	case !status.InOrder():
		problems = append(problems, fmt.Sprintf("its copy is %.0f s behind; see 'btrlog mirror status'",
			*status.LagSeconds))
	}
	if replica.ID != original.ID {
		return problems, nil
	}

	lacksBackup, err := l.lacksBackups(ctx, original)
	if lacksBackup {
		problems = append(problems, "its base backups have not arrived, and a restore needs one; check again when "+
			"the mirror has had the time to copy them")
	}
	return problems, err
}

// lacksBackups reports whether the copy of a log has no list of base backups although its original
// has one, or lacks a part of a backup that is overdue. The lag does not show that, because no
// record waits for a backup.
func (l *link) lacksBackups(ctx context.Context, log *meta.LogRecord) (bool, error) {
	in := slices.DeleteFunc(foldersOf(log), func(f folder) bool { return f.dir != backupDir })
	wanted, err := l.from.objectsOf(ctx, log, in)
	if err != nil || len(wanted) == 0 {
		return false, err
	}
	has, err := l.to.objectsOf(ctx, log, in)
	if err != nil {
		return false, err
	}
	clock, err := l.from.readClock(ctx)
	if err != nil {
		return false, err
	}
	for key, o := range wanted {
		_, found := has[key]
		isList := path.Base(key) == backupList
		if !found && (isList || time.Since(clock.Local(o.modified)) > backupPatience) {
			return true, nil
		}
	}
	return false, nil
}

// checkPolicy compares the tenants of the logs. The mirror does not copy the policy, because that
// would need an administrator's rights.
func (l *link) checkPolicy(ctx context.Context, logs []meta.Log) (problems []string, _ error) {
	var policies [2]auth.Policy
	for i, c := range []*side{l.from, l.to} {
		record, err := limited(ctx, c.catalog.LoadPolicy)
		if errors.Is(err, btrlog.ErrDenied) {
			return []string{"the policy of " + c.home + " cannot be read without the right 'monitor'"}, nil
		}
		if err != nil && !errors.Is(err, meta.ErrNotFound) {
			return nil, err
		}
		policies[i] = record.Policy
	}
	tenants := map[string]bool{}
	for _, log := range logs {
		tenants[auth.TenantOf(log.Record.Name)] = true
	}
	for _, name := range slices.Sorted(maps.Keys(tenants)) {
		if here, there := policies[0].Tenants[name].String(), policies[1].Tenants[name].String(); here != there {
			problems = append(problems, fmt.Sprintf("tenant %s has the settings %s, and %s where its copies are; "+
				"use 'btrlog tenant set' there", name, here, there))
		}
	}
	return append(problems, unrevoked(&policies[0], &policies[1])...), nil
}

// unrevoked names the credentials that only the first policy revokes. Both clusters may trust their
// issuer.
func unrevoked(here, there *auth.Policy) (problems []string) {
	for _, kind := range []auth.Kind{auth.Token, auth.Certificate} {
		for _, id := range slices.Sorted(maps.Keys(here.Revoked(kind))) {
			if _, found := there.Revoked(kind)[id]; !found {
				problems = append(problems, fmt.Sprintf("the %s %s is not revoked where the copies are; "+
					"revoke it there too", kind, id))
			}
		}
	}
	return problems
}
