package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// Assess is SurveyCluster for a command that has not connected yet. It does without the object
// store if it must.
func Assess(cmd *cobra.Command, c *cli.Connection, f Freshness) (rep *Report, err error) {
	err = WithOrWithoutStore(cmd, c, func(client *btrlog.Client) (err error) {
		rep, err = SurveyCluster(cmd.Context(), c, client, f)
		if err == nil && !slices.ContainsFunc(rep.Nodes, func(n *NodeReport) bool { return n.Answers }) {
			rep.OutOfReach = c.AdviceOnAdvertised(cmd, client)
		}
		return err
	}, func(o *Outage) (err error) {
		rep, err = o.Survey(cmd.Context(), c)
		return err
	})
	return rep, err
}

// Diagnose returns what is wrong with the cluster, for the doctor of one log. A finding is a
// problem only while that log is down.
func Diagnose(ctx context.Context, c *cli.Connection, client *btrlog.Client, log string) []doctor.Finding {
	if c.Lacks(auth.Monitor) {
		return DoctorFindings(nil, fmt.Errorf("%w: no monitor operation", btrlog.ErrDenied))
	}
	rep, err := SurveyCluster(ctx, c, client, Recent)
	down := err == nil && slices.ContainsFunc(rep.Each, func(l *survey.Log) bool {
		return l.Name == log && l.Appends.Nodes == protection.Gone
	})
	if err == nil { // that log exists already
		rep.Health.Findings = slices.DeleteFunc(rep.Health.Findings,
			func(f health.Finding) bool { return f.Kind == health.NoNewLogs })
	}
	findings := DoctorFindings(rep, err)
	for i := range findings {
		if f := &findings[i]; f.Severity == doctor.Problem && !down {
			f.Severity = doctor.Warning
		}
	}
	return slices.DeleteFunc(findings, func(f doctor.Finding) bool {
		return f.Severity == doctor.OK || f.Severity == doctor.Note
	})
}

// DoctorFindings converts the result of a survey.
func DoctorFindings(rep *Report, err error) (findings []doctor.Finding) {
	const check = doctor.Health
	if err != nil {
		return []doctor.Finding{doctor.Found(doctor.Unchecked, check, "the logs were not assessed: %s",
			cli.Message(err)).WithFix("%s", cli.OrElse(errors.Is(err, btrlog.ErrDenied),
			"give --credentials that allow the monitor operation",
			"run 'btrlog cluster status' when the store answers"))}
	}
	severities := map[health.Severity]doctor.Severity{
		health.Critical: doctor.Problem, health.Warning: doctor.Warning, health.Notice: doctor.Note,
	}
	if rep.OutOfReach != "" { // the other findings would blame the nodes
		return []doctor.Finding{doctor.Found(doctor.Problem, check, "the logs were not assessed").
			WithFix("%s", rep.OutOfReach)}
	}
	for _, f := range rep.Health.Findings {
		severity := severities[f.Severity]
		if f.Kind == health.NoNewLogs && f.Severity.Fails() {
			severity = doctor.Problem // the cluster cannot do its work
		}
		if f.Kind == health.StoreFailing {
			f.Text = strings.TrimSpace(f.Text + " " + rep.Health.StoreDetails())
		}
		findings = append(findings,
			doctor.Found(severity, check, "%s", f.Text).WithFix("%s", fixOf(f.Kind, rep.Health)))
	}
	if len(findings) == 0 {
		findings = append(findings, doctor.Found(doctor.OK, check, "%s %s", rep.Health.Headline(), rep.Health.Margins))
	}
	return findings
}

// fixes holds the next step for each kind of finding.
var fixes = map[health.Kind]string{
	health.LogDown:             "follow docs/runbooks/quorum-lost.md, or docs/runbooks/disk-full.md if nodes are full",
	health.DataUnreachable:     "bring the log's nodes back with their disks; follow docs/runbooks/data-at-risk.md",
	health.StoreFailing:        cli.AdviceOnStore,
	health.DataAtRisk:          "follow docs/runbooks/data-at-risk.md",
	health.CannotOpen:          "keep the log's writer running; follow docs/runbooks/quorum-lost.md",
	health.OpenUnfinished:      "start the log's writer again",
	health.LogUnknown:          "run 'btrlog log info' on the log, which names the cause",
	health.BelowProfile:        "follow docs/runbooks/below-profile.md",
	health.LacksCopy:           "follow docs/runbooks/below-profile.md",
	health.NodeAbsent:          fixAbsence,
	health.ArchiveDamaged:      "follow docs/runbooks/archive-damaged.md",
	health.RecordsReplaced:     "follow docs/runbooks/records-replaced.md",
	health.ObjectsMissing:      "follow docs/runbooks/bucket-lost.md",
	health.Unsafe:              "follow 'Unsafe set-ups' in docs/OPERATIONS.md",
	health.DiskLost:            "follow docs/runbooks/disk-failing.md",
	health.NodeNotReady:        "read the node's log; if its disk is full, follow docs/runbooks/disk-full.md",
	health.Credentials:         "follow docs/runbooks/certificate-expired.md",
	health.ZoneLossBlocks:      "spread the log over more zones; follow docs/runbooks/below-profile.md",
	health.HealerWaiting:       "follow docs/runbooks/healer-waiting.md",
	health.HealerBlocked:       "follow docs/runbooks/below-profile.md",
	health.SingleCopy:          "give the log more nodes, unless it may lose its unarchived records",
	health.HoldStuck:           "follow docs/runbooks/hold-stuck.md",
	health.NodeAtLimit:         "add nodes or shards, or delete logs and wait for their garbage collection",
	health.NoNewLogs:           "give the cluster three nodes on separate machines, with room for logs",
	health.NodeDraining:        "wait until the node has no logs; 'btrlog cluster status' shows the progress",
	health.MirrorSplit:         "stop the writers in the old region; follow docs/runbooks/region-lost.md",
	health.MirrorBroken:        "follow docs/runbooks/mirror-behind.md",
	health.MirrorStopped:       "start it again with 'btrlog mirror run'; follow docs/runbooks/mirror-behind.md",
	health.MirrorMissesLog:     "create that log, or correct mirror.logs and restart the mirror",
	health.RevocationNotCopied: "follow docs/runbooks/mirror-behind.md",
	health.CopyUnfollowed:      "start 'btrlog mirror run' from the logs' home; follow docs/runbooks/mirror-behind.md",
	health.MirrorBehind:        "follow docs/runbooks/mirror-behind.md",
}

func fixOf(k health.Kind, a *health.Assessment) string {
	switch {
	case k == health.StoreFailing && a.Store.Fault == health.StoreLost:
		return "do not restart nodes or writers; follow docs/runbooks/bucket-lost.md"
	case k == health.StoreFailing && a.Store.Fault == health.NotArchiving:
		return "follow docs/runbooks/archive-stopped.md"
	}
	return fixes[k]
}

// findingLines returns one line for each finding that fails a health check, or for each other one.
func findingLines(a *health.Assessment, failing bool) (text string) {
	for _, f := range a.Findings {
		if f.Severity.Fails() == failing {
			text += fmt.Sprintf("%-9s %s\n", f.Severity, f.Text)
			if details := a.StoreDetails(); f.Kind == health.StoreFailing && details != "" {
				text += fmt.Sprintf("%-9s %s\n", "", details)
			}
		}
	}
	return text
}

const fixAbsence = "follow docs/runbooks/node-lost.md, or docs/runbooks/zone-lost.md for a whole zone"
