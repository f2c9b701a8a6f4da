package read

import (
	"context"
	"iter"
	"log/slog"

	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// decryptAgain handles a record whose decryption failed with the given cause. It asks each node in
// turn for its copy, so that one node cannot make a record unreadable. It appends the plain text to
// dst.
func (r *Reader) decryptAgain(
	ctx context.Context, d *encrypt.Decrypter, lsn protocol.LSN, dst []byte, cause error,
) ([]byte, protocol.Position, error) {
	ctx, done := r.client.CallContext(ctx)
	defer done()
	ctx = context.WithValue(ctx, insistKey{}, true)
	x, n := lsn, len(r.View().Ensemble)
	first := r.preferred(max(n, 1))
	for i := 0; i < n && !r.archiveOnly; i++ {
		r.SetPreferred(first + i) // the node that has a good copy stays preferred
		rec, err := r.readCommitted(ctx, "read", x, x)
		if err != nil {
			break
		}
		if out, err := d.AppendOrKeep(dst, x, rec.Position, rec.Data); err == nil {
			r.client.Log.Repeat(slog.LevelWarn, r.name, "btrlog: a copy of a record is not authentic; using another",
				"log", r.name, "lsn", uint64(lsn), "error", cause)
			return out, rec.Position, nil
		}
	}
	return dst, 0, failure.Decrypting("read", r.name, lsn, cause)
}

// decrypted wraps an iteration over stored records. It adds nothing for an unencrypted log.
func (r *Reader) decrypted(ctx context.Context, stored iter.Seq2[Record, error]) iter.Seq2[Record, error] {
	if r.keyErr == nil && r.decrypter == nil {
		return stored
	}
	return func(yield func(Record, error) bool) {
		if r.keyErr != nil {
			yield(Record{}, failure.Wrap("read", r.name, r.keyErr))
			return
		}
		d := r.client.Decrypter(r.id)
		var buf []byte
		for rec, err := range stored {
			if err == nil {
				buf, err = d.Append(buf[:0], rec.LSN, rec.Position, rec.Data)
				if err != nil {
					buf, rec.Position, err = r.decryptAgain(ctx, d, rec.LSN, buf, err)
				}
			}
			if err != nil {
				yield(Record{}, err)
				return
			}
			if rec.Data = buf; !yield(rec, nil) {
				return
			}
		}
	}
}

// EncryptObject implements btrlog.Reader.EncryptObject.
func (r *Reader) EncryptObject(name string, data []byte) ([]byte, error) {
	switch {
	case r.keyErr != nil:
		return nil, failure.Wrap("encrypt "+name, r.name, r.keyErr)
	case r.decrypter == nil:
		return data, nil
	}
	return r.client.Config.Keys.Encrypter(encrypt.Object(r.id, name)).Append(nil, 0, 0, data), nil
}

// DecryptObject implements btrlog.Reader.DecryptObject.
func (r *Reader) DecryptObject(name string, stored []byte) ([]byte, error) {
	switch {
	case r.keyErr != nil:
		return nil, failure.Wrap("decrypt "+name, r.name, r.keyErr)
	case r.decrypter == nil:
		return stored, nil
	}
	plain, err := r.client.Config.Keys.Decrypter(encrypt.Object(r.id, name)).InPlace(0, 0, stored)
	if err != nil {
		return nil, failure.Decrypting("decrypt "+name, r.name, 0, err)
	}
	return plain, nil
}
