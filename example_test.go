package btrlog_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"net/http"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/metrics"
)

// This example creates a log, appends a record and reads it back.
func Example() {
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	if _, err := client.Create(ctx, "orders", btrlog.LogOptions{}); err != nil && !errors.Is(err, btrlog.ErrExists) {
		log.Fatal(err)
	}
	w, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}
	lsn, err := w.Append(ctx, []byte("order 1: three apples"))
	if err != nil {
		log.Fatal(err)
	}
	if err := w.Sync(ctx, lsn); err != nil { // waits until the record is durable on a quorum
		log.Fatal(err)
	}

	r, err := client.OpenReader(ctx, "orders")
	if err != nil {
		log.Fatal(err)
	}
	for rec, err := range r.Scan(ctx, 0, lsn) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d %s\n", rec.LSN, rec.Data)
	}
	if err := w.Close(ctx); err != nil {
		log.Fatal(err)
	}
}

// This example prints the highest committed LSN as it advances.
func ExampleWriter_OnCommit() {
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{"127.0.0.1:4460"}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	w, err := client.OpenWriter(ctx, "wal", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}
	w.OnCommit(func(lsn btrlog.LSN) { fmt.Println("committed up to", lsn) })
	for i := range 100 {
		if _, err := w.Append(ctx, fmt.Appendf(nil, "record %d", i)); err != nil {
			log.Fatal(err)
		}
	}
	if err := w.Close(ctx); err != nil { // waits for all commits and the last callback
		log.Fatal(err)
	}
}

// In a commit pipeline, transactions append without waiting. One callback then completes many
// transactions at a time.
func ExampleWriter_OnCommit_pipeline() {
	type transaction struct {
		lsn  btrlog.LSN
		done chan<- error
	}
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{"10.0.0.1:4460", "10.0.0.2:4460"}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	w, err := client.OpenWriter(ctx, "wal", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}

	pending := make(chan transaction, 1024) // in LSN order, because only one goroutine appends
	committed := make(chan btrlog.LSN, 1)
	w.OnCommit(func(lsn btrlog.LSN) {
		select {
		case <-committed: // the new watermark supersedes the old one
		default:
		}
		committed <- lsn
	})
	go func() {
		for t := range pending {
			var err error
			for w.Committed() < t.lsn && err == nil {
				select {
				case <-committed:
				case <-w.Done():
					// The outcome is unknown: the next open may still recover the record.
					err = w.Err()
				}
			}
			t.done <- err
		}
	}()

	done := make(chan error, 1)
	lsn, err := w.Append(ctx, []byte("begin; update; commit"))
	if err != nil {
		log.Fatal(err) // no LSN was assigned and nothing was written
	}
	pending <- transaction{lsn, done}
	if err := <-done; err != nil {
		log.Fatal(err)
	}
}

// In a failover, a standby takes over the log. The open fences the old writer and recovers every
// committed record.
func ExampleClient_OpenWriter() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	standby, err := btrlog.Connect(ctx,
		btrlog.Config{StoreURL: "file:///var/lib/btrlog/store", Opener: "standby in zone b"})
	if err != nil {
		log.Fatal(err)
	}
	defer standby.Close()

	w, err := standby.OpenWriter(ctx, "wal", btrlog.WriterOptions{})
	var e *btrlog.Error
	switch {
	case errors.Is(err, btrlog.ErrFenced):
		return // another standby was faster
	case errors.As(err, &e) && e.Retryable:
		log.Printf("not yet, missing %v: %v", e.Missing, err)
		return
	case err != nil:
		log.Fatal(err)
	}
	r, err := standby.OpenReader(ctx, "wal")
	if err != nil {
		log.Fatal(err)
	}
	applied := btrlog.LSN(41) // the last LSN that this standby has applied
	for rec, err := range r.Scan(ctx, applied+1, w.Info().Recovered) {
		if err != nil {
			log.Fatal(err)
		}
		applied = rec.LSN // apply rec.Data
	}
	fmt.Printf("epoch %d continues at LSN %d", w.Info().Epoch, w.Info().Next)
}

// A follower applies records as they are committed, across takeovers.
func ExampleReader_Follow() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	r, err := client.OpenReader(ctx, "wal")
	if err != nil {
		log.Fatal(err)
	}
	var e *btrlog.Error
	for rec, err := range r.Follow(ctx, 1) {
		switch {
		case errors.As(err, &e) && e.Kind == btrlog.ErrTrimmed:
			log.Fatalf("begin with a snapshot: everything up to LSN %d was trimmed", e.To)
		case err != nil:
			log.Fatal(err)
		}
		fmt.Printf("%d %s\n", rec.LSN, rec.Data) // rec.Data is valid until the next iteration
	}
}

// With parallel logging, each worker has its own log, so appends do not contend. Each record
// carries a global sequence number, which recovery uses to merge the logs. A commit waits only for
// the logs that its transaction used.
func ExampleWriter_AppendBatch() {
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	const workers = 8
	var sequence struct { // the database's global order
		sync.Mutex
		next uint64
	}
	var all sync.WaitGroup
	for i := range workers {
		all.Go(func() {
			name := fmt.Sprintf("wal-%02d", i)
			if _, err := client.Create(ctx, name, btrlog.LogOptions{}); err != nil &&
				!errors.Is(err, btrlog.ErrExists) {
				log.Fatal(err)
			}
			w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{}) // all logs share one client
			if err != nil {
				log.Fatal(err)
			}
			for range 1000 {
				sequence.Lock()
				sequence.next++
				header := binary.BigEndian.AppendUint64(nil, sequence.next)
				sequence.Unlock()
				// The log gets either all records of the transaction or none.
				_, last, err := w.AppendBatch(ctx, [][]byte{append(header, "update"...), append(header, "commit"...)})
				if err != nil {
					log.Fatal(err)
				}
				if err := w.Sync(ctx, last); err != nil {
					log.Fatal(err)
				}
			}
			if err := w.Close(ctx); err != nil {
				log.Fatal(err)
			}
		})
	}
	all.Wait()
}

// To roll back, a transaction reads its own records in reverse order, whether or not they are
// committed. Recent records come from the writer's memory. Older ones come from a log node or the
// object store.
func ExampleWriter_Read() {
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	w, err := client.OpenWriter(ctx, "wal", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}

	// Each record starts with the LSN of the transaction's previous record, or zero if there is
	// none.
	write := func(previous btrlog.LSN, change string) btrlog.LSN {
		lsn, err := w.Append(ctx, append(binary.BigEndian.AppendUint64(nil, uint64(previous)), change...))
		if err != nil {
			log.Fatal(err)
		}
		return lsn
	}
	last := write(write(0, "a = 1"), "b = 2")

	var buf []byte
	for lsn := last; lsn != 0; {
		buf, err = w.Read(ctx, lsn, buf[:0]) // reuses the buffer
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("undo %s\n", buf[8:])
		lsn = btrlog.LSN(binary.BigEndian.Uint64(buf))
	}
}

// Log shipping copies one log into another, for example in a different region. Both logs use the
// same LSNs. After a crash, copying therefore resumes at the end of the target without duplicates.
func ExampleReader_Follow_shipping() {
	ctx := context.Background()
	connect := func(store string) *btrlog.Client {
		c, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: store})
		if err != nil {
			log.Fatal(err)
		}
		return c
	}
	here, there := connect("file:///mnt/here/btrlog"), connect("file:///mnt/there/btrlog")
	defer here.Close()
	defer there.Close()

	r, err := here.OpenReader(ctx, "wal")
	if err != nil {
		log.Fatal(err)
	}
	w, err := there.OpenWriter(ctx, "wal-copy", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for rec, err := range r.Follow(ctx, w.Info().Next) {
		if err != nil {
			log.Fatal(err) // after ErrTrimmed, the replica must restart from a snapshot
		}
		lsn, err := w.Append(ctx, rec.Data) // copies the record
		if err != nil {
			log.Fatal(err)
		}
		if lsn != rec.LSN {
			log.Fatalf("record %d became %d: someone else writes to the copy", rec.LSN, lsn)
		}
	}
}

// Run this program on two hosts. One of them writes. The other takes over when the first has been
// silent for a second.
func ExampleReader_WriterSilence() {
	const limit = time.Second
	ctx := context.Background()
	client, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	r, err := client.OpenReader(ctx, "orders")
	if err != nil {
		log.Fatal(err)
	}

	var w *btrlog.Writer
	for poll := time.Tick(50 * time.Millisecond); w == nil; <-poll {
		silence, err := r.WriterSilence(ctx)
		if err == nil && silence >= limit {
			// If another standby is faster, this fails with ErrWriterActive, which is retryable.
			w, err = client.OpenWriter(ctx, "orders", btrlog.WriterOptions{IfSilentFor: limit})
		}
		if e := new(btrlog.Error); errors.As(err, &e) && !e.Retryable {
			log.Fatal(err)
		}
	}

	orders := make(chan []byte) // filled by the application
	for beat := time.Tick(100 * time.Millisecond); ; {
		select {
		case order := <-orders:
			if _, err := w.Append(ctx, order); err != nil {
				log.Fatal(err)
			}
		case <-beat:
			w.Heartbeat() // in the working loop, so that the heartbeats stop if the loop hangs
		case <-w.Done():
			log.Fatal(w.Err())
		}
	}
}

// Create the key file with 'btrlog key new /etc/btrlog/team.keys'. Only the configuration differs
// from a program without encryption.
func ExampleLoadKeyRing() {
	ctx := context.Background()
	keys, err := btrlog.LoadKeyRing("/etc/btrlog/team.keys")
	if err != nil {
		log.Fatal(err)
	}
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{"127.0.0.1:4460"}, Keys: keys})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Create(ctx, "payments", btrlog.LogOptions{}); err != nil { // encrypted
		log.Fatal(err)
	}
	w, err := client.OpenWriter(ctx, "payments", btrlog.WriterOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := w.Append(ctx, []byte("no node can read this")); err != nil {
		log.Fatal(err)
	}
	if err := w.Close(ctx); err != nil {
		log.Fatal(err)
	}
}

// This example serves the client's metrics in the Prometheus text format, without a metrics
// library.
func ExampleClient_Metrics() {
	client, err := btrlog.Connect(context.Background(), btrlog.Config{StoreURL: "file:///var/lib/btrlog/store"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	http.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, client.Metrics()) // fails only if the scraper has disconnected
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:9090", nil))
}
