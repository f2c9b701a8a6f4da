package archivecmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/ops/cost"
)

const costLong = `Estimate the cost of a workload per month and per million appends. The estimate compares
three designs: BtrLog, block storage, and object storage with one object per append. It is
calculated from list prices, without discounts. To use your own prices, edit the output of
'btrlog cost prices' and pass the file to --prices.

With --measure, the command counts the requests that running nodes send to the object
store. Use --for to set the duration. The output shows the counts next to the prediction.
The prediction uses the observed appends, unless you give --rate and --size. Pass all
nodes to --measure, because they share the work of archiving. Set --n, --logs, --segment,
--flush-age and --pack-every to match your logs. The measurement does not cover storage
costs. It also omits requests that clients send directly to the store. On a secure cluster,
--credentials must allow the monitor operation.

A BtrLog cluster is priced in whole instances. With --shared, the workload pays only for
its share of a larger cluster. The estimate includes the requests that idle nodes and idle
logs cause. It leaves out those for creating, opening, trimming and deleting logs.

With --mirror, BtrLog's bill includes a second region: a cluster like the first, the records
that cross between the regions, and the mirror's requests to both object stores. It leaves
out the mirror's machine, and the objects beside a log, such as base backups.`

// CostCommand returns the command 'btrlog cost'.
func CostCommand() *cobra.Command {
	w := cost.Workload{
		Rate:      10000,
		Size:      200,
		Logs:      10,
		N:         3,
		Zones:     1,
		PerIO:     4,
		Retain:    7 * 24 * time.Hour,
		FlushAge:  5 * time.Minute,
		PackEvery: 40 * time.Second,
		Instance:  "c6id.xlarge",
		Use:       0.5,
	}
	segment := cli.ByteSize(16 << 20)
	var prices string
	var asJSON, shared bool
	var measure costMeasure
	var mirror costMirror
	cmd := &cobra.Command{
		Use:   "cost",
		Short: "Estimate the cost of a workload",
		Long:  costLong,
		Example: `  btrlog cost --rate 50000 --size 300 --zones 3 --n 6 --forward
  btrlog cost --rate 167 --logs 10000 --flush-age 1m     # ten thousand idle logs
  btrlog cost --rate 100 --logs 1000000 --cluster-nodes 100
  btrlog cost --rate 5000 --logs 3 --mirror --mirror-kind postgres
  btrlog cost --measure 10.0.0.1:4460,10.0.0.2:4460,10.0.0.3:4460 --for 10m --logs 100
  btrlog cost prices > prices.json; btrlog cost --prices prices.json --json | jq '.bills[] | {name, month}'`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	measure.Flags(f)
	cli.Configurable(f, "")
	f.Float64Var(&w.Rate, "rate", w.Rate, "appends per second, summed over all logs")
	f.Float64Var(&w.Size, "size", w.Size, "record size in bytes")
	f.Float64Var(&w.Logs, "logs", w.Logs, "number of logs; the appends are spread evenly across them")
	f.Float64Var(&w.Deleted, "deleted", 0, "number of logs that have been deleted so far")
	f.IntVar(&w.Nodes, "cluster-nodes", 0, "nodes of the cluster (default: enough for the appends, and one for each "+
		"100,000 copies of logs)")
	cli.RefuseZero(f, "cluster-nodes")
	cli.AllowZero(f, "deleted")
	f.IntVar(&w.N, "n", w.N, "nodes per log")
	f.IntVar(&w.Zones, "zones", w.Zones, "number of zones that the nodes span; the writer is in one of them")
	f.BoolVar(&w.Forward, "forward", false, "assume that one node per zone forwards appends to the others in its zone")
	f.Float64Var(&w.PerIO, "per-io", w.PerIO, "appends per forced write, for both log nodes and block storage")
	f.DurationVar(&w.Retain, "retain", w.Retain, "how long archived records are kept")
	f.Var(&segment, "segment", "size at which a segment is archived")
	f.DurationVar(&w.FlushAge, "flush-age", w.FlushAge, "age at which a partial segment is archived; 0 means never")
	cli.Speaks(f, "flush-age", "0", "never")
	f.DurationVar(&w.PackEvery, "pack-every", w.PackEvery,
		"how often the short segments of all logs are archived together in one object; 0 means one object per segment")
	f.Float64Var(&w.ReadShare, "read", 0, "average number of times that an archived record is read")
	f.StringVar(&w.Instance, "instance", w.Instance, "instance type of the log nodes, as named in the price table")
	f.Float64Var(&w.Use, "use", w.Use, "planned utilization of an instance's write and network capacity, such as 50%")
	f.BoolVar(&shared, "shared", false, "price only the workload's share of the instances")
	f.DurationVar(&w.Batch, "object-batch", 0,
		"batching interval for the object-per-append estimate; each log then writes one object per interval")
	f.StringVar(&prices, "prices", "", "file with the table of prices (default: the built-in one)")
	f.StringSliceVar(&measure.nodes, "measure", nil,
		"measure the object store requests of these nodes (host:port) and compare them with the prediction")
	f.DurationVar(&measure.time, "for", time.Minute, "duration of the measurement with --measure")
	mirror.flags(f)
	cli.JSONFlag(cmd, &asJSON, "the workload and the bills as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		p, err := cli.ReadPrices(prices)
		if err != nil {
			return err
		}
		w.Segment, w.Exclusive = float64(segment), !shared
		if w.Mirror, err = mirror.chosen(f); err != nil {
			return err
		}
		if err := w.Check(p); err != nil {
			return cli.AsUsage(err)
		}
		if len(measure.nodes) > 0 {
			return measure.run(cmd, p, w, asJSON)
		}
		bills := cost.Estimate(p, w)
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), struct {
				Prices   string        `json:"prices"`
				Currency string        `json:"currency"`
				Workload cost.Workload `json:"workload"`
				Bills    []cost.Bill   `json:"bills"`
			}{p.Name, p.Currency, w, bills})
		}
		return printBills(cmd.OutOrStdout(), p, bills)
	}
	table := &cobra.Command{
		Use:     "prices",
		Short:   "Print the built-in price table for editing",
		Example: `  btrlog cost prices > prices.json`,
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, text := cost.Default()
			_, err := cmd.OutOrStdout().Write(text)
			return err
		},
	}
	cli.AlwaysJSON(table)
	cmd.AddCommand(table)
	return cmd
}

func printBills(w io.Writer, p cost.Prices, bills []cost.Bill) error {
	money := func(v float64) string {
		switch {
		case v == 0:
			return "0"
		case v < 0.01:
			return fmt.Sprintf("%.2g", v)
		case v < 100:
			return fmt.Sprintf("%.2f", v)
		}
		return fmt.Sprintf("%.0f", v)
	}
	rows := [][]string{{p.Currency + " A MONTH", "A MILLION APPENDS", "OPTION", "BASIS"}}
	for _, b := range bills {
		rows = append(rows, []string{money(b.Month), money(b.PerMillion), b.Name, cli.OrDash(b.Note)})
		for _, l := range b.Lines {
			rows = append(rows, []string{"  " + money(l.Month), "", "  " + l.What, l.How})
		}
	}
	if err := cli.PrintRows(w, rows); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nprices: %s\n", p.Name)
	return err
}
