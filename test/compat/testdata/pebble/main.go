// This program writes or reads a Pebble database with its WAL in the log "wal"; see handOver. It
// never closes the database, so the last round's writes are only in the log.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
)

func main() {
	ctx := context.Background()
	nodes := strings.Split(os.Getenv("BTRLOG_NODES"), ",")
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: nodes, Timeout: time.Minute})
	must(err)
	fs, err := pebblewal.Open(ctx, client, "wal", "db", pebblewal.Options{})
	must(err)
	db, err := pebble.Open("db", &pebble.Options{FS: fs, MemTableSize: 32 << 20})
	must(err)
	if os.Args[1] == "read" {
		it, err := db.NewIter(nil)
		must(err)
		for it.First(); it.Valid(); it.Next() {
			fmt.Printf("%s %x\n", it.Key(), it.Value())
		}
		must(it.Close())
		return
	}
	must(fs.Trim(ctx, fs.Needed()))
	for i := range 600 {
		key, value := fmt.Appendf(nil, "%s/%04d", os.Args[2], i), bytes.Repeat([]byte{byte(i), 0}, i*i%900)
		must(db.Set(key, value, &pebble.WriteOptions{Sync: i%50 == 0}))
		fmt.Printf("%s %x\n", key, value)
	}
	must(db.Set([]byte("deleted"), make([]byte, 100<<10), pebble.NoSync))
	must(db.Delete([]byte("deleted"), pebble.Sync))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
