// Package prometheus exports the metrics of a btrlog.Client to a Prometheus registry. It is a
// separate module, so that other users of BtrLog do not depend on the Prometheus library.
//
//	client, err := btrlog.Connect(ctx, config)
//	err = registry.Register(prometheus.Collector(client))
//
// A program without a registry can pass client.Metrics() to metrics.Write in its own HTTP handler.
package prometheus

import (
	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/metrics"
	prom "github.com/prometheus/client_golang/prometheus"
)

// Collector returns a collector for the client's metrics, which are listed in docs/METRICS.md. Each
// scrape briefly inspects every open writer. After Client.Close, the counters keep their last
// values.
//
// To register several clients, give each a distinct label with prometheus.WrapRegistererWith.
func Collector(client *btrlog.Client) prom.Collector {
	c := &collector{client: client, descs: make(map[*metrics.Desc]*prom.Desc)}
	for _, d := range btrlog.MetricDescs() {
		c.descs[d] = prom.NewDesc(d.Name, d.Help, d.Labels, nil)
	}
	return c
}

type collector struct {
	client *btrlog.Client
	descs  map[*metrics.Desc]*prom.Desc
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prom.Desc) {
	for _, d := range btrlog.MetricDescs() {
		out <- c.descs[d]
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prom.Metric) {
	for _, f := range c.client.Metrics() {
		desc := c.descs[f.Desc]
		for _, s := range f.Samples {
			switch f.Kind {
			case metrics.Counter:
				out <- prom.MustNewConstMetric(desc, prom.CounterValue, s.Value, s.Labels...)
			case metrics.Gauge:
				out <- prom.MustNewConstMetric(desc, prom.GaugeValue, s.Value, s.Labels...)
			case metrics.Distribution:
				buckets := make(map[float64]uint64, metrics.Buckets-1)
				total := uint64(0)
				for i, n := range s.Histogram.Counts {
					if total += n; i < metrics.Buckets-1 {
						buckets[metrics.Bound(i).Seconds()] = total
					}
				}
				out <- prom.MustNewConstHistogram(desc, total, s.Histogram.Sum.Seconds(), buckets, s.Labels...)
			}
		}
	}
}
