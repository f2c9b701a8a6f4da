package watchcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
)

const eventsLong = `Show what happened in the cluster, and why: takeovers, replacements, drains, failure
snapshots, refusals, and nodes that went down or came back. The oldest event comes first.
An event that several nodes saw is shown once. Your credentials must allow the monitor
operation. The takeover of a set is shown once too, and its name stands for all its parts.

Each node keeps its latest 200 events of each kind, also across restarts. The times come
from the nodes' clocks. Frequent events are combined into one line with a count.

If a node does not answer, the command prints the other nodes' events, names that node,
and exits with code 1. With --follow, it continues, and prints that node's events when the
node is back.`

type eventsFlags struct {
	cli.Connection
	since        cli.Moment
	kind, log    string
	follow, json bool
}

// EventsCommand returns the command 'btrlog events'.
func EventsCommand() *cobra.Command {
	var o eventsFlags
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show what happened in the cluster, and why",
		Long:  eventsLong,
		Example: `  btrlog events --since 12h
  btrlog events --follow --kind takeover
  btrlog events --log orders --json | jq -r .reason`,
		Args: cli.NoArgs,
	}
	o.Flags(cmd)
	f := cmd.Flags()
	f.BoolVarP(&o.follow, "follow", "f", false, "keep printing new events until interrupted")
	f.Var(&o.since, "since", "show only events from this time on: an age such as 2h or 7d, a date in UTC, or RFC 3339")
	f.StringVar(&o.kind, "kind", "", "show only events of this `kind`, such as takeover or node-down")
	f.StringVar(&o.log, "log", "", "show only events of the log with this `name`")
	cli.JSONFlag(cmd, &o.json, "one line of JSON per event")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.kind != "" && !slices.Contains(events.Kinds, events.Kind(o.kind)) {
			return cli.Usagef("--kind %.40q is not one of %v", o.kind, events.Kinds)
		}
		return withViewer(&o.Connection, o.run)(cmd, args)
	}
	return cmd
}

// eventFeed fetches each event of a cluster once.
type eventFeed struct {
	after map[string]uint64 // the last Seq of each node
	seen  events.Seen
}

// next returns the events that are new, and why each silent node's events are missing.
func (f *eventFeed) next(ctx context.Context, v *viewer) ([]events.Event, map[string]string, error) {
	query := url.Values{}
	for node, seq := range f.after {
		query.Add("after", fmt.Sprint(node, ":", seq))
	}
	var list dashboard.EventList
	if err := v.get(ctx, dashboard.EventsPath+"?"+query.Encode(), &list); err != nil {
		return nil, nil, err
	}
	v.learn(list.Addresses...)
	for _, e := range list.Events {
		f.after[e.Reporter] = max(f.after[e.Reporter], e.Seq)
	}
	return f.seen.Merge(list.Events), list.Silent, nil
}

func (o *eventsFlags) run(ctx context.Context, cmd *cobra.Command, v *viewer) error {
	feed := eventFeed{after: make(map[string]uint64)}
	if o.follow {
		var stop context.CancelFunc
		ctx, stop = cli.WhileRead(ctx, cmd.OutOrStdout())
		defer stop()
	}
	warned := ""
	for first := true; ; first = false {
		list, silent, err := feed.next(ctx, v)
		if ctx.Err() != nil && o.follow {
			return nil
		}
		if err != nil && (first || isFinal(err)) {
			return err
		}
		if err := o.print(cmd.OutOrStdout(), list); err != nil {
			return err
		}
		names := slices.Sorted(maps.Keys(silent))
		if len(names) > 0 {
			err = fmt.Errorf("the events of %s are missing: %s", cli.Printable(strings.Join(names, ", ")),
				cli.Printable(silent[names[0]]))
		}
		if !o.follow {
			return err
		}
		if what := fmt.Sprint(names, err != nil); what != warned {
			if warned = what; err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: %v; still following\n", err)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}

func (o *eventsFlags) print(w io.Writer, list []events.Event) (err error) {
	list = slices.DeleteFunc(list, func(e events.Event) bool {
		isOthers := o.log != "" && e.Log != o.log && e.Whole != o.log
		return e.Time.Before(o.since.Time) || o.kind != "" && string(e.Kind) != o.kind || isOthers
	})
	if !o.json {
		list = events.FoldParts(list)
	}
	if len(list) == 0 && !o.json && !o.follow {
		_, err = fmt.Fprintln(w, "no events")
	}
	for i := 0; i < len(list) && err == nil; i++ {
		if o.json {
			err = cli.PrintJSON(w, list[i])
		} else {
			_, err = fmt.Fprintln(w, eventLine(&list[i]))
		}
	}
	return err
}

func eventLine(e *events.Event) string {
	line := fmt.Sprintf("%s  %-12s  ", cli.Stamp(e.Time), e.Kind)
	if e.Whole != "" {
		line += e.Whole + ", part "
	}
	if subject := cmp.Or(e.Log, e.Node); subject != "" {
		line += subject + ": "
	}
	if line += e.Reason; e.Count > 1 {
		line += fmt.Sprintf(" (%d times)", e.Count)
	}
	return cli.Printable(line)
}
