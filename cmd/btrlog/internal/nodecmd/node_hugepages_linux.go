package nodecmd

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"syscall"
)

const (
	hugePage     = 2 << 20
	madvCollapse = 25 // MADV_COLLAPSE, since Linux 6.1
)

// useHugePages moves the program's code and its present heap to huge pages, as far as the kernel
// and the file system allow. A lone append runs most of its instructions once, after another
// process has had the CPU, so misses of the TLB are a visible part of its time.
//
// Rejected: MADV_HUGEPAGE for the whole heap, with which the kernel would refill the memory that
// the Go runtime has returned.
func useHugePages(heapObject any) {
	setting, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if err != nil || strings.Contains(string(setting), "[never]") { // MADV_COLLAPSE would override it
		return
	}
	maps, _ := os.ReadFile("/proc/self/maps") // without it, the pages stay small
	for _, object := range []any{useHugePages, heapObject} {
		for _, page := range hugePagesAround(string(maps), reflect.ValueOf(object).Pointer()) {
			_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, page, hugePage, madvCollapse) // a hint
		}
	}
}

// hugePagesAround lists the huge pages that fit into the mapping which contains an address.
func hugePagesAround(maps string, address uintptr) (pages []uintptr) {
	for line := range strings.Lines(maps) {
		var from, to uintptr
		if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err != nil || address < from || address >= to {
			continue
		}
		for page := (from + hugePage - 1) &^ (hugePage - 1); page+hugePage <= to; page += hugePage {
			pages = append(pages, page)
		}
	}
	return pages
}
