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

type counters struct {
	connections, refused, failures, maintenanceFailures atomic.Int64
	bytesIn, bytesOut, throttled                        atomic.Int64
	requests                                            [128]atomic.Int64 // by key
	produceTime                                         metrics.Histogram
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

// serveMetrics needs a token that may monitor, if the gateway has credentials. The labels name all
// tenants' topics.
func (g *gateway) serveMetrics() error {
	if g.Metrics == "" {
		return nil
	}
	l, err := g.listen(g.Metrics)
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
		if g.guard != nil {
			if u, err := g.guard.Login(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")); err != nil ||
				!u.Has(auth.Monitor) || !u.CoversAll() {
				http.Error(w, "send a bearer token that may monitor", http.StatusUnauthorized)
				return
			}
		}
		ctx, cancel := context.WithTimeout(r.Context(), 8*time.Second)
		defer cancel()
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, append(g.measure(ctx), g.client.Metrics()...)) // it fails only if the scraper has left
	})
	server := &http.Server{Handler: mux, ReadTimeout: patience, WriteTimeout: patience,
		ErrorLog: slog.NewLogLogger(g.Logger.Handler(), slog.LevelDebug)}
	go func() {
		g.warn("no longer serving metrics", server.Serve(l))
		_ = server.Close() // the listener is closed already
	}()
	return nil
}

func (g *gateway) measure(ctx context.Context) []metrics.Family {
	var l metrics.List
	n, session := &g.counters, g.session.Load()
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
	v, led := g.catalog.View(), 0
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

// addLag leaves out a partition whose end cannot be found in time.
func (g *gateway) addLag(ctx context.Context, l *metrics.List) {
	committed := map[group.Partition]map[string]int64{}
	for i := range catalog.GroupShards {
		s := g.shard(i)
		if s == nil || s.await(ctx) != nil {
			continue
		}
		for _, listed := range s.value.List() {
			for p, o := range s.value.Offsets(listed.Group) {
				if committed[p] == nil {
					committed[p] = map[string]int64{}
				}
				committed[p][listed.Group] = o.Offset
			}
		}
	}
	v, partitions, ends := g.catalog.View(), slices.Collect(maps.Keys(committed)), make([]int64, len(committed))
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
	if l := g.partition(t, index); l != nil && l.await(ctx) == nil {
		return l.value.End()
	}
	r, err := g.client.OpenReader(ctx, t.Log(int(index)))
	if err != nil {
		return -1
	}
	if tail, err := r.Tail(ctx); err == nil && tail == 0 {
		return 0
	} else if err == nil {
		for last, err := range r.ScanStored(ctx, tail, tail) {
			if err == nil {
				return int64(last.Position)
			}
		}
	}
	return -1
}
