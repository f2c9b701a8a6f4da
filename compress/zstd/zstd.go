// Package zstd adds support for archived records that are compressed with zstd (RFC 8878). Import
// it for its side effect:
//
//	import _ "github.com/btrlog/btrlog/compress/zstd"
//
// A client needs this package if any node of its cluster runs with --compress zstd. Without it,
// reading compressed records fails with an error that names the import. The package is a separate
// module, so programs that do not use compression avoid the dependency.
package zstd

import (
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/btrlog/btrlog/internal/archive"
)

func init() { archive.RegisterCodec(archive.Zstd, codec{}) }

// codec compresses each group into an independent frame. The output may change between encoder
// versions, but segment keys and group checksums do not depend on it.
type codec struct{}

// window limits the encoder's memory. A group has about 64 KiB unless it contains a larger record.
const window = 1 << 20

// encoder and decoder are created on first use, because they retain memory. Both are safe for
// concurrent use. Frames need no checksum, because the object's index has one for each group.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		e, err := zstd.NewWriter(nil, zstd.WithEncoderCRC(false), zstd.WithWindowSize(window),
			zstd.WithLowerEncoderMem(true), zstd.WithSingleSegment(true))
		if err != nil {
			panic(err) // only an invalid option can cause this
		}
		return e
	})
	// The decoder never exceeds the caller's buffer, whatever size a frame claims to have.
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, err := zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true),
			zstd.WithDecoderMaxMemory(archive.MaxContentBytes), zstd.WithDecoderConcurrency(0))
		if err != nil {
			panic(err) // only an invalid option can cause this
		}
		return d
	})
)

// Compress appends src, compressed, to dst.
func (codec) Compress(dst, src []byte) []byte { return encoder().EncodeAll(src, dst) }

// Decompress appends the decompressed form of src, which must have exactly n bytes, to dst.
func (codec) Decompress(dst, src []byte, n int) ([]byte, error) {
	at := len(dst)
	dst = slices.Grow(dst, n)
	out, err := decoder().DecodeAll(src, dst[at:at:at+n])
	if err != nil {
		return dst, fmt.Errorf("zstd: %w", err)
	}
	if len(out) != n {
		return dst, fmt.Errorf("zstd: %d bytes, not %d", len(out), n)
	}
	if n > 0 && &out[0] == &dst[at : at+1][0] {
		return dst[:at+n], nil // the normal case: decoded in place
	}
	return append(dst, out...), nil
}
