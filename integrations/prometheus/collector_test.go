package prometheus_test

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/prometheus"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/metrics"
	prom "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// start sets up one node and one client, and appends three records. They have credentials, because
// some metrics exist only then. The HTTP client may read the node's metrics.
func start(t *testing.T) (*node.Node, *btrlog.Client, *http.Client) {
	t.Helper()
	c := cluster.New(t)
	c.CA = authtest.New()
	c.Start("n1")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Replicas: 1, WriteQuorum: 1})
	w := c.Writer(client, "orders")
	_, last, err := w.AppendBatch(t.Context(), [][]byte{[]byte("a"), []byte("b"), []byte("c")})
	if err == nil {
		err = w.Sync(t.Context(), last)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c.Nodes["n1"], client, cluster.HTTPClient(t, c.Admin().Dir)
}

// The registry accepts the collector and gathers the values that the client reports.
func TestCollector(t *testing.T) {
	_, client, _ := start(t)
	registry := prom.NewPedanticRegistry()
	if err := registry.Register(prometheus.Collector(client)); err != nil {
		t.Fatal(err)
	}
	got, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]*dto.MetricFamily{}
	for _, f := range got {
		names[f.GetName()] = f
	}
	for _, d := range btrlog.MetricDescs() {
		if names[d.Name] == nil {
			t.Errorf("%s was not gathered", d.Name)
		}
	}
	for _, m := range names["btrlog_client_append_seconds"].Metric {
		labels := map[string]string{}
		for _, l := range m.Label {
			labels[l.GetName()] = l.GetValue()
		}
		want := uint64(0)
		if labels["durability"] == "disk" {
			want = 3
		}
		h := m.Histogram
		if h.GetSampleCount() != want || h.Bucket[len(h.Bucket)-1].GetCumulativeCount() != want ||
			len(h.Bucket) != metrics.Buckets-1 {
			t.Errorf("%v: %d samples, want %d", labels, h.GetSampleCount(), want)
		}
	}
}

// Prometheus can parse the output of a node and of metrics.Write, and the metric names follow its
// conventions.
func TestTextFormat(t *testing.T) {
	n, client, scraper := start(t)
	resp, err := scraper.Get("http://" + n.Address() + node.MetricsPath)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain; version=0.0.4") {
		t.Fatalf("%v, %s", err, resp.Header.Get("Content-Type"))
	}
	var own bytes.Buffer
	if err := metrics.Write(&own, client.Metrics()); err != nil {
		t.Fatal(err)
	}
	for what, text := range map[string][]byte{"node": text, "client": own.Bytes()} {
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		want := slices.DeleteFunc(slices.Clone(report.Descs), func(d *metrics.Desc) bool {
			// These have series only for refused tenants, for peers, for issuers, and after a disk
			// error. The findings are missing if the first assessment is late. There is no mirror.
			return slices.Contains([]string{
				"btrlog_node_over_quota_total", "btrlog_node_peer_down", "btrlog_node_store_latched_age_seconds",
				"btrlog_node_issuer_fetch_failures_total",
			}, d.Name) || strings.HasPrefix(d.Name, "btrlog_cluster_") && families[d.Name] == nil
		})
		if what == "client" {
			want = btrlog.MetricDescs()
		}
		if len(families) != len(want) {
			t.Errorf("%s: %d families were read, want %d: %v",
				what, len(families), len(want), slices.Sorted(maps.Keys(families)))
		}
		problems, err := promlint.New(bytes.NewReader(text)).Lint()
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range problems {
			t.Errorf("%s: %s: %s", what, p.Metric, p.Text)
		}
	}
}
