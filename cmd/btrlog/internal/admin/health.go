package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// Diagnose returns the cluster's assessment as the findings of a doctor. It surveys the cluster
// through the client.
func Diagnose(ctx context.Context, c *cli.Connection, client *btrlog.Client) []doctor.Finding {
	if c.Lacks(auth.Monitor) {
		return DoctorFindings(nil, fmt.Errorf("%w: the credentials do not allow the monitor operation",
			btrlog.ErrDenied))
	}
	return DoctorFindings(SurveyCluster(ctx, c, client))
}

// DoctorFindings converts the result of a survey. All findings belong to the check "health".
func DoctorFindings(rep *Report, err error) (findings []doctor.Finding) {
	const check, details = "health", "see 'btrlog cluster status'"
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
