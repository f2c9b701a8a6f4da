package mount

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// chunkBytes and chunkFrames limit the content of a chunk.
	chunkBytes  = 4 << 20
	chunkFrames = 512
	// maxFrame is an extent with its method, authentication tag and checksum.
	maxFrame = extentSize + 1 + 16 + crc32.Size
	keyBytes = 32

	// The first byte of a frame's content says how the rest is compressed.
	methodPlain = 0
	methodZstd  = 1
)

var (
	errDamaged = errors.New("its content is damaged")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	// The options are constant and valid, so neither constructor fails.
	compressor = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20))
		return e
	})
	decompressor = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true))
		return d
	})
)

// chunk is an immutable object that consists of frames. Each frame is the content of one extent.
type chunk struct {
	Owner              uint64 // the ID of the log that wrote it
	Cut, Nonce, Number uint64 // the checkpoint that wrote it, and its number there
	Size               uint64
	// Key encrypts the frames, if the log is encrypted. The log's own key cannot, because it is
	// bound to one log, and forks share chunks.
	Key string
}

// frameRef locates a frame. Chunk is an index into a table of chunks plus one, or 0 for all zeros.
type frameRef struct{ Chunk, Offset, Length uint32 }

// frameAt locates a frame without a table.
type frameAt struct {
	chunk          chunk
	offset, length uint32
}

// in looks the chunk up in a table. The result stays valid when a checkpoint replaces that table.
func (r frameRef) in(table []chunk) frameAt {
	if r.Chunk == 0 {
		return frameAt{}
	}
	return frameAt{chunk: table[r.Chunk-1], offset: r.Offset, length: r.Length}
}

func (k *chunk) fields(c *codec) {
	c.uints(&k.Owner, &k.Cut, &k.Nonce, &k.Number, &k.Size)
	c.string(&k.Key)
	if k.Key != "" && len(k.Key) != keyBytes {
		c.fail(errMalformed)
	}
}

// name begins with the cut, from which a collection can tell whether the object may be dead.
func (k chunk) name() string { return fmt.Sprintf("%016x-%016x-c%d", k.Cut, k.Nonce, k.Number) }

// framer encodes and decodes the frames of one chunk. It serves one goroutine.
type framer struct {
	aead cipher.AEAD // nil without encryption
	// place is the checkpoint's nonce, the chunk's number and the frame's offset. The checksum
	// covers it, so that a frame is valid nowhere else.
	place [20]byte
}

func (k chunk) framer() *framer {
	f := new(framer)
	binary.LittleEndian.PutUint64(f.place[:], k.Nonce)
	binary.LittleEndian.PutUint64(f.place[8:], k.Number)
	if k.Key != "" {
		block, _ := aes.NewCipher([]byte(k.Key)) // Only another length of the key could fail.
		f.aead, _ = cipher.NewGCM(block)
	}
	return f
}

func (f *framer) sum(frame []byte) uint32 {
	return crc32.Update(crc32.Checksum(f.place[:], castagnoli), castagnoli, frame)
}

// append adds a frame to the chunk's body.
func (f *framer) append(body, content []byte) []byte {
	start := len(body)
	binary.LittleEndian.PutUint32(f.place[16:], uint32(start))
	body = append(body, methodZstd)
	body = compressor().EncodeAll(content, body)
	if len(body)-start > len(content) { // Compression has gained nothing.
		body = append(body[:start], methodPlain)
		body = append(body, content...)
	}
	if f.aead != nil {
		// Each checkpoint has its own key, so the chunk's number and the offset are a unique nonce.
		body = f.aead.Seal(body[:start], f.place[8:], body[start:], nil)
	}
	return binary.LittleEndian.AppendUint32(body, f.sum(body[start:]))
}

// decode returns the content of the frame at an offset. It may overwrite frame. The result is a
// part of frame, or scratch.
func (f *framer) decode(frame []byte, offset uint32, scratch *[extentSize]byte) (_ *[extentSize]byte, err error) {
	binary.LittleEndian.PutUint32(f.place[16:], offset)
	end := len(frame) - crc32.Size
	if end < 0 || f.sum(frame[:end]) != binary.LittleEndian.Uint32(frame[end:]) {
		return nil, errDamaged
	}
	frame = frame[:end]
	if f.aead != nil {
		frame, err = f.aead.Open(frame[:0], f.place[8:], frame, nil)
	}
	if err != nil || len(frame) == 0 || frame[0] > methodZstd {
		return nil, errDamaged
	}
	content := frame[1:]
	if frame[0] == methodZstd {
		content, err = decompressor().DecodeAll(content, scratch[:0])
	}
	switch {
	case err != nil || len(content) > extentSize:
		return nil, errDamaged
	case len(content) == extentSize:
		return (*[extentSize]byte)(content), nil
	}
	n := copy(scratch[:], content)
	clear(scratch[n:]) // A frame omits the zeros at the end of its extent.
	return scratch, nil
}
