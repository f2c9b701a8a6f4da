package archivecmd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/ops/cost"
)

// costMeasure holds the flags for 'btrlog cost --measure'.
type costMeasure struct {
	cli.Login
	nodes []string
	time  time.Duration
}

// run reads the nodes' counters twice. It prints the measured object store requests next to the
// prediction.
func (m *costMeasure) run(cmd *cobra.Command, p cost.Prices, w cost.Workload, asJSON bool) error {
	ctx := cmd.Context()
	for _, n := range m.nodes {
		if err := cli.CheckHostPort(n); err != nil {
			return cli.Usagef("--measure: %w", err)
		}
	}
	if m.time <= 0 {
		return cli.Usagef("--for is %v; it must be positive", m.time)
	}
	if err := m.Load(); err != nil {
		return err
	}
	began := time.Now()
	before, err := m.counters(ctx)
	if err != nil {
		return err
	}
	done := cli.NoticeAfter(cmd.ErrOrStderr(), fmt.Sprintf("counting object store requests for %v", m.time), 0)
	err = retry.Sleep(ctx, m.time)
	done()
	if err != nil {
		return cli.ErrInterrupted
	}
	after, err := m.counters(ctx)
	if err != nil {
		return err
	}
	sum := cost.Measured{
		Took:    time.Since(began),
		Puts:    after.Puts - before.Puts,
		Gets:    after.Gets - before.Gets,
		Lists:   after.Lists - before.Lists,
		Deletes: after.Deletes - before.Deletes,
		Stored:  after.Stored - before.Stored,
		Read:    after.Read - before.Read,
		Records: after.Records - before.Records,
		Bytes:   after.Bytes - before.Bytes,
	}
	if after.Puts < before.Puts || after.Gets < before.Gets || after.Lists < before.Lists ||
		after.Records < before.Records {
		return fmt.Errorf("a node restarted and reset its counters; measure again")
	}
	if !cmd.Flags().Changed("rate") {
		w.Rate = 0
	}
	if !cmd.Flags().Changed("size") {
		w.Size = 0
	}
	w, rows := cost.Compare(p, w, sum)
	if asJSON {
		return cli.PrintJSON(cmd.OutOrStdout(), struct {
			Measured cost.Measured   `json:"measured"`
			Workload cost.Workload   `json:"workload"`
			Month    []cost.Compared `json:"month"`
			Currency string          `json:"currency"`
		}{sum, w, rows, p.Currency})
	}
	table := [][]string{{"A MONTH", "MEASURED", "PREDICTED", p.Currency + " MEASURED", p.Currency + " PREDICTED"}}
	for _, r := range rows {
		table = append(table, []string{
			r.What, fmt.Sprintf("%.0f", r.Measured), fmt.Sprintf("%.0f", r.Predicted),
			fmt.Sprintf("%.2f", r.MeasuredPrice), fmt.Sprintf("%.2f", r.PredictedPrice),
		})
	}
	if err := cli.PrintRows(cmd.OutOrStdout(), table); err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "\nmeasured for %v: %.0f records on %s, %s of them; stored %s, read %s\n"+
		"predicted for %.1f appends a second of %.0f bytes, to %d nodes each; prices: %s\n",
		sum.Took.Round(time.Second), sum.Records, cli.Plural(int64(len(m.nodes)), "node"),
		cli.HumanBytes(int64(sum.Bytes)),
		cli.HumanBytes(int64(sum.Stored)), cli.HumanBytes(int64(sum.Read)), w.Rate, w.Size, w.N, p.Name)
	return err
}

// counters returns the sum of all nodes' counters.
func (m *costMeasure) counters(ctx context.Context) (sum cost.Measured, err error) {
	for _, n := range m.nodes {
		if err := m.addCounters(ctx, n, &sum); err != nil {
			return sum, fmt.Errorf("node %s: %w", n, err)
		}
	}
	return sum, nil
}

func (m *costMeasure) addCounters(ctx context.Context, address string, sum *cost.Measured) error {
	ctx, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	resp, err := m.Get(ctx, address, "/metrics")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	found := false
	lines := bufio.NewScanner(io.LimitReader(resp.Body, 64<<20))
	for lines.Scan() {
		line := lines.Text()
		name, labels := line, ""
		if i := strings.IndexByte(line, '{'); i >= 0 {
			j := strings.LastIndexByte(line, '}')
			if j < i {
				continue
			}
			name, labels, line = line[:i], line[i:j], line[j+1:]
		} else if i := strings.IndexByte(line, ' '); i >= 0 {
			name, line = line[:i], line[i:]
		}
		var to *float64
		request := func(kind string) bool { return strings.Contains(labels, `request="`+kind+`"`) }
		switch {
		case name == "btrlog_node_records_total":
			to, found = &sum.Records, true
		case name == "btrlog_node_record_bytes_total":
			to = &sum.Bytes
		case name == "btrlog_object_store_bytes_total" && request("put"):
			to = &sum.Stored
		case name == "btrlog_object_store_bytes_total" && request("get"):
			to = &sum.Read
		case name != "btrlog_object_store_requests_total":
		case request("put"):
			to = &sum.Puts
		case request("get"), request("head"):
			to = &sum.Gets
		case request("list"):
			to = &sum.Lists
		case request("delete"):
			to = &sum.Deletes
		}
		if to == nil {
			continue
		}
		v, err := strconv.ParseFloat(strings.TrimSpace(line), 64)
		if err != nil {
			return fmt.Errorf("its metrics: %q", lines.Text())
		}
		*to += v
	}
	if err := lines.Err(); err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("the server at that address is not a log node")
	}
	return nil
}
