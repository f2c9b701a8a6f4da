package btrlog

import (
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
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
	ErrKey = failure.ErrKey
	// ErrTampered means that an encrypted record differs from what a holder of the key wrote at
	// that LSN, and that no node had an intact copy. Error.From is the LSN. Alert an operator.
	ErrTampered = failure.ErrTampered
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

// EncryptObject encrypts data that an integration stores beside the log, such as a backup; see
// [Client.ObjectStore]. The result is [EncryptionOverhead] bytes longer, and is bound to this log
// and the given name. If the log is not encrypted, the data argument is returned unchanged.
// EncryptObject can fail with [ErrKey].
func (r *Reader) EncryptObject(name string, data []byte) ([]byte, error) {
	stored, err := r.inner.EncryptObject(name, data)
	return stored, public(err)
}

// DecryptObject reverses [Reader.EncryptObject]. It decrypts in place: it overwrites the argument
// named "stored" and returns a subslice of that argument. It can fail with [ErrKey] or
// [ErrTampered].
func (r *Reader) DecryptObject(name string, stored []byte) ([]byte, error) {
	data, err := r.inner.DecryptObject(name, stored)
	return data, public(err)
}
