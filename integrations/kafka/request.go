package kafka

import (
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// errRefused ends a connection. Kafka has no reply for a request that cannot be read.
var errRefused = errors.New("a request was refused")

// maxItems limits the topics, partitions and other elements of one request.
const maxItems = 50_000

// request is a decoded frame. The body's byte slices, such as batches, point into that frame.
type request struct {
	correlation int32 // the reply repeats it
	clientID    string
	body        kmsg.Request
	tooNew      bool // an ApiVersions request, which is answered in version 0
}

// parse decodes a frame, and refuses an API or a version that is not in the table apis.
func parse(frame []byte, decoding *sync.Mutex) (request, error) {
	header := kbin.Reader{Src: frame}
	key := kmsg.Key(header.Int16())
	version := header.Int16()
	r := request{correlation: header.Int32(), body: key.Request()}
	if key == kmsg.ApiVersions && version > apis[key].max {
		r.tooNew = true
		return r, nil
	}
	if a, known := apis[key]; !known || version < a.min || version > a.max {
		return r, fmt.Errorf("%w: version %d of %s (key %d) is not supported", errRefused, version, key.Name(), key)
	}
	if id := header.NullableString(); id != nil {
		r.clientID = *id
	}
	r.body.SetVersion(version)
	w := walker{Reader: header, flexible: r.body.IsFlexible()}
	w.tags() // those of the header

	// The codec allocates before its items can be counted. So only one large request at a time
	// enters it, except for produces, which are counted first.
	if key != kmsg.Produce && len(frame) > smallRequest {
		decoding.Lock()
		defer decoding.Unlock()
	}
	if !w.Ok() || !decode(r.body, w, len(frame)) {
		return r, fmt.Errorf("%w: its %s is malformed, or has more than %d items", errRefused, key.Name(), maxItems)
	}
	return r, nil
}

// decode reads a body from where w is, and reports whether it is well-formed and within maxItems.
func decode(body kmsg.Request, w walker, frameBytes int) bool {
	if body.Key() == kmsg.Produce.Int16() {
		return w.produce(body.GetVersion()) && body.ReadFrom(w.Src) == nil
	}
	if body.ReadFrom(w.Src) != nil {
		return false
	}
	// An item has at least one byte, so a short frame needs no count.
	return frameBytes <= maxItems || count(reflect.ValueOf(body).Elem()) <= maxItems
}

// once drops repeated items, with which a small request could ask for a huge reply.
type once[K comparable] map[K]bool

// first notes an item, and reports whether it is new.
func (o once[K]) first(item K) bool {
	seen := o[item]
	o[item] = true
	return !seen
}

// count returns how many elements the arrays of a decoded value have. It stops beyond maxItems.
func count(v reflect.Value) (items int) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			items += count(v.Field(i))
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for i := 0; i < v.Len() && items <= maxItems; i++ {
			items += 1 + count(v.Index(i))
		}
	}
	return items
}

// walker passes over a request without allocating, and counts its items.
type walker struct {
	kbin.Reader
	flexible bool
	items    int64
}

// length reads that of a string, which has two bytes, or that of bytes or an array. Null gives 0.
func (w *walker) length(bytes int) int64 {
	switch {
	case w.flexible:
		return max(0, int64(w.Uvarint())-1)
	case bytes == 2:
		return max(0, int64(w.Int16()))
	}
	return max(0, int64(w.Int32()))
}

// each passes over the n items of an array.
func (w *walker) each(n int64, item func()) {
	w.items += n
	if w.items > maxItems {
		w.Span(len(w.Src) + 1) // marks the reader as bad
	}
	for ; n > 0 && w.Ok(); n-- {
		item()
	}
}

// tags passes over the tagged fields that end each structure in a flexible version.
func (w *walker) tags() {
	if !w.flexible {
		return
	}
	w.each(int64(w.Uvarint()), func() {
		w.Uvarint()              // the tag
		w.Span(int(w.Uvarint())) // its value
	})
}

// produce checks the body of a produce. It works on a copy, so the caller's walker stays where it
// is.
func (w walker) produce(version int16) bool {
	if version >= 3 {
		w.Span(int(w.length(2))) // the transactional id
	}
	w.Span(2 + 4) // acks and the timeout
	w.each(w.length(4), func() {
		w.Span(int(w.length(2))) // a topic's name
		w.each(w.length(4), func() {
			w.Int32()                // a partition's index
			w.Span(int(w.length(4))) // its batch
			w.tags()
		})
		w.tags()
	})
	w.tags()
	return w.Ok()
}
