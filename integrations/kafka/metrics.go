package kafka

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/metrics"
)

// counters are updated by all goroutines, without a lock.
type counters struct {
	connections         atomic.Int64 // open now
	refused             atomic.Int64 // connections that were closed for a request or a token
	failures            atomic.Int64 // errors from BtrLog in replies
	maintenanceFailures atomic.Int64
	bytesIn, bytesOut   atomic.Int64
	throttled           atomic.Int64      // nanoseconds
	requests            [128]atomic.Int64 // by key
	produceTime         metrics.Histogram
}

func desc(kind metrics.Kind, name, unit, help string, labels ...string) *metrics.Desc {
	return &metrics.Desc{Name: "btrlog_kafka_" + name, Kind: kind, Unit: unit, Help: help, Labels: labels}
}

var (
	mConnections = desc(metrics.Gauge, "connections", "1", "Open connections of clients.")
	mGateways    = desc(metrics.Gauge, "gateways", "1", "Gateways in the cluster.")
	mPartitions  = desc(metrics.Gauge, "partitions", "1", "Partitions that this gateway leads.")
	mLag         = desc(metrics.Gauge, "consumer_lag", "records",
		"Offsets behind the committed one, for this gateway's groups.", "group", "topic", "partition")
	mRequests  = desc(metrics.Counter, "requests_total", "1", "Requests that were read.", "api")
	mRefused   = desc(metrics.Counter, "refused_total", "1", "Connections that were closed for a request or a token.")
	mFailures  = desc(metrics.Counter, "failures_total", "1", "Work that BtrLog did not do.", "of")
	mBytes     = desc(metrics.Counter, "bytes_total", "bytes", "Batches that were produced or fetched.", "direction")
	mThrottled = desc(metrics.Counter, "throttled_seconds_total", "seconds", "Time that requests waited for quotas.")
	mProduce   = desc(metrics.Distribution, "produce_seconds", "seconds", "Time from an append to its reply.")
)

// serveMetrics serves /readyz and /metrics in the background, until the gateway stops.
func (g *gateway) serveMetrics() error {
	if g.cfg.Metrics == "" {
		return nil
	}
	l, err := g.listen(g.cfg.Metrics)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if s := g.session.Load(); s == nil || s.Renew(r.Context()) != nil {
			http.Error(w, "not a member of the cluster", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if !g.mayScrape(r) {
			http.Error(w, "send a bearer token that may monitor", http.StatusUnauthorized)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 8*time.Second)
		defer cancel()
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, append(g.measure(ctx), g.client.Metrics()...)) // it fails only if the scraper has left
	})
	server := &http.Server{Handler: mux, ReadTimeout: patience, WriteTimeout: patience,
		ErrorLog: slog.NewLogLogger(g.cfg.Logger.Handler(), slog.LevelDebug)}
	go func() {
		g.warn("no longer serving metrics", server.Serve(l))
		_ = server.Close() // the listener is closed already
	}()
	return nil
}

// mayScrape needs a token that may monitor everything, if the gateway has credentials. The labels
// name all tenants' topics.
func (g *gateway) mayScrape(r *http.Request) bool {
	if g.guard == nil {
		return true
	}
	user, err := g.guard.Login(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	return err == nil && user.Has(auth.Monitor) && user.CoversAll()
}

// measure returns nothing before the gateway has joined.
func (g *gateway) measure(ctx context.Context) []metrics.Family {
	var l metrics.List
	n := &g.counters
	session := g.session.Load()
	if session == nil {
		return nil
	}
	add := func(d *metrics.Desc, v *atomic.Int64, labels ...string) { l.Add(d, float64(v.Load()), labels...) }
	add(mConnections, &n.connections)
	add(mRefused, &n.refused)
	add(mFailures, &n.failures, "requests")
	add(mFailures, &n.maintenanceFailures, "maintenance")
	add(mBytes, &n.bytesIn, "in")
	add(mBytes, &n.bytesOut, "out")
	for _, key := range slices.Sorted(maps.Keys(apis)) {
		add(mRequests, &n.requests[key], key.Name())
	}
	l.Add(mThrottled, time.Duration(n.throttled.Load()).Seconds())
	l.AddHistogram(mProduce, n.produceTime.Snapshot())
	v := g.catalog.View()
	led := 0
	for _, t := range v.Topics {
		for i := range t.Partitions {
			if session.Term(t.Slot(i)) >= 0 {
				led++
			}
		}
	}
	l.Add(mGateways, float64(len(v.Gateways)))
	l.Add(mPartitions, float64(led))
	g.addLag(ctx, &l)
	return l.Families()
}

// addLag adds how far the groups of this gateway's shards are behind each partition's end. It
// leaves out a partition whose end cannot be found in time.
func (g *gateway) addLag(ctx context.Context, l *metrics.List) {
	committed := map[group.Partition]map[string]int64{} // each group's offset
	for i := range catalog.GroupShards {
		leader := g.leadShard(i)
		if leader == nil {
			continue
		}
		shard, err := leader.await(ctx)
		if err != nil {
			continue
		}
		for _, listed := range shard.List() {
			for p, o := range shard.Offsets(listed.Group) {
				if committed[p] == nil {
					committed[p] = map[string]int64{}
				}
				committed[p][listed.Group] = o.Offset
			}
		}
	}
	v := g.catalog.View()
	partitions := slices.Collect(maps.Keys(committed))
	ends := make([]int64, len(committed))
	inParallel(len(partitions), func(i int) {
		ends[i] = g.endOf(ctx, v.ByID[partitions[i].Topic], partitions[i].Index)
	})
	for i, p := range partitions {
		for name, offset := range committed[p] {
			if ends[i] >= 0 && offset >= 0 {
				l.Add(mLag, float64(max(0, ends[i]-offset)), name, v.ByID[p.Topic].Name, fmt.Sprint(p.Index))
			}
		}
	}
}

// endOf returns a high watermark, or −1. That of another gateway's partition is its last record's
// position.
func (g *gateway) endOf(ctx context.Context, t *catalog.Topic, index int32) int64 {
	if t == nil {
		return -1
	}
	if l := g.leadPartition(t, index); l != nil {
		if p, err := l.await(ctx); err == nil {
			return p.End()
		}
	}
	r, err := g.client.OpenReader(ctx, t.Log(int(index)))
	if err != nil {
		return -1
	}
	tail, err := r.Tail(ctx)
	if err != nil {
		return -1
	}
	if tail == 0 {
		return 0
	}
	for last, err := range r.ScanStored(ctx, tail, tail) {
		if err == nil {
			return int64(last.Position)
		}
	}
	return -1
}
