package partition

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/objstore"
)

const (
	chunkBytes    = 2 << 20
	storePatience = time.Minute
)

// Objects returns the store and the prefix of a log's chunks.
func Objects(client *btrlog.Client, log btrlog.LogID) (objstore.Store, string) {
	store, root := client.ObjectStore()
	return store, root + "kafka/" + log.String() + "/"
}

// generation begins the names of a snapshot that was begun when the log was committed up to an LSN.
func generation(lsn btrlog.LSN) string { return fmt.Sprintf("%016x", uint64(lsn)) }

// snapshot gathers batches in chunks, whose names are never used again.
type snapshot struct {
	partition *Partition
	name      string
	now       int64
	chunks    []span
	data      []byte // of the last chunk, until it is written
}

func (p *Partition) newSnapshot(now int64) *snapshot {
	name := generation(p.writer.Committed()) + "-" + rand.Text()[:12]
	return &snapshot{partition: p, name: name, now: now}
}

// add appends a batch to the last chunk, and stores that when it is full or has the last batch.
func (s *snapshot) add(ctx context.Context, b batch.Batch, last bool) error {
	if len(s.data) == 0 {
		s.chunks = append(s.chunks, span{MaxTime: -1, Begun: s.now, Object: fmt.Sprint(s.name, "-", len(s.chunks))})
	}
	chunk := &s.chunks[len(s.chunks)-1]
	chunk.absorb(spanOf(b, s.now))
	s.data = append(s.data, b...)
	if len(s.data) < chunkBytes && !last {
		return nil
	}
	sum := crc32.ChecksumIEEE(s.data) // a batch's own checksum leaves out its offset
	body, err := s.partition.reader.EncryptObject(chunk.Object, binary.LittleEndian.AppendUint32(s.data, sum))
	s.data = s.data[:0]
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	store, prefix := Objects(s.partition.client, s.partition.reader.ID())
	for attempt := 1; ; attempt++ {
		// An object that exists is complete, because only an earlier attempt knows the name.
		_, _, err = objstore.Create(ctx, store, prefix+chunk.Object, body, nil)
		if err == nil || attempt == 3 {
			return err
		}
	}
}

func (p *Partition) walkChunk(ctx context.Context, name string, visit func(batch.Batch) error) error {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	store, prefix := Objects(p.client, p.reader.ID())
	data, _, err := objstore.ReadAll(ctx, store, prefix+name, 2*batch.MaxBytes)
	if err != nil {
		return err
	}
	data, err = p.reader.DecryptObject(name, data)
	if err != nil {
		return err
	}
	n := len(data) - crc32.Size
	if n < 0 || crc32.ChecksumIEEE(data[:n]) != binary.LittleEndian.Uint32(data[n:]) {
		return fmt.Errorf("the object %s%s is damaged", prefix, name)
	}
	for b, rest := batch.Split(data); b != nil && err == nil; b, rest = batch.Split(rest) {
		err = visit(b)
	}
	return err
}

// deleteChunks is safe even if it runs long after a takeover. The live chunks are those of the
// state at a committed LSN, and every later snapshot has at least that LSN in its name.
func (p *Partition) deleteChunks(ctx context.Context, live []span, at btrlog.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	keep := map[string]bool{}
	for _, chunk := range live {
		keep[chunk.Object] = true
	}
	store, prefix := Objects(p.client, p.reader.ID())
	for object, err := range objstore.All(ctx, store, prefix) {
		if name := strings.TrimPrefix(object.Key, prefix); err == nil && name < generation(at) && !keep[name] {
			err = store.Delete(ctx, object.Key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
