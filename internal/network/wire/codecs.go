package wire

import (
	"fmt"

	"github.com/btrlog/btrlog/internal/protocol"
)

// codec writes and reads the messages of one kind.
type codec struct {
	kind  protocol.Kind
	write func(*Writer, protocol.Message) error
	read  func(*Reader) (protocol.Message, error)
}

// codecs is indexed by kind.
var codecs = byKind([...]codec{
	plain(encodeOpen, (*decoder).open),
	plain(encodeOpenReply, (*decoder).openReply),
	direct((*Writer).Append, (*Reader).ownAppend),
	direct((*Writer).Ack, (*Reader).Ack),
	plain(encodeFetch, (*decoder).fetch),
	plain(encodeFetchReply, (*decoder).fetchReply),
	plain(encodeActivate, (*decoder).activate),
	plain(encodeWatermark, (*decoder).watermark),
	plain(encodeRead, (*decoder).read),
	plain(encodeReadReply, (*decoder).readReply),
	plain(encodeDrop, (*decoder).drop),
})

// byKind indexes the codecs by kind. A missing codec is a compile error, and a duplicate causes a
// panic at startup.
func byKind(all [protocol.KindEnd - 1]codec) (table [protocol.KindEnd]codec) {
	for _, c := range all {
		if table[c.kind].write != nil {
			panic(fmt.Sprintf("wire: two messages are of kind %v", c.kind))
		}
		table[c.kind] = c
	}
	return table
}

// pointer constrains a type to be *M and to implement protocol.Message.
type pointer[M any] interface {
	*M
	protocol.Message
}

// direct returns a codec built from dedicated Writer and Reader methods.
func direct[M any, P pointer[M]](write func(*Writer, P) error, read func(*Reader, P) error) codec {
	return codec{
		kind:  P(nil).MessageKind(),
		write: func(w *Writer, m protocol.Message) error { return write(w, m.(P)) },
		read: func(r *Reader) (protocol.Message, error) {
			m := P(new(M))
			if err := read(r, m); err != nil {
				return nil, err
			}
			return m, nil
		},
	}
}

// plain returns a codec built from two functions. encode appends the message's header and body, and
// decode sets all its fields.
func plain[M any, P pointer[M]](encode func([]byte, P) ([]byte, error), decode func(*decoder, P)) codec {
	return direct(
		func(w *Writer, m P) error {
			b, err := encode(w.buf, m)
			if err != nil {
				return err
			}
			return w.add(b, m)
		},
		func(r *Reader, m P) error {
			r.decoder = r.decode()
			decode(&r.decoder, m)
			err := r.decoder.end()
			r.decoder = decoder{} // it refers to the packet
			return err
		})
}
