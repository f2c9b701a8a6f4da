package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/survey"
)

const rollLong = `Restart nodes one after the other, without stopping any log. Without arguments, the
command restarts all nodes that are not retired or failed, zone by zone. For each node, it

  1. waits until 'btrlog cluster ok-to-stop' allows the stop,
  2. runs the --exec command with 'sh -c',
  3. waits until the node runs as a new process, is ready and still has its data, and
  4. waits until each log of the node that met its profile before meets it again.

The --exec command must restart the node, or stop it if a supervisor starts it again. Its
output goes to standard error. These placeholders are replaced, quoted for the shell:

  {node}     the node's name
  {address}  its registered address, as host:port
  {host}     the host part of that address
  {zone}     its zone

The roll refuses a value that has characters other than letters, digits and _.:%[]-.

If a step fails or takes longer than --wait, the command ends with code 1 and touches no
other node. It prints the --since value with which you can resume. Run one roll at a time.

On a secure cluster, your credentials must allow the monitor operation. With the admin
operation, the roll is faster: it has the records that a node missed archived at once.`

func clusterRoll(c *cli.Connection) *cobra.Command {
	r := &roller{stopChecker: stopChecker{c: c}}
	var since string
	cmd := &cobra.Command{
		Use:   "roll --exec COMMAND [NODE...]",
		Short: "Restart nodes one after the other, each only when it is safe",
		Long:  rollLong,
		Example: `  btrlog cluster roll --exec 'ssh {host} sudo systemctl restart btrlog'
  btrlog cluster roll --exec 'kubectl delete pod {node}'`,
		Args: cobra.ArbitraryArgs, ValidArgsFunction: cobra.NoFileCompletions,
		PreRunE: func(*cobra.Command, []string) error { return r.parse(since) },
	}
	f := cmd.Flags()
	f.StringVar(&r.command, "exec", "", "shell `command` that restarts one node (required)")
	f.DurationVar(&r.wait, "wait", 10*time.Minute, "maximum wait for each step of each node")
	f.StringVar(&since, "since", "", "resume a roll: skip the nodes that have started since this `time` (RFC 3339)")
	r.flags(cmd)
	cli.JSONFlag(cmd, &r.asJSON, "one line of JSON per step")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, names []string) error {
		r.out, r.errs = cmd.OutOrStdout(), cmd.ErrOrStderr()
		registered, err := r.begin(ctx, client)
		if err != nil {
			return err
		}
		if names, err = rollOrder(registered, names); err != nil {
			return err
		}
		for i, name := range names {
			r.step = rollStep{Node: name, Number: i + 1, Of: len(names)}
			if err := r.roll(ctx); err != nil {
				resume := "resume with --since " + r.since.UTC().Format(time.RFC3339Nano)
				if ctx.Err() != nil {
					fmt.Fprintln(r.errs, resume)
				}
				return cli.Hint(fmt.Errorf("the roll stopped at node %s: %w", name, err), resume)
			}
		}
		return r.failure
	})
	return cmd
}

// roller is the state of 'cluster roll'.
type roller struct {
	stopChecker
	command string
	wait    time.Duration
	since   time.Time // a node that has started since then is done
	asJSON  bool

	out, errs io.Writer
	step      rollStep  // the last one printed
	printed   time.Time // when it was printed
	failure   error     // of printing; it does not interrupt a roll
}

// rollStep is one line of progress.
type rollStep struct {
	Node   string `json:"node"`
	Number int    `json:"number"`
	Of     int    `json:"of"`
	Step   string `json:"step"` // waiting, restarting, starting, recovering, done or skipped
	Detail string `json:"detail"`
}

var placeholder = regexp.MustCompile(`\$?\{[a-z]+\}`)

// harmless matches the values that may replace a placeholder. A node chooses its own name, zone and
// address. Quoting them is not enough, because a command such as ssh passes them to a second shell.
var harmless = regexp.MustCompile(`^[A-Za-z0-9_.:%\[\]-]*$`)

// parse checks the flags.
func (r *roller) parse(since string) (err error) {
	if r.since = time.Now().Truncate(time.Millisecond); since != "" {
		var m cli.Moment
		if err := m.Set(since); err != nil {
			return cli.Usagef("--since is %q; %w", since, err)
		}
		r.since = m.Time
	}
	switch {
	case r.command == "":
		return cli.Usagef("--exec is required, for example --exec 'ssh {host} sudo systemctl restart btrlog'")
	case r.wait <= 0:
		return cli.Usagef("--wait is %v; it must be positive", r.wait)
	}
	_, err = expand(r.command, &survey.Node{})
	return err
}

// expand replaces the placeholders in a command. It leaves shell variables such as ${name} alone.
func expand(command string, n *survey.Node) (line string, err error) {
	host, _, _ := net.SplitHostPort(n.Address) // registered addresses are valid
	values := map[string]string{"{node}": n.Name, "{address}": n.Address, "{host}": host, "{zone}": n.Zone}
	found := false
	line = placeholder.ReplaceAllStringFunc(command, func(word string) string {
		value, known := values[word]
		if !known {
			return word
		}
		if strings.HasPrefix(value, "-") {
			err = fmt.Errorf("%s is %q, which the command would take for an option", word, value)
		} else if !harmless.MatchString(value) {
			err = fmt.Errorf("%s is %q, which a shell might take for a command; restart this node by hand",
				word, value)
		}
		found = found || word != "{zone}"
		return cli.ShellWord(value)
	})
	if !found {
		return "", cli.Usagef("--exec does not name the node; use {node}, {host} or {address}")
	}
	return line, err
}

// rollOrder checks the given names, or lists all nodes by zone and name.
func rollOrder(registered []btrlog.NodeInfo, names []string) ([]string, error) {
	slices.SortFunc(registered, func(a, b btrlog.NodeInfo) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Name, b.Name))
	})
	var all []string
	for _, n := range registered {
		if n.State != "retired" {
			all = append(all, n.Name)
		}
	}
	for _, name := range names {
		if !slices.Contains(all, name) {
			return nil, cli.Hint(fmt.Errorf("node %q is retired or not registered; nothing was restarted", name),
				"'btrlog nodes' lists the nodes")
		}
	}
	if len(names) == 0 {
		return all, nil
	}
	return names, nil
}

// turn decides whether a node needs a restart, and whether it may have one now.
type turn struct {
	since time.Time // a node that has started since then is done
	asked time.Time // before the latest verdict was requested
	skip  string    // why the node needs no restart
}

// pending returns what the roll still waits for, or "". The verdict has arrived at the time now.
func (t *turn) pending(v *survey.Verdict, now time.Time) string {
	// The node reports an age, so the clocks of the node and of this machine need not agree. The
	// age is a little old when it arrives. Subtracting it from the time of the request errs towards
	// restarting a node twice.
	n := &v.Nodes[0]
	started := t.asked.Add(-time.Duration(n.UptimeMS) * time.Millisecond)
	switch t.asked = now; {
	case n.State == "failed" || n.State == "retired":
		t.skip = "it is " + n.State
		return ""
	case t.skip != "", n.UptimeMS > 0 && started.After(t.since):
		t.skip = "it has started since the roll began"
		return n.NotReady
	}
	return blockedBy(v)
}

// stillStarting returns "" once a node is ready as a new process. Its restart began the given time
// ago. If the old process passed for a new one, the roll would stop two nodes at once.
func stillStarting(before, now *survey.Node, elapsed time.Duration) string {
	old := now.Process == before.Process
	if before.Process == "" { // it did not answer
		old = now.UptimeMS >= elapsed.Milliseconds()
	}
	switch {
	case now.UptimeMS == 0:
		return "it does not answer"
	case old:
		return "the old process still runs"
	}
	return now.NotReady
}

// roll restarts the node of r.step.
func (r *roller) roll(ctx context.Context) error {
	t := turn{since: r.since, asked: time.Now()}
	before, err := r.until(ctx, "waiting", func(v *survey.Verdict) string { return t.pending(v, time.Now()) })
	if err != nil {
		return err
	}
	if t.skip != "" {
		r.tell("skipped", t.skip)
		return nil
	}
	disk, err := r.incarnation(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := r.restart(ctx, &before.Nodes[0]); err != nil {
		return err
	}
	after, err := r.until(ctx, "starting", func(v *survey.Verdict) string {
		why := stillStarting(&before.Nodes[0], &v.Nodes[0], time.Since(began))
		if why != "" && v.Nodes[0].UptimeMS > 0 {
			if now, err := r.incarnation(ctx); err == nil && now != disk {
				return "" // it came back empty, so it would be ready only once its logs have given the disk up
			}
		}
		return why
	})
	if err != nil {
		return err
	}
	switch now, err := r.incarnation(ctx); {
	case err != nil:
		return err
	case now != disk:
		return fmt.Errorf("it came back empty, on a new data directory; restart it on its former one, or, if that "+
			"is lost, run 'btrlog cluster replace %[1]s %[1]s'", r.step.Node)
	case after.Nodes[0].LostData && !before.Nodes[0].LostData && before.Nodes[0].UptimeMS > 0:
		return errors.New("it came back without some of its data; check its disk, and 'btrlog cluster status'")
	}
	_, err = r.until(ctx, "recovering", func(v *survey.Verdict) string { return stillBelow(before, v) })
	if err != nil {
		return err
	}
	r.tell("done", "back after "+time.Since(began).Round(100*time.Millisecond).String())
	return nil
}

// incarnation identifies the data directory with which the node of r.step is registered.
func (r *roller) incarnation(ctx context.Context) (uint64, error) {
	nodes, err := r.client.Nodes(ctx)
	if i := slices.IndexFunc(nodes, func(n btrlog.NodeInfo) bool { return n.Name == r.step.Node }); i >= 0 {
		return nodes[i].Incarnation, nil
	}
	return 0, cmp.Or(err, errors.New("it is no longer registered"))
}

// stillBelow names the logs that are below their profile now and were not before, or returns "".
func stillBelow(before, now *survey.Verdict) string {
	old := map[string]bool{}
	for _, log := range before.Below {
		old[log] = true
	}
	logs := slices.DeleteFunc(now.Below, func(log string) bool { return old[log] })
	if len(logs) == 0 {
		return ""
	}
	return fmt.Sprintf("%s below the profile, such as %s", cli.Plural(int64(len(logs)), "log"), logs[0])
}

// until waits until the function "pending" returns "", and reports its progress as the given step.
func (r *roller) until(
	ctx context.Context, step string, pending func(*survey.Verdict) string,
) (*survey.Verdict, error) {
	v, why, err := r.await(ctx, []string{r.step.Node}, r.wait, step == "waiting", pending,
		func(why string) { r.tell(step, why) })
	if err == nil && why != "" {
		err = fmt.Errorf("still %s after %v: %s", step, r.wait, cli.Printable(why))
	}
	return v, err
}

// restart runs the user's command for a node.
func (r *roller) restart(ctx context.Context, n *survey.Node) error {
	line, err := expand(r.command, n)
	if err != nil {
		return err
	}
	r.tell("restarting", line)
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Env = cli.ChildEnviron()
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = r.errs, r.errs, time.Second
	if err := cmd.Run(); ctx.Err() != nil {
		return fmt.Errorf("the command did not end within %v: %s", r.wait, line)
	} else if err != nil {
		return fmt.Errorf("the command failed with %w: %s", err, line)
	}
	return nil
}

// repeatStep is how often a roll reports a step that goes on.
const repeatStep = 10 * time.Second

// tell prints a line of progress.
func (r *roller) tell(step, detail string) {
	if r.step.Step == step && time.Since(r.printed) < repeatStep {
		return
	}
	s := &r.step
	s.Step, s.Detail, r.printed = step, cli.Printable(detail), time.Now()
	var err error
	if r.asJSON {
		err = cli.PrintJSON(r.out, s)
	} else {
		_, err = fmt.Fprintf(r.out, "[%d/%d] %s: %s: %s\n", s.Number, s.Of, s.Node, s.Step, s.Detail)
	}
	r.failure = cmp.Or(r.failure, err)
}
