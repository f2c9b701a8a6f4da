package btrlog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// EncryptionOverhead (41) is the number of bytes that encryption adds to each record. They count
// towards [MaxRecordBytes].
const EncryptionOverhead = encrypt.Overhead

// These are the kinds of error that concern encryption.
var (
	// ErrKey means that Config.Keys does not match the log. Possible causes are that Keys is nil
	// for an encrypted log, is set for an unencrypted log, is the wrong key ring, or lacks the key
	// for a record. An unusable key file also causes ErrKey. In every case, nothing was changed,
	// and no writer was fenced.
	ErrKey = errors.New("wrong or missing key")
	// ErrTampered means that an encrypted record differs from what a holder of the key wrote at
	// that LSN, and that no node had an intact copy. Error.From is the LSN. Alert an operator.
	ErrTampered = encrypt.ErrTampered
)

// KeyRing holds the keys for client-side encryption; see [Config.Keys] and docs/SECURITY.md. Its
// current key encrypts new records, and all its keys decrypt. It is safe for concurrent use, and
// several Clients may share it.
type KeyRing struct{ ring *encrypt.Ring }

// LoadKeyRing reads a key file that 'btrlog key new' has created. A Client rereads the file every
// second, so open writers and readers pick up rotated keys. If the file becomes unusable, the
// Client logs a warning and keeps the keys that it has.
//
// LoadKeyRing returns [ErrKey] if the file is unreadable, invalid, or accessible to all users.
func LoadKeyRing(path string) (*KeyRing, error) {
	ring, err := encrypt.Load(path)
	if err != nil {
		return nil, &Error{Kind: ErrKey, Op: "load keys", Err: err}
	}
	return &KeyRing{ring}, nil
}

// ParseKeyRing is like [LoadKeyRing], but takes the content of a key file, for example from a
// secret manager. It keeps no reference to the text argument. Pass later versions of the file to
// [KeyRing.Update].
func ParseKeyRing(text []byte) (*KeyRing, error) {
	keys, err := encrypt.ParseKeys(text)
	if err != nil {
		return nil, &Error{Kind: ErrKey, Op: "parse keys", Err: err}
	}
	return &KeyRing{encrypt.NewRing(keys)}, nil
}

// Update replaces the keys of a ring that was created by [ParseKeyRing]. Open writers use the new
// current key starting with their next append. If the text argument is invalid or belongs to
// another ring, Update changes nothing and returns [ErrKey].
func (k *KeyRing) Update(text []byte) error {
	keys, err := encrypt.ParseKeys(text)
	if err == nil {
		err = k.ring.Update(keys)
	}
	if err != nil {
		return &Error{Kind: ErrKey, Op: "update keys", Err: err}
	}
	return nil
}

// ID returns the ring's ID, as in [LogInfo.KeyRing]. It is not secret, and it does not change when
// keys are rotated.
func (k *KeyRing) ID() string { return k.id().String() }

// id returns zero for a nil ring, which is also how an unencrypted log is recorded.
func (k *KeyRing) id() protocol.KeyRingID {
	if k == nil {
		return 0
	}
	return k.ring.Keys().Ring
}

// keyReloadInterval is how often a Client rereads its key file.
const keyReloadInterval = time.Second

// watchKeys rereads the key file until the client closes, so that appends never have to read the
// file.
func (c *Client) watchKeys() {
	if c.config.Keys == nil || !c.config.Keys.ring.HasFile() {
		return
	}
	c.transport.Go(func() {
		for sleep(c.ctx, keyReloadInterval) == nil {
			if err := c.config.Keys.ring.Reload(); err != nil {
				c.log.Repeat(slog.LevelWarn, "keys", "btrlog: cannot reload the key file; keeping the old keys",
					"error", err)
			}
		}
	})
}

// checkKeys returns ErrKey unless the client's keys fit the log. A client with keys refuses an
// unencrypted log. Otherwise whoever can change the metadata could turn the encryption off.
func (c *Client) checkKeys(rec *meta.LogRecord) error {
	var why error
	switch need, have := rec.Options.KeyRing, c.config.Keys.id(); {
	case need == have:
		return nil
	case have == 0:
		why = fmt.Errorf("the log is encrypted with key ring %v, and this client has no keys", need)
	case need == 0:
		why = errors.New("the log is not encrypted, and a client with keys uses only encrypted logs")
	default:
		why = fmt.Errorf("the log is encrypted with key ring %v, and this client has key ring %v", need, have)
	}
	return &Error{Kind: ErrKey, Log: rec.Name, Err: why}
}

// decrypter returns nil if the client has no keys.
func (c *Client) decrypter(id protocol.LogID) *encrypt.Decrypter {
	if c.config.Keys == nil {
		return nil
	}
	return c.config.Keys.ring.Decrypter(encrypt.Records(id))
}

// decryptError converts the error of a Decrypter.
func decryptError(op, log string, lsn LSN, err error) error {
	e := &Error{Kind: ErrKey, Op: op, Log: log, From: lsn, To: lsn, Err: err}
	if errors.Is(err, ErrTampered) {
		e.Kind = ErrTampered
	}
	return e
}

// decryptCached decrypts record lsn, which the writer has copied to buf[at:]. The plain text takes
// its place.
func (w *Writer) decryptCached(lsn LSN, pos protocol.Position, buf []byte, at int) ([]byte, error) {
	if w.decrypter == nil {
		return buf, nil
	}
	plain, err := w.decrypter.InPlace(protocol.LSN(lsn), pos, buf[at:])
	if err != nil {
		return buf[:at], decryptError("read", w.name, lsn, err)
	}
	return append(buf[:at], plain...), nil
}

// decryptAgain handles a record whose decryption failed with the given cause. It asks each node in
// turn for its copy, so that one node cannot make a record unreadable. It appends the plain text to
// dst.
func (r *Reader) decryptAgain(
	ctx context.Context, d *encrypt.Decrypter, lsn LSN, dst []byte, cause error,
) ([]byte, Position, error) {
	ctx, done := r.client.callContext(ctx)
	defer done()
	x, n := protocol.LSN(lsn), len(r.view().Ensemble)
	first := r.preferred(max(n, 1))
	for i := 0; i < n && !r.archiveOnly; i++ {
		r.setPreferred(first + i) // the node that has a good copy stays preferred
		rec, err := r.readCommitted(ctx, "read", x, x, nil)
		if err != nil {
			break
		}
		if out, err := d.Append(dst, x, protocol.Position(rec.Position), rec.Data); err == nil {
			r.client.log.Repeat(slog.LevelWarn, r.name, "btrlog: a copy of a record is not authentic; using another",
				"log", r.name, "lsn", uint64(lsn), "error", cause)
			return out, rec.Position, nil
		}
	}
	return dst, 0, decryptError("read", r.name, lsn, cause)
}

// decrypted wraps an iteration over stored records. It adds nothing for an unencrypted log.
func (r *Reader) decrypted(ctx context.Context, stored iter.Seq2[Record, error]) iter.Seq2[Record, error] {
	if r.keyErr == nil && r.decrypter == nil {
		return stored
	}
	return func(yield func(Record, error) bool) {
		if r.keyErr != nil {
			yield(Record{}, wrap("read", r.name, r.keyErr))
			return
		}
		d := r.client.decrypter(r.id)
		var buf []byte
		for rec, err := range stored {
			if err == nil {
				buf, err = d.Append(buf[:0], protocol.LSN(rec.LSN), protocol.Position(rec.Position), rec.Data)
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

// EncryptObject encrypts data that an integration stores beside the log, such as a backup; see
// [Client.ObjectStore]. The result is [EncryptionOverhead] bytes longer, and is bound to this log
// and the given name. If the log is not encrypted, the data argument is returned unchanged.
// EncryptObject can fail with [ErrKey].
func (r *Reader) EncryptObject(name string, data []byte) ([]byte, error) {
	switch {
	case r.keyErr != nil:
		return nil, wrap("encrypt "+name, r.name, r.keyErr)
	case r.decrypter == nil:
		return data, nil
	}
	return r.client.config.Keys.ring.Encrypter(encrypt.Object(r.id, name)).Append(nil, 0, 0, data), nil
}

// DecryptObject reverses [Reader.EncryptObject]. It decrypts in place: it overwrites the argument
// named "stored" and returns a subslice of that argument. It can fail with [ErrKey] or
// [ErrTampered].
func (r *Reader) DecryptObject(name string, stored []byte) ([]byte, error) {
	switch {
	case r.keyErr != nil:
		return nil, wrap("decrypt "+name, r.name, r.keyErr)
	case r.decrypter == nil:
		return stored, nil
	}
	plain, err := r.client.config.Keys.ring.Decrypter(encrypt.Object(r.id, name)).InPlace(0, 0, stored)
	if err != nil {
		return nil, decryptError("decrypt "+name, r.name, 0, err)
	}
	return plain, nil
}
