package kafka

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/internal/tenancy"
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
	transactions        coordinator.Counters
}

func desc(kind metrics.Kind, name, unit, help string, labels ...string) *metrics.Desc {
	return &metrics.Desc{Name: "btrlog_kafka_" + name, Kind: kind, Unit: unit, Help: help, Labels: labels}
}

var (
	mConnections = desc(metrics.Gauge, "connections", "1", "Open connections of clients.")
	mGateways    = desc(metrics.Gauge, "gateways", "1", "Gateways in the cluster.")
	mPartitions  = desc(metrics.Gauge, "partitions", "1", "Partitions that this gateway leads.")
	mLeaderless  = desc(metrics.Gauge, "partitions_without_leader", "1",
		"Partitions that take no requests, by cause: their gateway is silent and not replaced yet (gateway), "+
			"or this gateway cannot open their log (log).", "cause")
	mLag = desc(metrics.Gauge, "consumer_lag", "records",
		"The end of a partition minus the offset that a group has committed, for the groups that this gateway "+
			"coordinates.", "group", "topic", "partition")
	mRequests = desc(metrics.Counter, "requests_total", "1", "Requests that were read, by their kind.", "api")
	mRefused  = desc(metrics.Counter, "refused_total", "1",
		"Connections that the gateway closed because of a bad request or login.")
	mFailures = desc(metrics.Counter, "failures_total", "1",
		"Failures because BtrLog did not serve the gateway, of requests or of maintenance.", "of")
	mBytes = desc(metrics.Counter, "bytes_total", "bytes",
		"Size of the batches that were produced (in) or fetched (out).", "direction")
	mThrottled = desc(metrics.Counter, "throttled_seconds_total", "seconds", "Time that requests waited for quotas.")
	mProduce   = desc(metrics.Distribution, "produce_seconds", "seconds", "Time from an append to its reply.")

	mEnded = desc(metrics.Counter, "transactions_total", "1",
		"Transactions that have ended, by outcome: commit or abort.", "outcome")
	mDamaged = desc(metrics.Counter, "damaged_transactions_total", "1",
		"Committed transactions that have lost a part, by what has become of the rest: aborted or kept.", "rest")
	mOpen     = desc(metrics.Gauge, "open_transactions", "1", "Transactions that hold consumers back.")
	mOldest   = desc(metrics.Gauge, "oldest_transaction_seconds", "seconds", "Age of the oldest open transaction.")
	mSettling = desc(metrics.Gauge, "settling_transactions", "1", "1 while transactions wait for a recovery.")
)

// MetricDescs describes the metrics that a gateway has beside those of its client.
func MetricDescs() []*metrics.Desc {
	return []*metrics.Desc{mConnections, mGateways, mPartitions, mLeaderless, mLag, mRequests, mRefused, mFailures,
		mBytes, mThrottled, mProduce, mEnded, mDamaged, mOpen, mOldest, mSettling}
}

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
		if s := g.session.Load(); s == nil || g.isLeaving.Load() || s.Renew(r.Context()) != nil {
			http.Error(w, "not a member of the cluster", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if !g.mayScrape(r) {
			http.Error(w, "show a certificate or a bearer token that may monitor", http.StatusUnauthorized)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 8*time.Second)
		defer cancel()
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, append(g.measure(ctx), g.client.Metrics()...)) // it fails only if the scraper has left
	})
	guarded := hostguard.For(l, g.cfg.Metrics, g.cfg.Listen, g.cfg.Advertise).Wrap(mux)
	server := &http.Server{Handler: guarded, ReadTimeout: patience, WriteTimeout: patience,
		ErrorLog: slog.NewLogLogger(g.cfg.Logger.Handler(), slog.LevelDebug)}
	go func() {
		g.warn("no longer serving metrics", server.Serve(l))
		_ = server.Close() // the listener is closed already
	}()
	return nil
}

// mayScrape needs a credential that may monitor everything, if the gateway has credentials. The
// labels name all tenants' topics.
func (g *gateway) mayScrape(r *http.Request) bool {
	if g.guard == nil {
		return true
	}
	user, err := g.guard.ByCertificate(r.TLS.PeerCertificates)
	if header := r.Header.Get("Authorization"); header != "" {
		user, err = g.guard.ByToken(r.Context(), strings.TrimPrefix(header, "Bearer "))
	}
	return err == nil && user.Has(tenancy.Monitor) && user.CoversAll()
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
	g.countPartitions(session, &l)
	add(mEnded, &n.transactions.Committed, "commit")
	add(mEnded, &n.transactions.Aborted, "abort")
	add(mDamaged, &n.transactions.Revoked, "aborted")
	add(mDamaged, &n.transactions.Torn, "kept")
	g.countTransactions(ctx, &l)
	g.addLag(ctx, &l)
	return l.Families()
}

// countTransactions adds nothing if this gateway should know them, and does not.
func (g *gateway) countTransactions(ctx context.Context, l *metrics.List) {
	var status coordinator.Status
	if leader := g.leadCoordinator(); leader != nil {
		if !leader.serves() {
			return
		}
		var err error
		if status, err = leader.value.Status(ctx); err != nil {
			return
		}
	}
	l.Add(mOpen, float64(status.Open))
	l.Add(mOldest, status.Oldest.Seconds())
	settling := 0.0
	if status.Recovering {
		settling = 1
	}
	l.Add(mSettling, settling)
}

func (g *gateway) countPartitions(session *catalog.Session, l *metrics.List) {
	v := g.catalog.View()
	var led, unopened, abandoned float64
	for _, t := range v.Topics {
		for i := range t.Partitions {
			if session.Term(t.Slot(i)) >= 0 {
				led++
			}
			if leader := g.partitions.peek(keyOf(t, i)); leader != nil && leader.troubled() {
				unopened++
			}
			if session.Leaderless(v, t.Slot(i)) {
				abandoned++
			}
		}
	}
	l.Add(mGateways, float64(len(v.Gateways)))
	l.Add(mPartitions, led)
	l.Add(mLeaderless, unopened, "log")
	l.Add(mLeaderless, abandoned, "gateway")
}
