//go:build wasip1

// This filter drops the records that begin with '#', and hides the digits of all others.
//
//	GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -o filter.wasm main.go
package main

import (
	"bytes"
	"slices"
	"unsafe"
)

var record []byte

func address(b []byte) uint32 { return uint32(uintptr(unsafe.Pointer(unsafe.SliceData(b)))) }

//go:wasmexport buffer
func buffer(size uint32) uint32 {
	record = slices.Grow(record[:0], int(size))[:size]
	return address(record)
}

//go:wasmexport filter
func filter(lsn, position uint64, size uint32) int64 {
	if bytes.HasPrefix(record, []byte("#")) {
		return -1
	}
	for i, c := range record {
		if '0' <= c && c <= '9' {
			record[i] = '*'
		}
	}
	return int64(address(record))<<32 | int64(size)
}

// The linter does not know that the host calls these.
var _, _ = buffer, filter

func main() {}
