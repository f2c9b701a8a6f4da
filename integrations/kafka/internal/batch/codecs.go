package batch

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// MaxBytes limits a batch, both as it is sent and without its compression.
const MaxBytes = 64 << 20

// usualBytes is how far a decoder's buffer grows step by step.
const usualBytes = 4 << 20

var errBomb = fmt.Errorf("%w A batch has at most %d bytes without its compression", kerr.MessageTooLarge, MaxBytes)

type decoder struct {
	out  bytes.Buffer
	gzip gzip.Reader
	lz4  *lz4.Reader
	zstd *zstd.Decoder
}

var (
	// decoding bounds the memory of all decoders.
	decoding = make(chan struct{}, min(runtime.GOMAXPROCS(0), 16))
	decoders = sync.Pool{New: func() any {
		z, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1),
			zstd.WithDecoderMaxWindow(2*MaxBytes)) // valid options
		return &decoder{lz4: lz4.NewReader(nil), zstd: z}
	}}
)

// decompress returns bytes that are valid until done is called, which must be even after an error.
func decompress(codec byte, in []byte) (_ []byte, done func(), err error) {
	if codec == codecNone {
		return in, func() {}, nil
	}
	decoding <- struct{}{}
	d := decoders.Get().(*decoder)
	d.out.Reset()
	if err = d.decode(codec, in); err != nil && err != errBomb {
		err = fmt.Errorf("%w It cannot be decompressed: %v", kerr.InvalidRecord, err)
	}
	done = func() {
		decoders.Put(d)
		<-decoding
	}
	return d.out.Bytes(), done, err
}

// decode fills d.out, and stops as soon as that exceeds MaxBytes.
func (d *decoder) decode(codec byte, in []byte) (err error) {
	var r io.Reader
	switch codec {
	case codecGzip:
		r = &d.gzip
		err = d.gzip.Reset(bytes.NewReader(in))
	case codecLZ4:
		d.lz4.Reset(bytes.NewReader(in))
		r = d.lz4
	case codecZstd:
		r = d.zstd
		err = d.zstd.Reset(bytes.NewReader(in))
	case codecSnappy:
		return d.unframeSnappy(in)
	default:
		return errors.ErrUnsupported
	}
	if err == nil {
		_, err = d.out.ReadFrom(io.LimitReader(r, usualBytes))
	}
	if err == nil && d.out.Len() == usualBytes {
		d.out.Grow(MaxBytes) // doubling would take four times as much
		_, err = d.out.ReadFrom(io.LimitReader(r, MaxBytes+1-usualBytes))
	}
	if d.out.Len() > MaxBytes {
		return errBomb
	}
	return err
}

// unframeSnappy reads one block, or the framing of Java's clients: 16 bytes, then blocks with
// lengths.
func (d *decoder) unframeSnappy(in []byte) error {
	if len(in) < 16 || !bytes.HasPrefix(in, []byte("\x82SNAPPY\x00")) {
		return d.snappyBlock(in)
	}
	for in = in[16:]; len(in) > 0; in = in[4+order.Uint32(in):] {
		if len(in) < 4 || int64(order.Uint32(in)) > int64(len(in)-4) {
			return io.ErrUnexpectedEOF
		}
		if err := d.snappyBlock(in[4:][:order.Uint32(in)]); err != nil {
			return err
		}
	}
	return nil
}

func (d *decoder) snappyBlock(in []byte) error {
	n, err := snappy.DecodedLen(in)
	if err != nil {
		return err
	}
	if n > MaxBytes-d.out.Len() {
		return errBomb
	}
	d.out.Grow(n)
	out, err := snappy.DecodeStrict(d.out.AvailableBuffer()[:n], in)
	d.out.Write(out)
	return err
}

var zstdEncoder = sync.OnceValues(func() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
})

// compress appends to a header.
func compress(codec byte, header, records []byte) ([]byte, error) {
	out := bytes.NewBuffer(header)
	var w io.WriteCloser
	switch codec {
	case codecNone:
		return append(header, records...), nil
	case codecSnappy:
		return append(header, snappy.Encode(nil, records)...), nil
	case codecZstd:
		z, err := zstdEncoder()
		if err != nil {
			return header, err
		}
		return z.EncodeAll(records, header), nil
	case codecGzip:
		w = gzip.NewWriter(out)
	default:
		w = lz4.NewWriter(out)
	}
	_, err := w.Write(records)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
