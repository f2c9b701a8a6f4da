package mirror

import (
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/metrics"
)

// counters are updated by all goroutines, without a lock.
type counters struct{ records, recordBytes, objectBytes atomic.Int64 }

func desc(kind metrics.Kind, name, unit, help string, labels ...string) *metrics.Desc {
	labels = append([]string{"mirror"}, labels...)
	return &metrics.Desc{Name: "btrlog_mirror_" + name, Kind: kind, Unit: unit, Help: help, Labels: labels}
}

var (
	mActive  = desc(metrics.Gauge, "active", "1", "1 if this process copies, and 0 if it stands by.")
	mLag     = desc(metrics.Gauge, "lag_seconds", "seconds", "How far the oldest copy is behind; only while active.")
	mBehind  = desc(metrics.Gauge, "lag_records", "records", "Records seen and not copied yet; only while active.")
	mRecords = desc(metrics.Counter, "records_total", "records", "Records that this process has copied.")
	mBytes   = desc(metrics.Counter, "bytes_total", "bytes", "Bytes that this process has copied.", "of")
)

// MetricDescs describes the metrics of [Mirror.AddMetrics].
func MetricDescs() []*metrics.Desc { return []*metrics.Desc{mActive, mLag, mBehind, mRecords, mBytes} }

// Lag returns how far the oldest copy is behind. It returns false while the mirror stands by.
func (m *Mirror) Lag() (time.Duration, bool) {
	l := m.active.Load()
	if l == nil {
		return 0, false
	}
	r := l.report()
	return r.Lag(r.Written), true
}

// AddMetrics adds the mirror's metrics to a list, which several mirrors may share.
func (m *Mirror) AddMetrics(list *metrics.List) {
	name, counters := m.cfg.Name, m.link.counters
	if l := m.active.Load(); l != nil {
		r := l.report()
		list.Add(mActive, 1, name)
		list.Add(mLag, r.Lag(r.Written).Seconds(), name)
		list.Add(mBehind, float64(r.Records), name)
	} else {
		list.Add(mActive, 0, name)
	}
	list.Add(mRecords, float64(counters.records.Load()), name)
	list.Add(mBytes, float64(counters.recordBytes.Load()), name, "records")
	list.Add(mBytes, float64(counters.objectBytes.Load()), name, "objects")
}
