package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/heal"
)

const (
	// verbTimeout is the least time that a verb gets. Some verbs read the metadata of all logs, and
	// electing a new leader can take a minute.
	verbTimeout = 2 * time.Minute
	// AskEvery is the interval at which a command asks for the healer's progress.
	AskEvery = 250 * time.Millisecond
)

// Healer sends requests to a cluster's healer.
type Healer struct {
	*cli.Connection
	Client *btrlog.Client
	leader string // the address that took the last verb
}

// Reachable returns the address of a node that runs a healer, and that node's view of the healing.
func (h *Healer) Reachable(ctx context.Context) (string, heal.Status, error) {
	nodes, err := h.Client.Nodes(ctx)
	if err != nil {
		return "", heal.Status{}, err
	}
	nodes = slices.DeleteFunc(nodes, func(n btrlog.NodeInfo) bool { return n.State == "retired" })
	ctx, cancel := context.WithTimeout(ctx, min(h.Timeout, cli.ReplyTimeout))
	defer cancel()
	type result struct {
		address string
		status  heal.Status
		err     error
	}
	results := make(chan result, len(nodes))
	for _, n := range nodes {
		go func() {
			r := result{address: cli.HTTPAddress(n)}
			r.err = h.GetJSON(ctx, r.address, heal.StatusPath, &r.status)
			results <- r
		}()
	}
	err = errors.New("no node is registered")
	for range nodes {
		r := <-results
		if r.err == nil {
			return r.address, r.status, nil
		}
		if !errors.Is(err, btrlog.ErrDenied) {
			err = r.err
		}
	}
	return "", heal.Status{}, fmt.Errorf("no node takes the request: %w", err)
}

// Send carries out a verb. It follows the nodes to their leader, and waits if they have none.
func (h *Healer) Send(ctx context.Context, cmd *cobra.Command, req heal.Request) (*heal.Reply, error) {
	defer cli.SlowNotice(cmd.ErrOrStderr(), "waiting for the healer")()
	limit := max(h.Timeout, verbTimeout)
	// A context with a deadline would take the place of --timeout in the listing of the nodes.
	listing := ctx
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var leaseLeft time.Duration
	for redirected, told := false, false; ; {
		if !redirected {
			var err error
			if h.leader, _, err = h.Reachable(listing); err != nil {
				return nil, err
			}
		}
		var reply heal.Reply
		err := h.post(ctx, req, &reply)
		switch {
		case errors.Is(err, btrlog.ErrDenied):
			return nil, err
		case err != nil && redirected && !told && ctx.Err() == nil:
			told = true
			fmt.Fprintf(cmd.ErrOrStderr(), "the healer's leader at %s does not answer; if it is down, "+
				"another node takes over within %v\n", cli.Printable(h.leader),
				leaseLeft.Truncate(time.Second)+time.Second)
		case err != nil:
		case reply.Invalid:
			return nil, cli.AsUsage(errors.New(cli.Printable(reply.Refused)))
		case reply.Refused != "":
			return nil, cli.Hint(errors.New(cli.Printable(reply.Refused)), "")
		case reply.Leader != "" && !redirected:
			h.leader, redirected = reply.Leader, true
			leaseLeft = time.Duration(reply.LeaseLeftMS) * time.Millisecond
			continue
		case reply.Leader != "" || reply.Retry != "":
			err = errors.New(cmp.Or(cli.Printable(reply.Retry), "the nodes are electing a leader"))
		default:
			return &reply, nil
		}
		redirected = false
		select {
		case <-ctx.Done():
			return nil, cli.Hint(fmt.Errorf("the request was not confirmed within %v: %w", limit, err),
				"it is safe to repeat the command")
		case <-time.After(2 * AskEvery):
		}
	}
}

// post sends a verb to h.leader. A verb may take minutes, so a time limit cannot tell a busy node
// from a hung one. Instead, post gives up when the node no longer reports its status.
func (h *Healer) post(ctx context.Context, req heal.Request, reply *heal.Reply) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func(address string) {
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
				ask, done := context.WithTimeout(ctx, cli.ReplyTimeout)
				if err := h.GetJSON(ask, address, heal.StatusPath, new(heal.Status)); err != nil {
					cancel(fmt.Errorf("the leader at %s has stopped answering", address))
				}
				done()
			}
		}
	}(h.leader)
	err := h.PostJSON(ctx, h.leader, heal.VerbPath, req, reply)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// WaitFlags control how a command waits for logs to move.
type WaitFlags struct {
	NoWait  bool
	stalled time.Duration
	AsJSON  bool
}

// Flags defines the flags that say whether and how long to wait for the healer.
func (o *WaitFlags) Flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.NoWait, "no-wait", false, "return at once; the logs move in the background")
	cmd.Flags().DurationVar(&o.stalled, "give-up-after", 2*time.Minute,
		"stop waiting if no log has moved for this long; the moves go on in the background")
	cli.JSONFlag(cmd, &o.AsJSON, "the result as one JSON object")
}

// remaining picks the work that a command waits for out of a status, and says whether it is done.
type remaining func(*heal.Status) (work heal.Work, done bool, err error)

// Await shows the progress of some work until it is done. It returns what is left.
func (h *Healer) Await(
	ctx context.Context, cmd *cobra.Command, o *WaitFlags, s heal.Status, what string, left remaining,
) (heal.Work, error) {
	var shown string
	var shownAt time.Time
	count, movedAt := 0, time.Now()
	for {
		work, done, err := left(&s)
		if done || err != nil || o.NoWait {
			return work, err
		}
		if work.Logs != count {
			count, movedAt = work.Logs, time.Now()
		}
		stuck := work.Logs > 0 && work.Stuck == work.Logs && !s.Scanning
		if stuck || time.Since(movedAt) > o.stalled {
			return work, BlockedError(what, work, &s)
		}
		line := fmt.Sprintf("%s: %s", what, describeWork(work, &s))
		if line != shown && time.Since(shownAt) >= time.Second && work.Logs > 0 {
			fmt.Fprintln(cmd.ErrOrStderr(), line)
			shown, shownAt = line, time.Now()
		}
		select {
		case <-ctx.Done():
			return work, ctx.Err()
		case <-time.After(AskEvery):
		}
		s = h.progress(ctx, s)
	}
}

// progress returns the leader's status. During an election it returns the last one.
func (h *Healer) progress(ctx context.Context, last heal.Status) heal.Status {
	ask, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	var s heal.Status
	if err := h.GetJSON(ask, h.leader, heal.StatusPath, &s); err != nil || s.Leader == "" {
		address, now, err := h.Reachable(ctx)
		if err != nil || now.Leader == "" || now.Term == last.Term {
			return last // a copy of the same term's status may be older than the verb
		}
		h.leader, s = address, now
	}
	return s
}

func describeWork(w heal.Work, s *heal.Status) string {
	text := fmt.Sprintf("%s left, %s", cli.Plural(int64(w.Logs), "log"), cli.HumanBytes(int64(w.Bytes)))
	if s.Waiting != "" {
		return text + "; the healer waits: " + cli.Printable(s.Waiting)
	}
	if len(w.Blockers) > 0 {
		b := w.Blockers[0]
		text += cli.Printable(fmt.Sprintf("; %d blocked, such as %s: %s", w.Blocked, b.Log, b.Why))
	}
	return text
}

// BlockedError names what keeps logs from moving.
func BlockedError(what string, w heal.Work, s *heal.Status) error {
	byReason, reasons := map[string][]string{}, []string(nil)
	for _, b := range w.Blockers {
		if byReason[b.Why] == nil {
			reasons = append(reasons, b.Why)
		}
		byReason[b.Why] = append(byReason[b.Why], b.Log)
	}
	text := fmt.Sprintf("%s is not complete: %s left", what, cli.Plural(int64(w.Logs), "log"))
	if s.Waiting != "" {
		text += "; the healer waits: " + s.Waiting
	}
	for _, why := range reasons {
		text += fmt.Sprintf("; %s: %s", strings.Join(byReason[why], " "), why)
	}
	return cli.Hint(errors.New(cli.Printable(text)), "the logs move by themselves as soon as they can")
}

// healingOf returns the leader's own status, or failing that, another node's copy of it.
func healingOf(nodes []*NodeReport) (s heal.Status) {
	for _, n := range nodes {
		if n.status != nil && (string(n.status.Heal.Leader) == n.Name || s.Leader == "" && s.Waiting == "") {
			s = n.status.Heal
		}
	}
	return s
}

// printHealing adds the healer's work to 'cluster status'. An idle healer adds nothing.
func printHealing(w io.Writer, s *heal.Status) {
	if s.Waiting != "" {
		fmt.Fprintf(w, "the healer waits: %s\n", cli.Printable(s.Waiting))
	}
	if s.Replanning {
		fmt.Fprintln(w, "the healer has a new leader, which has yet to plan the rest of a rebalance")
	}
	elsewhere := s.Logs
	for _, e := range s.Emptying {
		if elsewhere -= e.Logs; e.Done {
			fmt.Fprintf(w, "no log names node %s any more\n", cli.Printable(string(e.Node)))
		} else if e.Logs > 0 {
			fmt.Fprintf(w, "emptying node %s: %s\n", cli.Printable(string(e.Node)), describeWork(e.Work,
				&heal.Status{}))
		}
	}
	if elsewhere > 0 {
		fmt.Fprintf(w, "all moves: %s\n", describeWork(s.Work, &heal.Status{}))
	}
}
