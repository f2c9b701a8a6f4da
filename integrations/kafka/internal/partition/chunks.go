package partition

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const (
	chunkBytes = 2 << 20
	// mergeFrom is how many small chunks in a row are merged.
	mergeFrom = 32
	// Folder has the chunks of all partitions.
	Folder = "kafka"
)

// chunksOf repeats no read, because a fetch has other partitions to answer.
func chunksOf(client *btrlog.Client, log *btrlog.Reader) own.Objects {
	chunks := own.ObjectsOf(client, log, Folder)
	chunks.Patience = own.Once
	return chunks
}

// generation begins the names of a snapshot that was begun when the log was committed up to an LSN.
func generation(lsn btrlog.LSN) string { return fmt.Sprintf("%016x", uint64(lsn)) }

// snapshot gathers the chunks of the next state. The names of new ones are never used again.
type snapshot struct {
	partition *Partition
	name      string
	now       int64
	chunks    []span
	data      []byte // of the last chunk, until it is written
	written   int64  // bytes
}

func (p *Partition) newSnapshot(now int64) *snapshot {
	name := generation(p.writer.Committed()) + "-" + rand.Text()[:12]
	return &snapshot{partition: p, name: name, now: now}
}

// add appends a batch to the last chunk, and stores that when it is full.
func (s *snapshot) add(ctx context.Context, b batch.Batch) error {
	if len(s.data) == 0 {
		s.chunks = append(s.chunks, span{MaxTime: -1, Begun: s.now, Object: fmt.Sprint(s.name, "-", len(s.chunks))})
	}
	s.chunks[len(s.chunks)-1].absorb(spanOf(b, s.now))
	s.data = append(s.data, b...)
	if len(s.data) < chunkBytes {
		return nil
	}
	return s.flush(ctx)
}

// keep adds a chunk that is stored already.
func (s *snapshot) keep(ctx context.Context, chunk span) error {
	err := s.flush(ctx)
	s.chunks = append(s.chunks, chunk)
	return err
}

// flush stores the last chunk, if that is still to do.
func (s *snapshot) flush(ctx context.Context) error {
	if len(s.data) == 0 {
		return nil
	}
	sum := crc32.ChecksumIEEE(s.data) // a batch's own checksum leaves out its offset
	body := binary.LittleEndian.AppendUint32(s.data, sum)
	s.written += int64(len(body))
	s.data = s.data[:0]
	chunks := s.partition.chunks
	chunks.Patience = time.Second // the next pass tries again, and the other partitions wait
	return chunks.Create(ctx, s.chunks[len(s.chunks)-1].Object, body)
}

// dueForMerging marks the chunks in long rows of small ones. It spares those at the start of a row
// that are larger than the rest together, so each merge at least doubles the chunk of a byte.
func dueForMerging(chunks []span) []bool {
	due := make([]bool, len(chunks))
	for first := 0; first < len(chunks); {
		end := first
		for end < len(chunks) && chunks[end].Bytes < chunkBytes/2 {
			end++
		}
		if end-first >= mergeFrom {
			for end-first > 2 && chunks[first].Bytes > size(chunks[first+1:end]) {
				first++
			}
			for i := first; i < end; i++ {
				due[i] = true
			}
		}
		first = end + 1
	}
	return due
}

func walkChunk(ctx context.Context, chunks own.Objects, name string, visit func(batch.Batch) error) error {
	data, _, err := chunks.Get(ctx, name, 2*batch.MaxBytes)
	if err != nil {
		return err
	}
	n := len(data) - crc32.Size
	if n < 0 || crc32.ChecksumIEEE(data[:n]) != binary.LittleEndian.Uint32(data[n:]) {
		return damagedError(chunks.Key(name))
	}
	for b, rest := batch.Split(data); b != nil && err == nil; b, rest = batch.Split(rest) {
		err = visit(b)
	}
	return err
}

// damagedError is the key of a chunk with a wrong checksum.
type damagedError string

func (key damagedError) Error() string { return fmt.Sprintf("the object %s is damaged", string(key)) }

func (damagedError) Unwrap() error { return objstore.ErrDamaged }

// deleteChunks is safe even if it runs long after a takeover. The live chunks are those of the
// state at a committed LSN. Any other chunk of a later state has at least that LSN in its name.
func (p *Partition) deleteChunks(ctx context.Context, live []span, at btrlog.LSN) error {
	keep := map[string]bool{}
	for _, chunk := range live {
		keep[chunk.Object] = true
	}
	_, err := p.chunks.Sweep(ctx, "", func(name string) bool { return name < generation(at) && !keep[name] })
	return err
}
