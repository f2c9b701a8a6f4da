package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/metrics"
)

const metricsPath = "../../docs/METRICS.md"

// docs/METRICS.md is what the tables of metrics say. 'go test -C cmd/btrlog -run TestMetricsDocs
// -rewrite' writes it.
func TestMetricsDocs(t *testing.T) {
	var b bytes.Buffer
	writeMetrics(&b)
	if *rewrite {
		if err := os.WriteFile(metricsPath, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(metricsPath)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(have, b.Bytes()) {
		t.Errorf("%s is not what the metrics say; run: go test -C cmd/btrlog -run TestMetricsDocs -rewrite",
			metricsPath)
	}
}

func writeMetrics(w io.Writer) {
	fmt.Fprint(w, "# Metrics\n\nThis file is generated from the code. Do not edit it.\n"+
		"To update it, run `go test -C cmd/btrlog -run TestMetricsDocs -rewrite`.\n"+
		"[MONITORING.md](MONITORING.md) explains which metrics to watch and how to respond.\n\n"+
		"Nodes, PostgreSQL's receivers, mirrors and Kafka's gateways serve metrics; no other command does.\n"+
		"Counters are zero when the process or client starts.\n"+
		"Histograms have two buckets for each power of two from 8 µs to 17 s.\n\n")
	fmt.Fprint(w, "## Node metrics\n\n"+
		"A node serves these metrics at `/metrics` on its HTTP port, in the Prometheus text format.\n\n")
	metricsTable(w, report.Descs)
	fmt.Fprint(w, "\n## Client metrics\n\n"+
		"`Client.Metrics` returns these metrics, and `metrics.Write` prints them in the Prometheus text format.\n"+
		"The module `integrations/prometheus` adds them to a Prometheus registry.\n\n")
	metricsTable(w, btrlog.MetricDescs())
	fmt.Fprint(w, "\n## PostgreSQL metrics\n\n"+
		"`btrlog pg run --metrics ADDRESS` serves these metrics and the client metrics at `/metrics`.\n"+
		"[The guide](../integrations/postgres/README.md#monitoring) suggests alerts.\n\n")
	metricsTable(w, postgres.MetricDescs())
	fmt.Fprint(w, "\n## Metrics of the mirror\n\n"+
		"`btrlog mirror run --metrics ADDRESS` serves these metrics at `/metrics`. The nodes of the second\n"+
		"[region](REGIONS.md) export the lag too, also while no mirror runs.\n\n")
	metricsTable(w, mirror.MetricDescs())
	fmt.Fprint(w, "\n## Metrics of the Kafka gateway\n\n"+
		"`btrlog kafka --metrics ADDRESS` serves these metrics and the client metrics at `/metrics`. Only the\n"+
		"gateway that coordinates the transactions counts them.\n"+
		"[The guide](../integrations/kafka/README.md) says who may scrape a gateway.\n\n")
	metricsTable(w, kafka.MetricDescs())
}

func metricsTable(w io.Writer, descs []*metrics.Desc) {
	fmt.Fprintf(w, "| name | kind | unit | labels | meaning |\n|---|---|---|---|---|\n")
	for _, d := range descs {
		fmt.Fprintf(w, "| `%s` | %s | %s | %s | %s |\n", d.Name, d.Kind, d.Unit, strings.Join(d.Labels, ", "), d.Help)
	}
}
