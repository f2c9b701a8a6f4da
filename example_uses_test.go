package btrlog_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"sync"

	"github.com/btrlog/btrlog"
)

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
