package protocol

import (
	"encoding/binary"
	"slices"
	"sort"
)

const (
	// pageBytes is the size of a page of olderRecords. A record that exceeds a page is not kept.
	pageBytes = 128 << 10
	// rationMargin is the part of their ration into which the pages do not grow.
	rationMargin = 1 << 20
)

// olderRecords holds copies of the committed records for which the writer's ring has no slot any
// more. They serve reads, and are never resent.
//
// A longer ring would be simpler. But a slot takes almost as much memory as a small record, keeps
// the largest buffer that it has ever had, and must be scanned by the garbage collector.
type olderRecords struct {
	pages   []page // oldest first
	growsTo int    // number of pages
}

// page holds consecutive records from its front, and the offsets of their ends from its back.
type page struct {
	first LSN
	count int
	used  int // by the records
	buf   []byte
}

const offsetBytes = 4

func (p *page) offset(i int) []byte { return p.buf[pageBytes-(i+1)*offsetBytes:] }

func (p *page) takes(x LSN, size int) bool {
	return x == p.first+LSN(p.count) && p.used+size+(p.count+1)*offsetBytes <= pageBytes
}

// add copies a record whose LSN is above all others.
func (o *olderRecords) add(x LSN, data []byte) {
	if max(o.growsTo, len(o.pages)) == 0 || len(data)+offsetBytes > pageBytes {
		return
	}
	if len(o.pages) == 0 || !o.pages[len(o.pages)-1].takes(x, len(data)) {
		o.turnPage(x)
	}
	p := &o.pages[len(o.pages)-1]
	p.used += copy(p.buf[p.used:], data)
	binary.LittleEndian.PutUint32(p.offset(p.count), uint32(p.used))
	p.count++
}

// turnPage begins a page at the given LSN. At the limit, it reuses the oldest.
func (o *olderRecords) turnPage(first LSN) {
	var buf []byte
	if len(o.pages) < o.growsTo {
		buf = make([]byte, pageBytes)
	} else {
		buf = o.pages[0].buf
		o.pages = slices.Delete(o.pages, 0, 1)
	}
	o.pages = append(o.pages, page{first: first, buf: buf})
}

func (o *olderRecords) find(x LSN) ([]byte, bool) {
	after := sort.Search(len(o.pages), func(i int) bool { return o.pages[i].first > x })
	if after == 0 {
		return nil, false
	}
	p := &o.pages[after-1]
	if x-p.first >= LSN(p.count) {
		return nil, false
	}
	i := int(x - p.first)
	var from uint32
	if i > 0 {
		from = binary.LittleEndian.Uint32(p.offset(i - 1))
	}
	return p.buf[from:binary.LittleEndian.Uint32(p.offset(i))], true
}

// RationOlder limits the memory for committed records beyond the ring's number of slots. Until it
// is called, there is none. WriterConfig.RetainBytes takes the place of the ration, and with
// WriterConfig.Retain the ring is the whole cache.
//
// The limit wavers with the sizes of the records in the ring, and with the client's other logs. The
// pages stop growing some way below it, because they would otherwise be freed and allocated all the
// time.
func (w *Writer) RationOlder(bytes int) {
	if !w.keepsOlder {
		return
	}
	limit := w.retainLimit() - w.retainedBytes
	grown := limit - w.retainLimit()/16
	if w.cfg.RetainBytes == 0 {
		limit = min(limit, bytes)
		grown = min(grown, bytes-rationMargin)
	}
	o := &w.older
	o.growsTo = grown / pageBytes
	if excess := len(o.pages) - max(0, limit/pageBytes); excess > 0 {
		o.pages = slices.Delete(o.pages, 0, excess)
	}
}

// DropOlder frees that memory, and takes none until the next RationOlder.
func (w *Writer) DropOlder() { w.older = olderRecords{} }

// payload returns the stored form of a record that is in the writer's memory.
func (w *Writer) payload(x LSN) ([]byte, bool) {
	if w.low <= x && x < w.next {
		return w.slot(x).data, true
	}
	return w.older.find(x)
}
