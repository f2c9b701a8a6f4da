// This program leaves an lst store as a power failure during overlapped writes does: DIR SEED. Each
// write in flight reaches the file wholly, in part or not at all. It prints the records that must
// survive, in the form of the program "engine".
package main

import (
	"bytes"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// lossy performs each write at once, except for the part that the power failure takes.
type lossy struct {
	vfs.Queue
	keep func(blocks int) (from, to int)
}

func (q *lossy) Start(_ int, f vfs.File, p []byte, off int64) {
	from, to := q.keep(len(p) / f.BlockSize())
	_, err := f.WriteAt(p[from*f.BlockSize():to*f.BlockSize()], off+int64(from*f.BlockSize()))
	must(err)
}

func main() {
	seed, err := strconv.ParseUint(os.Args[2], 10, 64)
	must(err)
	r := rand.New(rand.NewPCG(seed, 0))
	store, _, err := lst.Open(os.Args[1], lst.Options{Mode: lst.Direct, SegmentBytes: 1 << 20, SnapshotRecords: 7,
		Inline: true})
	must(err)
	q := new(lossy)
	pipeline := store.Pipeline(q)
	for seq, plain, gap := 0, 1+r.IntN(40), r.IntN(vfs.QueueDepth-1); seq < plain+vfs.QueueDepth; seq++ {
		var b lst.Batch
		value := bytes.Repeat([]byte{byte(1 + seq)}, 9000+r.IntN(9000))
		b.Append(lst.StreamID{1}, uint64(seq), value)
		q.keep = func(blocks int) (from, to int) {
			if seq == plain+gap || seq > plain+gap && r.IntN(3) == 0 {
				return 1 + r.IntN(blocks), blocks
			}
			return 0, blocks
		}
		if seq < plain {
			_, err = store.Commit(&b, lst.Forced)
			must(err)
		} else if !pipeline.Start(&b) {
			return // no direct I/O here
		}
		if seq < plain+gap {
			fmt.Printf("record 1 %09d %x\n", seq, value)
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
