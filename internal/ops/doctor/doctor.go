// Package doctor examines a host, the network paths to nodes, and an object store. Both 'btrlog
// doctor' and the nodes run it. docs/MONITORING.md describes the checks.
//
// A check never returns an error. It returns findings, which say what was measured, what is wrong
// and how to fix it. A check that cannot find out says so, and never reports OK instead.
package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

// Severity ranks a Finding.
type Severity string

// The severities, from the highest to the lowest.
const (
	Problem   Severity = "problem"   // records can be lost, or the cluster cannot work
	Warning   Severity = "warning"   // a risk or a slowdown that may be acceptable
	Unchecked Severity = "unchecked" // could not be determined
	Note      Severity = "note"      // needs no action
	OK        Severity = "ok"
)

// Finding is one result of a check.
type Finding struct {
	Severity Severity `json:"severity"`
	// Check is a stable name for the subject.
	Check string `json:"check"`
	// Node is the node that made the measurement or that it concerns. It is empty for the host of
	// the command, and for the cluster as a whole.
	Node    string `json:"node,omitempty"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
	// Measured holds the numbers in Message. Each name ends in its unit, if it has one.
	Measured map[string]int64 `json:"measured,omitempty"`
}

// Found returns a finding whose message is one line.
func Found(severity Severity, check, format string, args ...any) Finding {
	return Finding{Severity: severity, Check: check,
		Message: strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " ")}
}

// WithFix returns the finding with the given advice.
func (f Finding) WithFix(format string, args ...any) Finding {
	f.Fix = fmt.Sprintf(format, args...)
	return f
}

// On returns the finding, attributed to a node.
func (f Finding) On(node string) Finding {
	f.Node = node
	return f
}

// raised returns the finding with another severity, and adds the reason to what was measured.
func (f Finding) raised(severity Severity, why string) Finding {
	f.Severity, f.Message = severity, f.Message+"; "+why
	return f
}

// Health is the check under which a doctor shows the cluster's assessment.
const Health = "health"

// Sort orders findings by severity, then by check, then by node. Health is the first check, because
// it says what the others mean for the logs.
func Sort(findings []Finding) {
	order, first := []Severity{Problem, Warning, Unchecked, Note, OK}, []string{Health}
	slices.SortStableFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity)),
			cmp.Compare(slices.Index(first, b.Check), slices.Index(first, a.Check)),
			cmp.Compare(a.Check, b.Check), cmp.Compare(a.Node, b.Node))
	})
}

// Within runs a check and waits for it at most until the limit. If the time is up, Within returns
// the finding late instead. A system call on a hung disk cannot be interrupted, so the check's
// goroutine may live on.
func Within(ctx context.Context, limit time.Duration, late Finding, check func(context.Context) []Finding) []Finding {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan []Finding, 1)
	go func() { done <- check(ctx) }()
	select {
	case findings := <-done:
		return findings
	case <-ctx.Done():
		return []Finding{late}
	}
}

// Credentials judges the validity periods of the credentials in dir. The argument renew says
// how to renew the certificate or token.
func Credentials(expiries []auth.Expiry, dir, renew string, now time.Time) (findings []Finding) {
	for _, e := range expiries {
		what, fix := e.What, renew
		if what == "ca" {
			what, fix = "CA", "replace the CA; 'btrlog cert rotate --help' lists the steps"
		}
		f := Found(OK, "credentials", "the %s in %s is valid until %s", what, dir, e.Until.UTC().Format(time.RFC3339))
		f.Measured = map[string]int64{"remaining_s": int64(e.Until.Sub(now).Seconds())}
		switch {
		case now.After(e.Until):
			f = f.raised(Problem, "it has expired").WithFix("%s", fix)
		case e.Soon(now):
			f = f.raised(Warning, fmt.Sprintf("it expires in %v", e.Until.Sub(now).Round(time.Second))).
				WithFix("%s", fix)
		}
		findings = append(findings, f)
	}
	return findings
}

// brief rounds a duration to about three digits.
func brief(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d.Abs()/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit)
}

// median sorts the samples, of which there must be at least one.
func median(samples []time.Duration) time.Duration {
	slices.Sort(samples)
	return samples[len(samples)/2]
}
