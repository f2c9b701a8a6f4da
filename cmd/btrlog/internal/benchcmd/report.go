package benchcmd

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// report is the result of 'btrlog bench' and its JSON output. A part that has not run is nil.
type report struct {
	Replicas    int         `json:"replicas"`
	WriteQuorum int         `json:"write_quorum"`
	RecordBytes int         `json:"record_bytes"`
	Logs        int         `json:"logs"`
	Seconds     float64     `json:"seconds"`
	Lone        *loneCommit `json:"lone,omitempty"`
	Load        *underLoad  `json:"load,omitempty"`
	Top         *topRate    `json:"top,omitempty"`
}

type loneCommit struct {
	Commits int     `json:"commits"`
	Rate    float64 `json:"appends_per_s"`
	loadgen.Quantiles
	Split *split `json:"split"` // nil if it is unknown
}

// underLoad has the fields of a loadgen.Point that matter to users.
type underLoad struct {
	Rate      int  `json:"offered_per_s"`
	Offered   int  `json:"offered"`
	Completed int  `json:"completed"`
	InTime    int  `json:"completed_in_time"`
	KeptUp    bool `json:"kept_up"`
	loadgen.Quantiles
	LateP99 float64 `json:"sent_late_p99_us"`
}

type topRate struct {
	Appends float64 `json:"appends_per_s"`
	Bytes   float64 `json:"bytes_per_s"`
}

func (r *report) print(out io.Writer, asJSON bool) error {
	if asJSON {
		return cli.PrintJSON(out, r)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "records of %s; each log has %s and commits on %d\n\n",
		cli.HumanBytes(int64(r.RecordBytes)), cli.Plural(int64(r.Replicas), "node"), r.WriteQuorum)
	_ = cli.PrintRows(&b, r.rows()) // a buffer cannot fail
	if r.Lone != nil {
		b.WriteString("\n" + r.explainLone())
	}
	if l := r.Load; l != nil && !l.KeptUp {
		fmt.Fprintf(&b, "\nThe cluster or this host did not keep up with %d appends per second: only %d of %d\n"+
			"were committed in time, and the percentiles leave out %d that never were. Try a lower --rate.\n",
			l.Rate, l.InTime, l.Offered, l.Offered-l.Completed)
	}
	_, err := io.WriteString(out, b.String())
	return err
}

func (r *report) rows() [][]string {
	rows := [][]string{{"", "LOGS", "APPENDS/S", "BYTES/S", "P50", "P95", "P99", "P99.9", "MAX"}}
	add := func(part string, logs int, rate float64, q loadgen.Quantiles) {
		row := []string{part, fmt.Sprint(logs), "-", "-"}
		if rate > 0 {
			row[2], row[3] = fmt.Sprintf("%.0f", rate), cli.HumanBytes(int64(rate*float64(r.RecordBytes)))
		}
		for _, us := range []float64{q.P50, q.P95, q.P99, q.P999, q.Max} {
			row = append(row, micros(us))
		}
		rows = append(rows, row)
	}
	if r.Lone != nil {
		add("lone commit", 1, r.Lone.Rate, r.Lone.Quantiles)
	}
	if r.Load != nil {
		add("under load", r.Logs, cli.OrElse(r.Load.KeptUp, float64(r.Load.Rate), 0), r.Load.Quantiles)
	}
	if r.Top != nil {
		add("top rate", r.Logs, r.Top.Appends, loadgen.Quantiles{})
	}
	return rows
}

func micros(us float64) string { return cli.Micros(int64(math.Ceil(us))) }

var causeWords = map[cause]string{
	causeNetwork: "the network", causeDisk: "the disks", causeSize: "the record's size",
	causeWaiting: "busy CPUs or an uneven network",
}

func (r *report) explainLone() string {
	s := r.Lone.Split
	if s == nil {
		return "It is unknown how much of a commit is network, because the nodes answered too few probes.\n" +
			"'btrlog doctor' tests the paths to them.\n"
	}
	var rows [][]string
	add := func(part cause, us float64, meaning string) {
		share := fmt.Sprintf("%.0f%%", 100*us/r.Lone.P50)
		rows = append(rows, []string{"  " + string(part), micros(us), share, meaning})
	}
	add(causeNetwork, s.Network, "the round trip to a write quorum, at best")
	add(causeDisk, s.Disk, cli.OrElse(s.Disk > 0, "the write, and the nodes' own work", "too little to measure"))
	if s.Waiting > 0 {
		add(causeWaiting, s.Waiting, "for a CPU here or on the nodes, or in the network's queues")
	}
	if r.RecordBytes > datagramBytes {
		add(causeSize, s.Size, fmt.Sprintf("sending and writing more than %d bytes", smallBytes))
	}
	var b strings.Builder
	fmt.Fprintf(&b, "The largest part of a lone commit's %s is due to %s:\n", micros(r.Lone.P50), causeWords[s.Cause])
	_ = cli.PrintRows(&b, rows) // a buffer cannot fail
	return b.String()
}
