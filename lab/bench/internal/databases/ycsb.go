package databases

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/lab/bench/bookkeeper"
	"github.com/btrlog/btrlog/lab/bench/jvm"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
)

// YCSB-A reads and updates records in equal shares. It picks them with a Zipfian distribution.
const (
	records     = 50_000
	recordBytes = 1000
	zipfSkew    = 0.99
	ycsbBlock   = 500 * time.Millisecond
)

// popularity holds the cumulative weights of the records. rand.Zipf needs a skew above 1.
var popularity = sync.OnceValue(func() []float64 {
	sums, sum := make([]float64, records), 0.0
	for i := range sums {
		sum += math.Pow(float64(i+1), -zipfSkew)
		sums[i] = sum
	}
	return sums
})

// appendKey scatters the popular records over the key space.
func appendKey(dst []byte, record int) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(record)*0x9e3779b97f4a7c15)
}

func openPebble(ctx context.Context, t *testbed, p place) (block, error) {
	h, wal, err := t.host(ctx, p)
	if err != nil {
		return nil, err
	}
	fs, err := t.pebbleFS(ctx, p, h, wal)
	if fs == nil || err != nil {
		return nil, err
	}
	db, err := pebble.Open(h.Path("data"),
		&pebble.Options{FS: fs, WALDir: wal, CacheSize: 256 << 20, MemTableSize: 16 << 20, Logger: quiet{}})
	if err != nil {
		return nil, err
	}
	t.atEnd(db.Close)
	// Loading also leaves Pebble with WAL files to recycle, which sync faster than new ones.
	source, value := rand.NewChaCha8([32]byte{}), make([]byte, recordBytes)
	for i := range records {
		_, _ = source.Read(value)
		if err := db.Set(appendKey(nil, i), value, &pebble.WriteOptions{Sync: i%100 == 99}); err != nil {
			return nil, err
		}
	}
	if err := db.Compact(ctx, nil, slices.Repeat([]byte{0xff}, 9), false); err != nil {
		return nil, err
	}
	var seed atomic.Uint64
	return func(_ context.Context, clients int) (float64, error) {
		var wg sync.WaitGroup
		var total atomic.Int64
		errs, began := make([]error, clients), time.Now()
		for i := range clients {
			wg.Go(func() {
				var done int64
				done, errs[i] = ycsbClient(db, seed.Add(1), began.Add(ycsbBlock))
				total.Add(done)
			})
		}
		wg.Wait()
		return float64(total.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
	}, nil
}

func ycsbClient(db *pebble.DB, seed uint64, until time.Time) (done int64, err error) {
	var state [32]byte
	binary.LittleEndian.PutUint64(state[:], seed)
	source := rand.NewChaCha8(state)
	rng, sums := rand.New(source), popularity()
	key, value := make([]byte, 0, 8), make([]byte, recordBytes)
	for ; err == nil && time.Now().Before(until); done++ {
		record, _ := slices.BinarySearch(sums, rng.Float64()*sums[records-1])
		key = appendKey(key[:0], record)
		if rng.IntN(2) == 0 {
			_, _ = source.Read(value)
			err = db.Set(key, value, pebble.Sync)
		} else if _, closer, e := db.Get(key); e != nil {
			err = e
		} else {
			err = closer.Close()
		}
	}
	return done, err
}

type quiet struct{}

func (quiet) Infof(string, ...any)           {}
func (quiet) Errorf(format string, a ...any) { pebble.DefaultLogger.Errorf(format, a...) }
func (quiet) Fatalf(format string, a ...any) { pebble.DefaultLogger.Fatalf(format, a...) }

// pebbleFS returns the file system for a place, or nil if this machine cannot provide the place.
func (t *testbed) pebbleFS(ctx context.Context, p place, h *dbhost.Host, wal string) (vfs.FS, error) {
	switch p.way {
	case client:
		c, err := btrlog.Connect(ctx, btrlog.Config{Nodes: t.nodes(p)})
		if err != nil {
			return nil, err
		}
		t.atEnd(c.Close)
		if _, err := c.Create(ctx, "client", btrlog.LogOptions{}); err != nil {
			return nil, err
		}
		return pebblewal.Open(ctx, c, "client", wal, pebblewal.Options{})
	case bookKeeper:
		cache, err := filepath.Abs(filepath.Join(t.cache, "bookkeeper"))
		if err != nil {
			return nil, err
		}
		installation := jvm.Installation(cache)
		if err := installation.Fetch(ctx, bookkeeper.Files); err != nil {
			t.notes = append(t.notes, fmt.Sprintf("BookKeeper was not run: %v.", err))
			return nil, nil
		}
		return t.ledgerFS(ctx, installation, h.Path())
	case injected:
		delay := t.calibrate(p.latency)
		return walHook{vfs.Default, func(f vfs.File) vfs.File { return slowFile{f, delay} }}, nil
	}
	return vfs.Default, nil
}
