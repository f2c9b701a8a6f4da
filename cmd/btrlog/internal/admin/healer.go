package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
)

const (
	// verbTimeout is the least time that a verb gets. Some verbs read the metadata of all logs, and
	// electing a new leader can take a minute.
	verbTimeout = 2 * time.Minute
	// askEvery is the interval at which a command asks for the healer's progress.
	askEvery = 250 * time.Millisecond
)

// healer sends requests to a cluster's healer.
type healer struct {
	*connection
	client *btrlog.Client
	leader string // the address that took the last verb
}

// reachable returns the address of a node that runs a healer, and that node's view of the healing.
func (h *healer) reachable(ctx context.Context) (string, heal.Status, error) {
	nodes, err := h.client.Nodes(ctx)
	if err != nil {
		return "", heal.Status{}, err
	}
	nodes = slices.DeleteFunc(nodes, func(n btrlog.NodeInfo) bool { return n.State == "retired" })
	ctx, cancel := context.WithTimeout(ctx, min(h.timeout, replyTimeout))
	defer cancel()
	type result struct {
		address string
		status  heal.Status
		err     error
	}
	results := make(chan result, len(nodes))
	for _, n := range nodes {
		go func() {
			r := result{address: httpAddress(n)}
			r.err = h.getJSON(ctx, r.address, heal.StatusPath, &r.status)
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

// send carries out a verb. It follows the nodes to their leader, and waits if they have none.
func (h *healer) send(ctx context.Context, cmd *cobra.Command, req heal.Request) (*heal.Reply, error) {
	defer slowNotice(cmd.ErrOrStderr(), "waiting for the healer")()
	limit := max(h.timeout, verbTimeout)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var leaseLeft time.Duration
	for redirected, told := false, false; ; {
		if !redirected {
			var err error
			if h.leader, _, err = h.reachable(ctx); err != nil {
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
				"another node takes over within %v\n", printable(h.leader), leaseLeft.Truncate(time.Second)+time.Second)
		case err != nil:
		case reply.Invalid:
			return nil, &usageError{errors.New(printable(reply.Refused))}
		case reply.Refused != "":
			return nil, &hinted{errors.New(printable(reply.Refused)), ""}
		case reply.Leader != "" && !redirected:
			h.leader, redirected = reply.Leader, true
			leaseLeft = time.Duration(reply.LeaseLeftMS) * time.Millisecond
			continue
		case reply.Leader != "" || reply.Retry != "":
			err = errors.New(cmp.Or(printable(reply.Retry), "the nodes are electing a leader"))
		default:
			return &reply, nil
		}
		redirected = false
		select {
		case <-ctx.Done():
			return nil, &hinted{fmt.Errorf("the request was not confirmed within %v: %w", limit, err),
				"it is safe to repeat the command"}
		case <-time.After(2 * askEvery):
		}
	}
}

// post sends a verb to h.leader. A verb may take minutes, so a time limit cannot tell a busy node
// from a hung one. Instead, post gives up when the node no longer reports its status.
func (h *healer) post(ctx context.Context, req heal.Request, reply *heal.Reply) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func(address string) {
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
				ask, done := context.WithTimeout(ctx, replyTimeout)
				if err := h.getJSON(ask, address, heal.StatusPath, new(heal.Status)); err != nil {
					cancel(fmt.Errorf("the leader at %s has stopped answering", address))
				}
				done()
			}
		}
	}(h.leader)
	err := h.postJSON(ctx, h.leader, heal.VerbPath, req, reply)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (l *login) postJSON(ctx context.Context, address, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	resp, err := l.request(ctx, http.MethodPost, address, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(io.LimitReader(resp.Body, 256<<20)).Decode(out)
}

// waitFlags control how a command waits for logs to move.
type waitFlags struct {
	noWait  bool
	stalled time.Duration
	asJSON  bool
}

func (o *waitFlags) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.noWait, "no-wait", false, "return at once; the logs move in the background")
	cmd.Flags().DurationVar(&o.stalled, "give-up-after", 2*time.Minute,
		"stop waiting if no log has moved for this long; the moves go on in the background")
	jsonFlag(cmd, &o.asJSON, "the result as one JSON object")
}

// remaining picks the work that a command waits for out of a status, and says whether it is done.
type remaining func(*heal.Status) (work heal.Work, done bool, err error)

// await shows the progress of some work until it is done. It returns what is left.
func (h *healer) await(
	ctx context.Context, cmd *cobra.Command, o *waitFlags, s heal.Status, what string, left remaining,
) (heal.Work, error) {
	var shown string
	var shownAt time.Time
	count, movedAt := 0, time.Now()
	for {
		work, done, err := left(&s)
		if done || err != nil || o.noWait {
			return work, err
		}
		if work.Logs != count {
			count, movedAt = work.Logs, time.Now()
		}
		stuck := work.Logs > 0 && work.Stuck == work.Logs && !s.Scanning
		if stuck || time.Since(movedAt) > o.stalled {
			return work, blockedError(what, work, &s)
		}
		line := fmt.Sprintf("%s: %s", what, describeWork(work, &s))
		if line != shown && time.Since(shownAt) >= time.Second && work.Logs > 0 {
			fmt.Fprintln(cmd.ErrOrStderr(), line)
			shown, shownAt = line, time.Now()
		}
		select {
		case <-ctx.Done():
			return work, ctx.Err()
		case <-time.After(askEvery):
		}
		s = h.progress(ctx, s)
	}
}

// progress returns the leader's status. During an election it returns the last one.
func (h *healer) progress(ctx context.Context, last heal.Status) heal.Status {
	ask, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	var s heal.Status
	if err := h.getJSON(ask, h.leader, heal.StatusPath, &s); err != nil || s.Leader == "" {
		address, now, err := h.reachable(ctx)
		if err != nil || now.Leader == "" || now.Term == last.Term {
			return last // a copy of the same term's status may be older than the verb
		}
		h.leader, s = address, now
	}
	return s
}

func describeWork(w heal.Work, s *heal.Status) string {
	text := fmt.Sprintf("%s left, %s", plural(int64(w.Logs), "log"), humanBytes(int64(w.Bytes)))
	if s.Waiting != "" {
		return text + "; the healer waits: " + printable(s.Waiting)
	}
	if len(w.Blockers) > 0 {
		b := w.Blockers[0]
		text += printable(fmt.Sprintf("; %d blocked, such as %s: %s", w.Blocked, b.Log, b.Why))
	}
	return text
}

// blockedError names what keeps logs from moving.
func blockedError(what string, w heal.Work, s *heal.Status) error {
	byReason, reasons := map[string][]string{}, []string(nil)
	for _, b := range w.Blockers {
		if byReason[b.Why] == nil {
			reasons = append(reasons, b.Why)
		}
		byReason[b.Why] = append(byReason[b.Why], b.Log)
	}
	text := fmt.Sprintf("%s is not complete: %s left", what, plural(int64(w.Logs), "log"))
	if s.Waiting != "" {
		text += "; the healer waits: " + s.Waiting
	}
	for _, why := range reasons {
		text += fmt.Sprintf("; %s: %s", strings.Join(byReason[why], " "), why)
	}
	return &hinted{errors.New(printable(text)), "the logs move by themselves as soon as they can"}
}

// healingOf returns the leader's own status, or failing that, another node's copy of it.
func healingOf(nodes []*nodeReport) (s heal.Status) {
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
		fmt.Fprintf(w, "the healer waits: %s\n", printable(s.Waiting))
	}
	if s.Replanning {
		fmt.Fprintln(w, "the healer has a new leader, which has yet to plan the rest of a rebalance")
	}
	elsewhere := s.Logs
	for _, e := range s.Emptying {
		if elsewhere -= e.Logs; e.Done {
			fmt.Fprintf(w, "no log names node %s any more\n", printable(string(e.Node)))
		} else if e.Logs > 0 {
			fmt.Fprintf(w, "emptying node %s: %s\n", printable(string(e.Node)), describeWork(e.Work, &heal.Status{}))
		}
	}
	if elsewhere > 0 {
		fmt.Fprintf(w, "all moves: %s\n", describeWork(s.Work, &heal.Status{}))
	}
}
