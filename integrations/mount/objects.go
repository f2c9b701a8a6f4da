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
	"github.com/btrlog/btrlog/retry"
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

// objects is the part of the object store that holds the checkpoints of one log.
type objects struct {
	store objstore.Store
	root  string
	log   uint64
	// keys encrypts the manifests, if the log is encrypted.
	keys      *btrlog.Reader
	encrypted bool
	// waiting, if set, learns of each failure after which a request is repeated. It gets nil when
	// the repeats end.
	waiting func(error)
}

func objectsOf(client *btrlog.Client, info btrlog.LogInfo, keys *btrlog.Reader) objects {
	store, root := client.ObjectStore()
	return objects{store: store, root: root, log: uint64(info.ID), keys: keys, encrypted: info.KeyRing != ""}
}

// of returns the objects of another log, whose manifests it cannot read.
func (o objects) of(log uint64) objects {
	o.log = log
	o.keys = nil
	return o
}

func (o objects) key(name string) string { return fmt.Sprintf("%smount/%016x/%s", o.root, o.log, name) }

// retry repeats an idempotent request until it succeeds, fails for good, or ctx ends.
func (o objects) retry(ctx context.Context, request func(context.Context) error) error {
	reported := false
	defer func() {
		if reported {
			o.waiting(nil)
		}
	}()
	pauses := retry.Backoff{First: 10 * time.Millisecond, Longest: time.Second}
	for {
		brief, cancel := context.WithTimeout(ctx, requestTimeout)
		err := request(brief)
		cancel()
		switch {
		case errors.Is(err, objstore.ErrPrecondition):
			// Somebody else has changed the index, which is no trouble of the store.
		case objstore.Retryable(err), errors.Is(err, objstore.ErrUnknown), errors.Is(err, objstore.ErrDenied):
			if o.waiting != nil && ctx.Err() == nil {
				o.waiting(err)
				reported = true
			}
		default:
			return err
		}
		if stopped := retry.Sleep(ctx, pauses.Next()); stopped != nil {
			return fmt.Errorf("the object store is %w (%w): %w", btrlog.ErrUnavailable, stopped, err)
		}
	}
}

// put needs no condition, because a name is used once, and a repeat sends the same bytes.
func (o objects) put(ctx context.Context, name string, body []byte) error {
	return o.retry(ctx, func(ctx context.Context) error {
		_, err := o.store.Put(ctx, o.key(name), body, nil, objstore.Always())
		return err
	})
}

// writeManifest returns the manifest's name and its stored size, when all its parts are in the
// store.
func (o objects) writeManifest(ctx context.Context, m *manifest, nonce uint64) (manifestName, int64, error) {
	var c codec
	var size int64
	m.fields(&c)
	name := manifestName{Cut: m.cut(), Nonce: nonce, Sum: uint64(crc32.Checksum(c.buf, castagnoli))}
	for part := range slices.Chunk(c.buf, partBytes) {
		body, err := o.keys.EncryptObject(name.part(name.Parts), compressor().EncodeAll(part, nil))
		if err == nil {
			err = o.put(ctx, name.part(name.Parts), body)
		}
		if err != nil {
			return name, 0, err
		}
		name.Parts++
		size += int64(len(body))
	}
	return name, size, c.err
}

// readManifest reads and checks all parts. Every error wraps errManifest.
func (o objects) readManifest(ctx context.Context, name manifestName) (m *manifest, err error) {
	var whole []byte
	for i := uint64(0); i < name.Parts && err == nil; i++ {
		var body []byte
		err = o.retry(ctx, func(ctx context.Context) (err error) {
			body, _, err = objstore.ReadAll(ctx, o.store, o.key(name.part(i)), 2*partBytes)
			return err
		})
		if err == nil {
			body, err = o.keys.DecryptObject(name.part(i), body)
		}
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
		return nil, fmt.Errorf("%w %s: %w", errManifest, o.key(name.part(0)), err)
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
	key := o.of(k.Owner).key(k.name())
	framer := k.framer()
	named := func(err error) error {
		return fmt.Errorf("reading the chunk %s at offset %d: %w", key, run[next].offset, err)
	}
	err := o.retry(ctx, func(ctx context.Context) error {
		position := run[next].offset
		body, _, err := o.store.Get(ctx, key,
			objstore.Range{Offset: int64(position), Length: int64(last.offset + last.length - position)})
		if err != nil {
			return err
		}
		defer func() { _ = body.Close() }() // Each frame has its own checksum.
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
	for len(frames) > 0 && err == nil {
		n := runLength(frames)
		o.readRun(ctx, frames[:n], func(i int, content *[extentSize]byte, failure error) {
			if failure == nil {
				_, failure = out.WriteAt(content[:], offsets[i])
			}
			if err == nil {
				err = failure
			}
		})
		frames = frames[n:]
		offsets = offsets[n:]
	}
	return err
}
