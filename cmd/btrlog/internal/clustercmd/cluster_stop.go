package clustercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
)

const okToStopLong = `Check whether the named nodes may be stopped together. The exit code is 0 if they may, and
1 if they may not or if the check fails. The command stops nothing.

The nodes may be stopped if each of their logs would still accept appends and could still
be opened. Each committed record that is not archived must also keep a write quorum of
copies. Otherwise the command names the logs that would stop or be at risk. A log with the
profile zone+node-cheap only pauses until its writer has reopened it, so it allows the stop.

To start again, each node also needs a writable object store and valid credentials.

One node of the cluster does the check. On a secure cluster, your credentials must allow
the monitor operation. The answer reserves nothing, so do not stop nodes from two places.

A node that was down lacks the records that it missed, until they are archived. With --wait
and the admin operation, the command has those records archived at once.`

// pollEvery is the pause between two checks of a command that waits.
const pollEvery = time.Second / 2

func clusterOKToStop(c *cli.Connection) *cobra.Command {
	var wait time.Duration
	var asJSON bool
	k := &stopChecker{c: c}
	cmd := &cobra.Command{
		Use:   "ok-to-stop NODE...",
		Short: "Check whether nodes may be stopped without harm to any log",
		Long:  okToStopLong,
		Example: `  btrlog cluster ok-to-stop n2 && ssh n2 reboot
  btrlog cluster ok-to-stop --wait 5m n4 n5 n6    # a whole zone`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("name at least one node; 'btrlog nodes' lists them")
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().DurationVar(&wait, "wait", 0, "repeat the check for at most this long, until the nodes may be stopped")
	k.flags(cmd)
	cli.JSONFlag(cmd, &asJSON, "one JSON object, with all logs that forbid the stop")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, names []string) error {
		if wait < 0 {
			return cli.Usagef("--wait is %v; it must not be negative", wait)
		}
		if _, err := k.begin(ctx, client); err != nil {
			return err
		}
		done := cli.SlowNotice(cmd.ErrOrStderr(), "checking the logs of "+strings.Join(names, ", "))
		v, why, err := k.await(ctx, names, wait, wait > 0, blockedBy, func(string) {})
		done()
		if err != nil {
			return err
		}
		if asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), v)
		} else {
			err = printVerdict(cmd.OutOrStdout(), names, v)
		}
		if err == nil && !v.OK {
			err = cli.Hint(fmt.Errorf("not ok to stop %s: %s", strings.Join(names, ", "), why),
				"'btrlog cluster status' shows the nodes")
		}
		return err
	})
	return cmd
}

// stopChecker asks the cluster whether nodes may be stopped.
type stopChecker struct {
	c           *cli.Connection
	ignore      []string
	ignoreStart bool

	client    *btrlog.Client
	addresses []string // of the nodes to ask, in order
	readOnly  bool     // the user may not have records archived
}

func (k *stopChecker) flags(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&k.ignore, "ignore", nil,
		"comma-separated `logs` that may stop or be at risk, such as logs with a single node")
	cmd.Flags().BoolVar(&k.ignoreStart, "ignore-start", false, "allow nodes that could not start again")
}

// begin reads the list of nodes and returns it.
func (k *stopChecker) begin(ctx context.Context, client *btrlog.Client) ([]btrlog.NodeInfo, error) {
	nodes, err := client.Nodes(ctx)
	// The given addresses come first, because the registered ones may be out of the user's reach.
	k.client, k.addresses, k.readOnly = client, slices.Clone(k.c.Nodes), k.c.Lacks(auth.Admin)
	for _, n := range nodes {
		if n.State != "retired" && !slices.Contains(k.addresses, cli.HTTPAddress(n)) {
			k.addresses = append(k.addresses, cli.HTTPAddress(n))
		}
	}
	return nodes, err
}

// await repeats the check until the function "pending" returns "" or the wait is over. It returns
// the last verdict and what was still pending. It calls tell with each reason to wait. If the flag
// "archive" is set, the nodes archive the tails of the logs at risk.
func (k *stopChecker) await(
	ctx context.Context, names []string, wait time.Duration, archive bool,
	pending func(*survey.Verdict) string, tell func(string),
) (v *survey.Verdict, why string, err error) {
	for end := time.Now().Add(wait); ; {
		var reply *cli.ReplyError
		switch v, err = k.check(ctx, names, archive); {
		case err == nil:
			why = pending(v)
		case errors.As(err, &reply) && reply.Status == http.StatusBadRequest:
			return nil, "", cli.Hint(errors.New(reply.Text), "'btrlog nodes' lists the nodes")
		case errors.Is(err, btrlog.ErrDenied):
			return nil, "", err
		default:
			why = cli.OneLine(err.Error())
		}
		if why == "" || !time.Now().Before(end) {
			return v, why, err
		}
		tell(why)
		if err := retry.Sleep(ctx, min(pollEvery, time.Until(end))); err != nil {
			return nil, "", err
		}
	}
}

// check gets one verdict and removes the ignored logs from it.
func (k *stopChecker) check(ctx context.Context, names []string, archive bool) (v *survey.Verdict, err error) {
	err = errors.New("the cluster has no nodes")
	for i, address := range k.addresses {
		v, err = k.ask(ctx, address, names, archive && !k.readOnly)
		if errors.Is(err, btrlog.ErrDenied) && archive && !k.readOnly {
			k.readOnly = true
			v, err = k.ask(ctx, address, names, false)
		}
		reply := new(cli.ReplyError)
		errors.As(err, &reply)
		if err == nil || reply.Status == http.StatusBadRequest || errors.Is(err, btrlog.ErrDenied) {
			k.addresses[0], k.addresses[i] = address, k.addresses[0]
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("no node could check the logs: %w", err)
	}
	v.Blocking = slices.DeleteFunc(v.Blocking, func(h survey.Harm) bool {
		if h.Effect == survey.NoStart {
			return k.ignoreStart
		}
		return slices.Contains(k.ignore, h.Log)
	})
	v.Below = slices.DeleteFunc(v.Below, func(log string) bool { return slices.Contains(k.ignore, log) })
	v.OK = len(v.Blocking) == 0
	return v, nil
}

// ask lets the node at the address do the check.
func (k *stopChecker) ask(ctx context.Context, address string, names []string, archive bool) (*survey.Verdict, error) {
	// A survey of many logs takes long, so first make sure that the node does not hang.
	glance, cancel := context.WithTimeout(ctx, min(k.c.Timeout, cli.ReplyTimeout))
	defer cancel()
	var id node.Identity
	if err := k.c.GetJSON(glance, address, node.IdentityPath, &id); err != nil {
		return nil, err
	}
	if err := admin.CheckRelease(&id); err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, report.SurveyTimeout+k.c.Timeout)
	defer cancel()
	resp, err := k.c.Request(ctx, cli.OrElse(archive, http.MethodPost, http.MethodGet), address,
		node.OKToStopPath+"?"+url.Values{"node": names}.Encode(), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	v := new(survey.Verdict)
	if err := json.NewDecoder(io.LimitReader(resp.Body, report.MaxStatusBytes)).Decode(v); err != nil {
		return nil, fmt.Errorf("%s sent an invalid verdict: %w", address, err)
	}
	if len(v.Nodes) != len(names) {
		return nil, fmt.Errorf("%s sent a verdict on other nodes", address)
	}
	return v, nil
}

// blockedBy summarizes what forbids a stop. It returns "" if nothing does.
func blockedBy(v *survey.Verdict) string {
	if v.OK {
		return ""
	}
	h := v.Blocking[0]
	why := fmt.Sprintf("log %s: %s (%s)", h.Log, h.Effect, h.Why)
	if h.Effect == survey.NoStart {
		return cli.Printable(fmt.Sprintf("node %s %s (%s)", h.Node, h.Effect, h.Why))
	}
	logs := slices.DeleteFunc(slices.Clone(v.Blocking), func(h survey.Harm) bool { return h.Effect == survey.NoStart })
	if more := int64(len(logs) - 1); more > 0 {
		why += ", and " + cli.Plural(more, "more log")
	}
	return cli.Printable(why)
}

func printVerdict(w io.Writer, names []string, v *survey.Verdict) error {
	if v.OK {
		text := fmt.Sprintf("ok to stop %s: %s checked", strings.Join(names, ", "), cli.Plural(int64(v.Logs), "log"))
		if n := len(v.Pausing); n > 0 {
			text += fmt.Sprintf("; %s with the profile zone+node-cheap will pause", cli.Plural(int64(n), "log"))
		}
		_, err := fmt.Fprintln(w, text)
		return err
	}
	rows := [][]string{{"LOG", "EFFECT", "WHY"}}
	for _, h := range v.Blocking[:min(len(v.Blocking), admin.FirstLogs)] {
		what := cmp.Or(h.Log, "(node "+h.Node+")")
		rows = append(rows, []string{cli.Printable(what), cli.Printable(string(h.Effect)), cli.Printable(h.Why)})
	}
	err := cli.PrintRows(w, rows)
	if rest := len(v.Blocking) - admin.FirstLogs; err == nil && rest > 0 {
		_, err = fmt.Fprintf(w, "and %d more; --json lists them\n", rest)
	}
	return err
}
