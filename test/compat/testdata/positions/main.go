// This program writes or reads the log "positions"; see handOver. Two records share each position.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
)

// The first round trims the records below the LSN first.
const first, perRound = 100, 1000

func position(lsn btrlog.LSN) btrlog.Position { return btrlog.Position(lsn/2*(lsn/2)<<20 + 5) }

func main() {
	ctx := context.Background()
	nodes := strings.Split(os.Getenv("BTRLOG_NODES"), ",")
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: nodes, Timeout: time.Minute})
	must(err)
	if os.Args[1] == "read" {
		read(ctx, client)
		return
	}
	round, err := strconv.Atoi(os.Args[2])
	must(err)
	w, err := client.OpenWriter(ctx, "positions", btrlog.WriterOptions{})
	must(err)
	from := btrlog.LSN(1 + round*perRound)
	if round > 0 && w.CommittedPosition() != position(from-1) {
		log.Fatalf("the writer starts at position %d, want %d", w.CommittedPosition(), position(from-1))
	}
	for lsn := from; lsn < from+perRound; lsn++ {
		data := bytes.Repeat([]byte{byte(lsn)}, int(lsn%300))
		_, err := w.AppendAt(ctx, position(lsn), data)
		must(err)
		if lsn >= first {
			fmt.Printf("%d %d %x\n", lsn, position(lsn), data)
		}
	}
	must(w.Sync(ctx, from+perRound-1))
	if round == 0 {
		must(w.Trim(ctx, first))
	}
	must(w.Close(ctx))
}

func read(ctx context.Context, client *btrlog.Client) {
	r, err := client.OpenReader(ctx, "positions")
	must(err)
	tail, err := r.Tail(ctx)
	must(err)
	for record, err := range r.Scan(ctx, first, tail) {
		must(err)
		fmt.Printf("%d %d %x\n", record.LSN, record.Position, record.Data)
	}
	for lsn := btrlog.LSN(first + 2); lsn <= tail; lsn += 62 {
		found, err := r.Seek(ctx, position(lsn))
		if err != nil || found != lsn {
			log.Fatalf("Seek finds LSN %d, want %d: %v", found, lsn, err)
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
