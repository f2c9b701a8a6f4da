package mount

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const (
	// requestTimeout limits one request to the object store.
	requestTimeout = 30 * time.Second
	// storePatience is how long a command that is not serving yet waits for the object store.
	storePatience = time.Minute
	// partBytes limits one object of a manifest, before compression.
	partBytes = 8 << 20
	// maxGap is the most that a request reads between two frames, to save another request.
	maxGap = 256 << 10
)

var errManifest = errors.New("cannot read the manifest")

// folder has the objects of all mounts.
const folder = "mount"

// objects is the part of the object store that holds the checkpoints of one log.
type objects struct {
	// Objects encrypts if the log does. Chunks and the index are stored through its Plain.
	own.Objects
	log       uint64
	reader    *btrlog.Reader // of the log
	encrypted bool
}

func objectsOf(client *btrlog.Client, info btrlog.LogInfo, reader *btrlog.Reader) objects {
	o := objects{log: uint64(info.ID), reader: reader, encrypted: info.KeyRing != ""}
	o.Objects = own.PlainObjects(client, info.ID, folder)
	if reader != nil {
		o.Objects = own.ObjectsOf(client, reader, folder)
	}
	o.Patience = own.Forever
	o.Timeout = requestTimeout
	o.OutlastRefusals = true
	return o
}

// of returns the objects of another log, whose manifests it cannot read.
func (o objects) of(log uint64) objects {
	return objects{Objects: o.Of(btrlog.LogID(log)), log: log, encrypted: o.encrypted}
}

// writeManifest returns the manifest's name and its stored size, when all its parts are in the
// store.
func (o objects) writeManifest(ctx context.Context, m *manifest, nonce uint64) (manifestName, int64, error) {
	var c codec
	var size int64
	m.fields(&c)
	name := manifestName{Cut: m.cut(), Nonce: nonce, Sum: uint64(crc32.Checksum(c.buf, castagnoli))}
	for part := range slices.Chunk(c.buf, partBytes) {
		// This needs no condition, because a name is used once, and a repeat sends the same bytes.
		body := compressor().EncodeAll(part, nil)
		if err := o.Put(ctx, name.part(name.Parts), body); err != nil {
			return name, 0, err
		}
		name.Parts++
		size += int64(len(body))
		if o.encrypted {
			size += btrlog.EncryptionOverhead
		}
	}
	return name, size, c.err
}

// readManifest reads and checks all parts. Every error wraps errManifest.
func (o objects) readManifest(ctx context.Context, name manifestName) (m *manifest, err error) {
	var whole []byte
	for i := uint64(0); i < name.Parts && err == nil; i++ {
		var body []byte
		body, _, err = o.Get(ctx, name.part(i), 2*partBytes)
		if err == nil {
			whole, err = decompressor().DecodeAll(body, slices.Grow(whole, partBytes))
		}
	}
	if err == nil && uint64(crc32.Checksum(whole, castagnoli)) != name.Sum {
		err = errDamaged
	}
	if err == nil {
		m, err = decodeManifest(whole)
	}
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", errManifest, o.Key(name.part(0)), err)
	}
	return m, nil
}

// runLength returns how many of the first frames one request can read.
func runLength(frames []frameAt) (n int) {
	for n = 1; n < len(frames); n++ {
		next := frames[n]
		end := frames[n-1].offset + frames[n-1].length
		if next.chunk != frames[0].chunk || next.offset < end || next.offset > end+maxGap {
			break
		}
	}
	return n
}

// frameBuffers is the memory that one readRun needs, however long its run is.
type frameBuffers struct {
	stored  [maxFrame]byte
	content [extentSize]byte
}

var frameBufferPool = sync.Pool{New: func() any { return new(frameBuffers) }}

// readRun reads a run of frames, and calls deliver once for each, as it arrives. The content is
// valid during the call.
func (o objects) readRun(ctx context.Context, run []frameAt, deliver func(int, *[extentSize]byte, error)) {
	b := frameBufferPool.Get().(*frameBuffers)
	defer frameBufferPool.Put(b)
	k := run[0].chunk
	last := run[len(run)-1]
	next := 0 // the first frame that is not delivered; a repeated request begins there
	owner := o.of(k.Owner)
	framer := k.framer()
	named := func(err error) error {
		return fmt.Errorf("reading the chunk %s at offset %d: %w", owner.Key(k.name()), run[next].offset, err)
	}
	rest := func() objstore.Range {
		from := run[next].offset
		return objstore.Range{Offset: int64(from), Length: int64(last.offset + last.length - from)}
	}
	err := owner.Stream(ctx, k.name(), rest, func(body io.Reader) error {
		position := run[next].offset
		for ; next < len(run); next++ {
			at := run[next]
			if _, err := io.CopyN(io.Discard, body, int64(at.offset-position)); err != nil {
				return err
			}
			if _, err := io.ReadFull(body, b.stored[:at.length]); err != nil {
				return err
			}
			content, err := framer.decode(b.stored[:at.length], at.offset, &b.content)
			position = at.offset + at.length
			if err != nil {
				err = named(err)
			}
			deliver(next, content, err)
		}
		return nil
	})
	for ; next < len(run); next++ { // Frames are left only after a failure.
		deliver(next, nil, named(err))
	}
}

// copyFile writes a file's content in a checkpoint to out.
func (o objects) copyFile(ctx context.Context, out io.WriterAt, name manifestName, ino uint64) error {
	m, err := o.readManifest(ctx, name)
	if err != nil {
		return err
	}
	var frames []frameAt
	var offsets []int64
	for i, r := range m.frames[ino] {
		if r.Chunk != 0 {
			frames = append(frames, r.in(m.chunks))
			offsets = append(offsets, int64(i)*extentSize)
		}
	}
	return o.readFrames(ctx, frames, func(i int, content *[extentSize]byte) error {
		_, err := out.WriteAt(content[:], offsets[i])
		return err
	})
}

// readFrames passes the content of frames to deliver, in order. It stops after the first failure.
func (o objects) readFrames(ctx context.Context, frames []frameAt, deliver func(int, *[extentSize]byte) error) error {
	var err error
	for done := 0; done < len(frames) && err == nil; {
		n := runLength(frames[done:])
		o.readRun(ctx, frames[done:done+n], func(i int, content *[extentSize]byte, failure error) {
			if err == nil {
				err = failure
			}
			if err == nil {
				err = deliver(done+i, content)
			}
		})
		done += n
	}
	return err
}
