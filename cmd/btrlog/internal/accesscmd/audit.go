package accesscmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

const auditLong = `Show who created, opened, took over, trimmed or deleted logs, and who changed rights. The
command fetches the audit log of every node that is not retired, and merges the events by
time. Your credentials must allow the admin operation. An event is shown only if it
matches all filters that you give. For Kafka's events, --log also matches a topic or a
group, and --subject the user who asked or who was changed.

The times come from the nodes' clocks. Each node keeps about its last 50 MiB of events. A
node without credentials keeps none. A client with --store bypasses the nodes when it
changes metadata. The audit log does not record such a change itself. It shows only the
resulting 'promise' or 'apply-rights' events.

If a node does not answer, the command prints the other nodes' events, names that node,
and exits with code 1.`

// maxAuditBytes limits the reply of one node. A correct node keeps four files.
const maxAuditBytes = 8 * audit.FileBytes

type auditFlags struct {
	cli.Connection
	since, until                     cli.Moment
	log, tenant, subject, id, action string
	json                             bool
}

// AuditCommand returns the command 'btrlog audit'.
func AuditCommand() *cobra.Command {
	var o auditFlags
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show who changed logs and rights",
		Long:  auditLong,
		Example: `  btrlog audit --since 24h --tenant acme
  btrlog audit --log acme.orders --since 2030-01-31T14:00:00Z --until 2030-01-31T15:00:00Z
  btrlog audit --subject billing --json | jq -r .credential | sort -u    # the ids to revoke`,
		Args: cli.NoArgs,
	}
	o.Flags(cmd)
	f := cmd.Flags()
	f.Var(&o.since, "since", "show only events from this time on: an age such as 2h or 7d, a date in UTC, or RFC 3339")
	f.Var(&o.until, "until", "show only events before this time")
	f.StringVar(&o.log, "log", "", "show only events of the log with this `name`")
	f.StringVar(&o.tenant, "tenant", "", "show only events by this `tenant`'s credentials or on its logs")
	f.StringVar(&o.subject, "subject", "", "show only events by the client with this `name`")
	f.StringVar(&o.id, "id", "", "show only events by the token or certificate with this `id`")
	f.StringVar(&o.action, "action", "", "show only events with this `action`, such as delete")
	cli.JSONFlag(cmd, &o.json, "one line of JSON per event")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.action != "" && !slices.Contains(audit.Actions, o.action) {
			return cli.Usagef("--action %.40q is not one of %s", o.action, strings.Join(audit.Actions, ", "))
		}
		return o.With(o.run)(cmd, args)
	}
	return cmd
}

func (o *auditFlags) run(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n btrlog.NodeInfo) bool { return n.State == "retired" })
	found, errs := make([][]audit.Event, len(nodes)), make([]error, len(nodes))
	done := cli.SlowNotice(cmd.ErrOrStderr(), "fetching the audit logs")
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			if found[i], errs[i] = o.fetch(ctx, n); errs[i] != nil {
				errs[i] = fmt.Errorf("%s: %w", n.Name, errs[i])
			}
		})
	}
	wg.Wait()
	done()
	if len(errs) > 0 && !slices.ContainsFunc(errs, func(err error) bool { return !errors.Is(err, btrlog.ErrDenied) }) {
		return errs[0] // all nodes give the same reason
	}
	events := slices.Concat(found...)
	slices.SortStableFunc(events, func(a, b audit.Event) int { return a.Time.Compare(b.Time) })
	if err := o.print(cmd.OutOrStdout(), events); err != nil {
		return err
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("the events of some nodes are missing: %w", err)
	}
	return nil
}

// fetch returns the matching events of one node. After a failure, it returns those it has read.
func (o *auditFlags) fetch(ctx context.Context, n btrlog.NodeInfo) (events []audit.Event, err error) {
	ctx, stop := timelimit.WithoutProgress(ctx, o.Timeout, "no answer from "+cli.HTTPAddress(n))
	defer stop()
	resp, err := o.Get(ctx, cli.HTTPAddress(n), node.AuditPath)
	if err != nil {
		return nil, timelimit.WhyAfterRetries(ctx, err)
	}
	defer resp.Body.Close()
	if resp.TLS != nil {
		if err := auth.CheckNode(resp.TLS, n.Name); err != nil {
			return nil, err
		}
	}
	body := &io.LimitedReader{R: resp.Body, N: maxAuditBytes}
	for lines := json.NewDecoder(body); ; timelimit.Progress(ctx) {
		var e audit.Event
		switch err := lines.Decode(&e); {
		case err != nil && body.N == 0:
			return events, fmt.Errorf("its audit log is longer than %s", cli.HumanBytes(maxAuditBytes))
		case err == io.EOF:
			return events, nil
		case err != nil:
			return events, timelimit.WhyAfterRetries(ctx, err)
		case o.matches(&e):
			e.Node = n.Name // a node must not be able to speak for another
			events = append(events, e)
		}
	}
}

func (o *auditFlags) matches(e *audit.Event) bool {
	is := func(want string, have ...string) bool { return want == "" || slices.Contains(have, want) }
	_, id, _ := strings.Cut(e.Credential, ":")
	k := &e.Kafka
	_, loginID, _ := strings.Cut(k.LoginCredential, ":")
	return !e.Time.Before(o.since.Time) && (o.until.IsZero() || e.Time.Before(o.until.Time)) &&
		is(o.log, e.Log, k.Topic, k.Group) && is(o.subject, e.Subject, k.Login, k.User) &&
		is(o.tenant, e.Tenant, auth.TenantOf(e.Log), k.LoginTenant, auth.TenantOf(k.Topic), auth.TenantOf(k.Group)) &&
		is(o.id, id, e.Credential, loginID, k.LoginCredential) && is(o.action, e.Action)
}

// detailOf adds what a Kafka gateway has changed, and for whom.
func detailOf(e *audit.Event) string {
	var parts []string
	for _, part := range [][2]string{
		{"topic ", e.Kafka.Topic}, {"group ", e.Kafka.Group}, {"user ", e.Kafka.User},
		{"", e.Detail}, {"asked by ", e.Kafka.Login}, {"FAILED: ", e.Failure},
	} {
		if part[1] != "" {
			parts = append(parts, part[0]+part[1])
		}
	}
	return strings.Join(parts, "; ")
}

func (o *auditFlags) print(out io.Writer, events []audit.Event) error {
	w := bufio.NewWriter(out)
	rows := [][]string{{"TIME", "NODE", "ACTION", "LOG", "SUBJECT", "CREDENTIAL", "FROM", "DETAIL"}}
	for _, e := range events {
		if o.json {
			if err := cli.PrintJSON(w, e); err != nil {
				return err
			}
			continue
		}
		row := []string{e.Time.UTC().Format("2006-01-02T15:04:05.000Z")}
		for _, cell := range []string{e.Node, e.Action, e.Log, e.Subject, e.Credential, e.From, detailOf(&e)} {
			row = append(row, cmp.Or(cli.Printable(cell), "-"))
		}
		rows = append(rows, row)
	}
	if len(events) == 0 {
		rows = [][]string{{"no events"}}
	}
	if !o.json {
		_ = cli.PrintRows(w, rows) // Flush reports a failed write
	}
	return w.Flush()
}
