//go:build !nostreams

package streamcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/cli"
)

type groupReport struct {
	Name    string         `json:"name"`
	First   order.Place    `json:"first_place"`
	Last    order.Place    `json:"last_place"`
	Members []memberReport `json:"members"`
}

type memberReport struct {
	Name    string     `json:"name"`
	ID      string     `json:"id"`
	Ordered btrlog.LSN `json:"ordered_through"`
	Waiting btrlog.LSN `json:"waiting"`
	Left    bool       `json:"left"`
	Problem string     `json:"problem,omitempty"`
}

func groupInfo(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "info GROUP",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Show a group's places and members",
		Long:        "Show a group's places and members, and how many committed records wait for a place.",
		Example:     "  btrlog group info shop",
		Args:        cli.OneArg("the group's name"),
		RunE: c.With(func(_ context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
			return showGroup(cmd, client, args[0], asJSON)
		}),
	}
	cli.JSONFlag(cmd, &asJSON, "the group as one JSON object")
	return cmd
}

func describeMember(ctx context.Context, client *btrlog.Client, m order.Member) memberReport {
	report := memberReport{Name: m.Name, ID: m.ID.String(), Ordered: m.Ordered, Left: m.Left}
	r, err := client.AcceptingLag().OpenReader(ctx, m.Name)
	if err == nil && r.ID() != m.ID {
		report.Problem = "deleted"
	} else if err == nil && !m.Left {
		report.Waiting, err = r.Tail(ctx)
		report.Waiting -= min(report.Waiting, m.Ordered)
	}
	if err != nil {
		report.Problem = cli.Message(err)
	}
	return report
}

func showGroup(cmd *cobra.Command, client *btrlog.Client, name string, asJSON bool) error {
	ctx := cmd.Context()
	g, err := order.Open(ctx, client.AcceptingLag(), name)
	if err != nil {
		return err
	}
	info, err := g.Info(ctx)
	if err != nil {
		return err
	}
	report := groupReport{name, info.First, info.Last, []memberReport{}}
	rows := [][]string{{"LOG", "ORDERED", "WAITING", "STATE"}}
	for _, member := range info.Members {
		m := describeMember(ctx, client, member)
		report.Members = append(report.Members, m)
		rows = append(rows,
			[]string{m.Name, fmt.Sprint(m.Ordered), fmt.Sprint(m.Waiting),
				cmp.Or(m.Problem, cli.OrElse(m.Left, "left", "member"))})
	}
	if asJSON {
		return cli.PrintJSON(cmd.OutOrStdout(), report)
	}
	line := cli.OrElse(info.First > info.Last, "no places", fmt.Sprintf("the places %d to %d", info.First, info.Last))
	if r, err := client.OpenReader(ctx, name); err == nil {
		if silence, _ := r.WriterSilence(ctx); silence > 2*time.Second {
			line += "; no merger is active, so run 'btrlog group merge " + name + "'"
		}
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "group %s has %s\n", name, line)
	return cmp.Or(err, cli.PrintRows(cmd.OutOrStdout(), rows))
}

func groupCat(c *cli.Connection) *cobra.Command {
	var o order.ReadOptions
	var asJSON bool
	var count uint64
	cmd := &cobra.Command{
		Use:         "cat GROUP",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Print a group's records in their order",
		Long: `Print a group's records in their order. Each line has the place, the log, the LSN and the
record's bytes, with tabs between them. For records that are not text, use --json.`,
		Example: "  btrlog group cat --from 1000 --follow shop",
		Args:    cli.OneArg("the group's name"),
	}
	f := cmd.Flags()
	f.Uint64Var((*uint64)(&o.From), "from", 0, "first `place` to print (default: the oldest)")
	f.Uint64Var(&count, "count", 0, "stop after this many records")
	cli.AllowZero(f, "from")
	cli.RefuseZero(f, "count")
	f.BoolVar(&o.Follow, "follow", false, "wait for more records at the end")
	f.BoolVar(&o.ArchiveOnly, "archive-only", false, "read only the object store, without the nodes")
	cli.JSONFlag(cmd, &asJSON, "one JSON object for each record, with its data in base64")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		g, err := order.Open(ctx, client, args[0])
		if err != nil {
			return err
		}
		ctx, stop := cli.WhileRead(ctx, cmd.OutOrStdout())
		defer stop()
		out := bufio.NewWriter(cmd.OutOrStdout())
		report := func(gap order.Gap) error {
			if err := out.Flush(); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.ErrOrStderr(), "places %d to %d are empty, because an operator has given up "+
				"records of log %s\n", gap.First, gap.Last, gap.Log)
			return err
		}
		for r, err := range g.ReadCrossingGaps(ctx, o, report) {
			if err == nil {
				err = printRecord(out, r, asJSON)
			}
			if err == nil && o.Follow {
				err = out.Flush()
			}
			count--
			if err != nil || count == 0 {
				return cmp.Or(cli.OrElse(o.Follow && ctx.Err() != nil, nil, err), out.Flush())
			}
		}
		return out.Flush()
	})
	return cmd
}

func printRecord(out *bufio.Writer, r order.Record, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(out).Encode(map[string]any{"place": r.Place, "log": r.Log, "lsn": r.LSN,
			"position": r.Position, "data": append([]byte{}, r.Data...)})
	}
	_, err := fmt.Fprintf(out, "%d\t%s\t%d\t%s\n", r.Place, r.Log, r.LSN, r.Data)
	return err
}
