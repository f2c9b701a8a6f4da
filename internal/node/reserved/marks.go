package reserved

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A log belongs to Kafka's gateways if it has one of the names that they use, and if either the log
// or their catalog has their mark. The name alone decides nothing, because a user's log may be
// called "bank-transactions". It only spares all other logs a read of the metadata.
//
// The log's own mark covers a copy whose catalog has not arrived. The catalog's mark covers the
// logs of old releases, which have none, and those of deleted topics. It also keeps a client from
// creating a log that the gateways will use later.

const (
	// catalogAge is how long an answer about a catalog is used before it is read again. It stays in
	// use until that read succeeds, so an outage of the object store stops no writer.
	catalogAge = 10 * time.Second
	// maxAnswers and maxReads bound the cache, and its reads in the background.
	maxAnswers = 1 << 16
	maxReads   = 64
)

// question asks whether a log has the gateways' mark. With isCatalog, the name is the gateways'.
type question struct {
	name      string
	log       protocol.LogID
	isCatalog bool
}

type answer struct {
	marked bool
	at     time.Time
}

// marks is a cache of answers.
type marks struct {
	cfg Config

	mu      sync.Mutex
	answers map[question]answer
	reading map[question]bool
}

func newMarks(cfg Config) marks {
	return marks{cfg: cfg, answers: map[question]answer{}, reading: map[question]bool{}}
}

// read reports whether a log belongs to Kafka's gateways, and waits for what is not in the cache.
func (m *marks) read(ctx context.Context, name string, log protocol.LogID) (bool, error) {
	return belongs(name, log, func(q question) (bool, error) {
		if marked, known := m.cached(q); known {
			return marked, nil
		}
		return m.load(ctx, q)
	})
}

// recall is like read, but starts the missing reads in the background, and returns ErrPending.
func (m *marks) recall(name string, log protocol.LogID) (bool, error) {
	return belongs(name, log, func(q question) (bool, error) {
		if marked, known := m.cached(q); known {
			return marked, nil
		}
		m.loadLater(q)
		return false, ErrPending
	})
}

// belongs asks all questions despite errors, because one mark is enough.
func belongs(name string, log protocol.LogID, isMarked func(question) (bool, error)) (bool, error) {
	if name == auth.DefaultCatalog { // whoever creates it first could forge the gateways' users
		return true, nil
	}
	stem, hasTenant, ok := auth.GatewayStem(name)
	if !ok {
		return false, nil
	}

	var failure error
	ask := func(q question) bool {
		marked, err := isMarked(q)
		if err != nil {
			failure = err
		}
		return marked
	}
	// The gateways' name and the tenant's may both contain hyphens.
	for end := 1; end <= len(stem); end++ {
		if (end == len(stem) || hasTenant && stem[end] == '-') && ask(question{name: stem[:end], isCatalog: true}) {
			return true, nil
		}
	}
	if ask(question{name: name, log: log}) {
		return true, nil
	}
	return false, failure
}

func (m *marks) cached(q question) (marked, known bool) {
	m.mu.Lock()
	a, known := m.answers[q]
	m.mu.Unlock()
	if known && q.isCatalog && m.cfg.Now().Sub(a.at) > catalogAge {
		m.loadLater(q)
	}
	return a.marked, known
}

func (m *marks) loadLater(q question) {
	m.mu.Lock()
	starts := !m.reading[q] && len(m.reading) < maxReads
	if starts {
		m.reading[q] = true
	}
	m.mu.Unlock()
	if !starts {
		return
	}

	m.cfg.Spawn(func(ctx context.Context) {
		_, _ = m.load(ctx, q) // the next request for the log tries again
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.reading, q)
	})
}

func (m *marks) load(ctx context.Context, q question) (marked bool, _ error) {
	name := q.name
	if q.isCatalog {
		name += auth.CatalogSuffix
	}
	log, err := m.cfg.Catalog.Load(ctx, name)
	if err != nil && !errors.Is(err, meta.ErrNotFound) {
		return false, err
	}
	marked = err == nil && (log.Record.Mark.Kind == auth.GatewayMark || name == auth.DefaultCatalog)
	if !q.isCatalog && q.log == 0 { // the name may pass to another log
		return marked, nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.answers) >= maxAnswers {
		clear(m.answers)
	}
	m.answers[q] = answer{marked: marked, at: m.cfg.Now()}
	return marked, nil
}
