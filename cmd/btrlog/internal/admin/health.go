package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// Assess is SurveyCluster for a command that has not connected yet. It does without the object
// store if it must.
func Assess(cmd *cobra.Command, c *cli.Connection) (rep *Report, err error) {
	err = WithOrWithoutStore(cmd, c, func(client *btrlog.Client) (err error) {
		rep, err = SurveyCluster(cmd.Context(), c, client)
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
	rep, err := SurveyCluster(ctx, c, client)
	down := err == nil && slices.ContainsFunc(rep.Each, func(l *survey.Log) bool {
		return l.Name == log && l.Appends.Nodes == protection.Gone
	})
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
	const check, details = doctor.Health, "see 'btrlog cluster status'"
	if err != nil {
		return []doctor.Finding{doctor.Found(doctor.Unchecked, check, "the logs were not assessed: %s",
			cli.Message(err)).WithFix("%s", cli.OrElse(errors.Is(err, btrlog.ErrDenied),
			"give --credentials that allow the monitor operation", details))}
	}
	severities := map[health.Severity]doctor.Severity{
		health.Critical: doctor.Problem, health.Warning: doctor.Warning, health.Notice: doctor.Note,
	}
	for _, f := range rep.Health.Findings {
		findings = append(findings, doctor.Found(severities[f.Severity], check, "%s", f.Text).WithFix(details))
	}
	if len(findings) == 0 {
		findings = append(findings, doctor.Found(doctor.OK, check, "%s %s", rep.Health.Headline(), rep.Health.Margins))
	}
	return findings
}

// findingLines returns one line for each finding that fails a health check, or for each other one.
func findingLines(a *health.Assessment, failing bool) (text string) {
	for _, f := range a.Findings {
		if f.Severity.Fails() == failing {
			text += fmt.Sprintf("%-9s %s\n", f.Severity, f.Text)
		}
	}
	return text
}
