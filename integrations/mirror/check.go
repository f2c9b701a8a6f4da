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
	"github.com/btrlog/btrlog/internal/meta"
)

const (
	// tolerableLag is the lag up to which [Check] finds no problem.
	tolerableLag = time.Minute
	// backupPatience is the same for a new base backup, while the copy has an older one.
	backupPatience = time.Hour
)

// Readiness is the result of [Check].
type Readiness struct {
	// Copies names the chosen logs that have a copy.
	Copies []string
	// The other fields list problems, each as a sentence with a next step.
	Clusters, Logs, Policy []string
}

// Check finds what would go wrong if the chosen logs had to be promoted now. It changes nothing,
// and needs the rights "read" and "monitor" in both clusters. Only a caller that has the programs'
// credentials and keys can check those.
func Check(ctx context.Context, from, to *btrlog.Client, o Options) (r Readiness, _ error) {
	l, err := openLink(ctx, from, to, o.Formats)
	if err != nil {
		return r, err
	}
	for _, c := range []*side{l.from, l.to} {
		if err := c.admitRoles(ctx); errors.Is(err, btrlog.ErrInvalid) {
			r.Clusters = append(r.Clusters, err.Error())
		} else if err != nil {
			return r, err
		}
	}
	logs, err := l.from.chosen(ctx, o.Logs)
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
	if err := l.checkRelatives(ctx, o.Logs, logs); isStuck(err) {
		r.Logs = append(r.Logs, err.Error())
	} else if err != nil {
		return r, err
	}
	r.Policy, err = l.checkPolicy(ctx, logs)
	return r, err
}

func (l *link) checkCopies(ctx context.Context, logs []meta.Log, r *Readiness) error {
	reports, err := l.to.reports(ctx)
	if err != nil {
		return err
	}
	replicas := make([]meta.Log, len(logs))
	lacksBackup := make([]bool, len(logs))
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) (err error) {
		if replicas[i], err = l.to.load(ctx, logs[i].Record.Name); err != nil {
			return err
		}
		lacksBackup[i], err = l.lacksBackups(ctx, &logs[i].Record)
		return err
	})
	if err != nil {
		return err
	}
	for i := range logs {
		original, replica := &logs[i].Record, &replicas[i].Record
		if replica.ID == original.ID {
			r.Copies = append(r.Copies, original.Name)
		}
		if problem := problemOf(reports, original, replica); problem != "" {
			r.Logs = append(r.Logs, fmt.Sprintf("log %s: %s", original.Name, problem))
		}
		if lacksBackup[i] && replica.ID == original.ID {
			r.Logs = append(r.Logs, fmt.Sprintf("log %s: its base backups have not arrived, and a restore needs "+
				"one; check again when the mirror has had the time to copy them", original.Name))
		}
	}
	return nil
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
	for key, o := range wanted {
		_, found := has[key]
		isList := path.Base(key) == backupList
		if !found && (isList || time.Since(o.Modified) > backupPatience) {
			return true, nil
		}
	}
	return false, nil
}

func problemOf(reports []meta.MirrorReport, original, replica *meta.LogRecord) string {
	if replica.ID != original.ID {
		return "it has no copy; start 'btrlog mirror run', or see 'btrlog mirror status'"
	}
	switch s := logStatus(reports, replica, time.Now()); {
	case s.Problem != "":
		return s.Problem
	case replica.Role.Kind != meta.Copy:
		return "its copy has been promoted; see 'btrlog mirror rejoin'"
	case s.LagSeconds == nil:
		return "its lag is unknown; see 'btrlog mirror status'"
	case *s.LagSeconds > tolerableLag.Seconds():
		return fmt.Sprintf("its copy is %.0f s behind; see 'btrlog mirror status'", *s.LagSeconds)
	}
	return ""
}

// checkRelatives returns an error if a log refers to another of this home that is not chosen.
func (l *link) checkRelatives(ctx context.Context, names choice, logs []meta.Log) error {
	if len(names) == 0 {
		return nil
	}
	needs := make([]needy, len(logs))
	err := each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		log := &logs[i].Record
		if log.Role.Kind != meta.Writable {
			return nil
		}
		reader, err := l.from.client.OpenReader(ctx, log.Name)
		if err != nil {
			return err
		}
		needs[i].name = log.Name
		needs[i].need, err = l.needOf(ctx, reader)
		return err
	})
	if err != nil {
		return err
	}
	return l.from.leftOut(ctx, names, slices.DeleteFunc(needs, func(n needy) bool { return n.need == nil }))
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
