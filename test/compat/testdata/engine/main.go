// This program writes or reads the lst store in a directory: VERB DIR. Every verb prints the whole
// content. The verb write prints it from a model, and the others print it from the store.
package main

import (
	"fmt"
	"log"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/lst"
)

func main() {
	verb, dir := os.Args[1], os.Args[2]
	if verb == "read-only" {
		r, err := lst.OpenReadOnly(dir, lst.Options{})
		must(err)
		dump(r.View())
		return
	}
	options := lst.Options{SegmentBytes: 1 << 20, SnapshotRecords: 500}
	if strings.HasPrefix(dir, "direct") {
		options.Mode = lst.Direct
	}
	store, _, err := lst.Open(dir, options)
	must(err)
	switch verb {
	case "write":
		write(store)
		if strings.HasSuffix(dir, "unclosed") {
			return
		}
	case "churn":
		churn(store)
		dump(store.View())
	default:
		dump(store.View())
	}
	must(store.Close())
}

func commit(store *lst.Store, fill func(*lst.Batch)) {
	var b lst.Batch
	fill(&b)
	_, err := store.Commit(&b, lst.Acknowledged)
	must(err)
}

// write uses every operation, with values that are empty, small, large, random or all zeros.
func write(store *lst.Store) {
	source := rand.NewChaCha8([32]byte{})
	entries := map[string][]byte{} // by the name under which dump prints them
	record := func(stream byte, seq uint64) string { return fmt.Sprintf("record %d %09d", stream, seq) }
	drop := func(from, to string) {
		maps.DeleteFunc(entries, func(name string, _ []byte) bool { return from <= name && name < to })
	}
	for i := range uint64(3000) {
		value := make([]byte, []int{0, 1, 37, 500, 4096, 9001, 64}[i%7])
		if i%11 != 0 {
			_, _ = source.Read(value) // never fails
		}
		stream, key := byte(i%5), []byte{0, 0xff, byte(i % 97)}
		seq := i / 5 * uint64(1+stream*stream) // all streams but the first have holes
		commit(store, func(b *lst.Batch) {
			b.Append(lst.StreamID{stream}, seq, value)
			entries[record(stream, seq)] = value
			if name := fmt.Sprintf("value %x", key); i%13 == 0 {
				b.Delete(key)
				delete(entries, name)
			} else if i%3 == 0 {
				b.Put(key, value)
				entries[name] = value
			}
		})
		switch {
		case i == 1504:
			commit(store, func(b *lst.Batch) { b.DeleteStream(lst.StreamID{4}) })
			drop(record(4, 0), record(5, 0))
		case i%1000 == 901:
			commit(store, func(b *lst.Batch) { b.Trim(lst.StreamID{stream}, seq/2) })
			drop(record(stream, 0), record(stream, seq/2))
		case i%41 == 0:
			entries[record(stream, seq)] = []byte("replaced")
			commit(store, func(b *lst.Batch) { b.Replace(lst.StreamID{stream}, seq, []byte("replaced")) })
		}
	}
	must(store.Sync())
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		fmt.Printf("%s %x\n", name, entries[name])
	}
}

// churn fills new segments, takes a snapshot and reclaims space. It leaves the content as it was.
func churn(store *lst.Store) {
	scratch := lst.StreamID{200}
	for seq := range uint64(30) {
		commit(store, func(b *lst.Batch) { b.Append(scratch, seq, make([]byte, 100<<10)) })
	}
	commit(store, func(b *lst.Batch) { b.DeleteStream(scratch) })
	must(store.Snapshot())
	_, err := store.Reclaim()
	must(err)
}

func dump(view lst.View) {
	view.Streams(nil, func(id lst.StreamID) bool {
		records := view.Range(id, 0, math.MaxInt64)
		for records.Next() {
			fmt.Printf("record %d %09d %x\n", id[0], records.Seq(), records.Value())
		}
		must(records.Err())
		return true
	})
	view.KVs(nil, func(key, value []byte) bool {
		fmt.Printf("value %x %x\n", key, value)
		return true
	})
	must(view.Err())
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
