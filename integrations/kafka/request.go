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

// maxSize is small for most requests, because the codec may take a hundred bytes of memory for
// each.
func maxSize(key kmsg.Key) int64 {
	if key == kmsg.Produce {
		return 100 << 20
	}
	return 2 << 20
}

// tlsHandshake is how a client that expects TLS begins, in place of the upper half of a size.
const tlsHandshake = 0x1603

// checkSize refuses a request by its first bytes, which need not be Kafka's at all. Anonymous means
// that the client has yet to log in.
func checkSize(size int64, key kmsg.Key, anonymous bool) error {
	const printable = ' ' << 24 // a size from here on may be the text of a protocol such as HTTP
	switch limit := maxSize(key); {
	case size <= limit && (!anonymous || size <= smallRequest):
		return nil
	case size>>16 == tlsHandshake:
		return fmt.Errorf("%w: the client expects TLS, but this gateway has no credentials", errRefused)
	case key.Request() == nil || size >= printable && key != kmsg.Produce:
		return fmt.Errorf("%w: it announces %d bytes; does the client speak another protocol?", errRefused, size)
	case anonymous:
		return fmt.Errorf("%w: a %s request of %d bytes came before the login; the client must use SASL",
			errRefused, key.Name(), size)
	default:
		return fmt.Errorf("%w: a %s request has %d bytes, and the limit is %d MiB; let the client send smaller ones",
			errRefused, key.Name(), size, limit>>20)
	}
}

type request struct {
	correlation int32
	clientID    string
	body        kmsg.Request
	tooNew      bool // an ApiVersions request, which is answered in version 0
}

// parse lets only one large request at a time into the codec, unless its counts are known to be
// sane.
func parse(frame []byte, decoding *sync.Mutex) (r request, _ error) {
	b := kbin.Reader{Src: frame}
	key, version := kmsg.Key(b.Int16()), b.Int16()
	if r.correlation = b.Int32(); key == kmsg.ApiVersions && version > apis[key].max {
		r.body, r.tooNew = key.Request(), true
		return r, nil
	}
	if a, known := apis[key]; !known || version < a.min || version > a.max {
		return r, fmt.Errorf("%w: version %d of %s (key %d) is not supported", errRefused, version, key.Name(), key)
	}
	if id := b.NullableString(); id != nil {
		r.clientID = *id
	}
	r.body = key.Request()
	r.body.SetVersion(version)
	w := walker{b, r.body.IsFlexible(), 0}
	if w.tags(); key != kmsg.Produce && len(frame) > smallRequest {
		decoding.Lock()
		defer decoding.Unlock()
	}
	if !w.Ok() || key == kmsg.Produce && !w.produce(version) || r.body.ReadFrom(w.Src) != nil ||
		key != kmsg.Produce && len(frame) > maxItems && count(reflect.ValueOf(r.body).Elem()) > maxItems {
		return r, fmt.Errorf("%w: its %s is malformed, or has more than %d items", errRefused, key.Name(), maxItems)
	}
	return r, nil
}

// once drops repeated items, with which a small request could ask for a huge reply.
type once[K comparable] map[K]bool

func (o once[K]) first(item K) bool {
	seen := o[item]
	o[item] = true
	return !seen
}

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

func (w *walker) each(n int64, item func()) {
	if w.items += n; w.items > maxItems {
		w.Span(len(w.Src) + 1) // marks the reader as bad
	}
	for ; n > 0 && w.Ok(); n-- {
		item()
	}
}

func (w *walker) tags() {
	if w.flexible {
		w.each(int64(w.Uvarint()), func() { w.Uvarint(); w.Span(int(w.Uvarint())) })
	}
}

// produce checks a body, and leaves the caller's walker where it is.
func (w walker) produce(version int16) bool {
	if version >= 3 {
		w.Span(int(w.length(2)))
	}
	w.Span(6)
	w.each(w.length(4), func() {
		w.Span(int(w.length(2)))
		w.each(w.length(4), func() { w.Int32(); w.Span(int(w.length(4))); w.tags() })
		w.tags()
	})
	w.tags()
	return w.Ok()
}
