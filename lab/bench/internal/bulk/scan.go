package bulk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

const (
	scannedRecords = 32 << 10
	scannedBytes   = 4 << 10 // of each record
)

// link has a round trip of 20 ms, and carries one gigabit a second.
var link = bucket.Distance{Request: 20 * time.Millisecond, LinkBytesPerSecond: 125e6}

// scanRows compares a new reader of the archive with a download of the same objects. The reader
// must also list them, verify them and put them in order.
func (b *bench) scanRows(ctx context.Context) error {
	store := memory.New(memory.Options{Now: time.Now})
	proxy := bucket.NewStoreProxy(store)
	defer proxy.Close()
	err := withLog(ctx, cluster.Config{Binary: b.binary, Dir: b.tmpfs, Nodes: nodes, Store: proxy.URL},
		func(_ *cluster.Cluster, w *btrlog.Writer) error { return fillArchive(ctx, w) })
	if err != nil {
		return err
	}
	var objects []string
	for o, err := range objstore.All(ctx, store, "arch/") {
		if err != nil {
			return err
		}
		objects = append(objects, proxy.URL+httpstore.Path+o.Key)
	}

	proxy.SetDistance(link)
	const megabytes = scannedRecords * scannedBytes / 1e6
	var scanned, downloaded []float64
	for range b.blocks {
		took, err := timeScan(ctx, proxy.URL)
		if err != nil {
			return err
		}
		scanned = append(scanned, megabytes/took.Seconds())
		if took, err = timeDownloads(ctx, objects); err != nil {
			return err
		}
		downloaded = append(downloaded, megabytes/took.Seconds())
	}

	rate := stats.Compare(scanned, downloaded)
	if used := rate.B * 1e6 / link.LinkBytesPerSecond; used < 0.9 || used > 1.02 {
		return fmt.Errorf("the downloads should just fill the link, but they use %.2f of it", used)
	}
	b.rows.AtLeast(fmt.Sprintf("cold scan: %.0f MB/s over %.0f of a plain download", rate.A, rate.B), rate, 0.95, 0)
	return nil
}

func fillArchive(ctx context.Context, w *btrlog.Writer) error {
	record := make([]byte, scannedBytes)
	realdata.Fill(record, realdata.Random, 1)
	for range scannedRecords {
		if _, err := w.Append(ctx, record); err != nil {
			return err
		}
	}
	if err := w.Sync(ctx, scannedRecords); err != nil {
		return err
	}
	return w.Archive(ctx, scannedRecords)
}

func timeScan(ctx context.Context, store string) (took time.Duration, err error) {
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: store})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	r, err := client.OpenArchiveReader(ctx, logName)
	if err != nil {
		return 0, err
	}

	began := time.Now()
	for _, err := range r.Scan(ctx, 1, scannedRecords) {
		if err != nil {
			return 0, err
		}
	}
	return time.Since(began), nil
}

// timeDownloads fetches all objects at once, so it pays for only one round trip.
func timeDownloads(ctx context.Context, urls []string) (time.Duration, error) {
	began := time.Now()
	errs := make([]error, len(urls))
	var all sync.WaitGroup
	for i, url := range urls {
		all.Go(func() { errs[i] = download(ctx, url) })
	}
	all.Wait()
	return time.Since(began), errors.Join(errs...)
}

func download(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}
