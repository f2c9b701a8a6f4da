//go:build wasip1

// This filter does what each record names, with the help of Go's runtime.
package main

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"time"
	"unsafe"
)

var record, garbage []byte

func address(b []byte) uint32 { return uint32(uintptr(unsafe.Pointer(unsafe.SliceData(b)))) }

//go:wasmexport buffer
func buffer(size uint32) uint32 {
	record = slices.Grow(record[:0], int(size))[:size]
	return address(record)
}

//go:wasmexport filter
func filter(lsn, position uint64, size uint32) int64 {
	switch string(record) {
	case "random":
		record = []byte(rand.Text())
	case "garbage":
		garbage = make([]byte, 64<<10)
	case "sleep":
		time.Sleep(time.Hour)
	case "work":
		sha256.Sum256(make([]byte, 32<<10))
	case "panic":
		chatter()
		panic("the true cause")
	case "exit":
		chatter()
		fmt.Fprintln(os.Stderr, "the true cause")
		os.Exit(1)
	}
	return int64(address(record))<<32 | int64(len(record))
}

func chatter() {
	for i := range 5000 {
		fmt.Fprintln(os.Stderr, "a line of the filter's own, number", i)
	}
}

func main() {}
