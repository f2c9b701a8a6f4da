// Package encrypt encrypts records with keys that only the log's owner has, and manages the file
// that holds those keys. docs/format/ENCRYPTION.md describes the formats of the records and of the
// key file.
//
// Two rules keep AES-GCM safe:
//
//  1. A nonce is random, never an LSN or a counter. An LSN could repeat, because a takeover may
//     give it to a different record. A counter could repeat if a virtual machine is resumed twice.
//  2. A subkey encrypts at most subkeyRecords records. Random 96-bit nonces allow only 2³² records
//     per key, and a busy log writes that many in 72 minutes.
package encrypt

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The layout of an encrypted record: version u8, key id, salt, nonce, ciphertext, tag.
const (
	version    = 1
	saltAt     = 1 + 4
	nonceBytes = 12
	tagBytes   = 16

	// HeaderBytes is the size of the part that selects the subkey.
	HeaderBytes = saltAt + 8
	// Overhead is the number of bytes that encryption adds to a record.
	Overhead = HeaderBytes + nonceBytes + tagBytes
)

// At a million records per second, these limits make the chance of any repeated nonce about 2⁻³²
// per year.
const (
	subkeyRecords = 1 << 20
	subkeyBytes   = 1 << 32
)

// ErrTampered means that a record differs from what a holder of the key wrote at that place in the
// log.
var ErrTampered = errors.New("not authentic")

// Scope names what a subkey is for. Data that was encrypted in one scope cannot be decrypted in any
// other.
type Scope string

// Records returns the scope of a log's records.
func Records(log protocol.LogID) Scope { return Scope(fmt.Sprintf("btrlog record %016x", uint64(log))) }

// Object returns the scope of a named object that belongs to a log.
func Object(log protocol.LogID, name string) Scope {
	return Scope(fmt.Sprintf("btrlog object %016x %s", uint64(log), name))
}

type header [HeaderBytes]byte

// associated is the data that the tag covers in addition to the record: header, LSN and position.
type associated [HeaderBytes + 8 + 8]byte

func (a *associated) set(h *header, x protocol.LSN, pos protocol.Position) []byte {
	b := binary.LittleEndian.AppendUint64(append(a[:0], h[:]...), uint64(x))
	return binary.LittleEndian.AppendUint64(b, uint64(pos))
}

// subkey encrypts the records that begin with one header. It is immutable.
type subkey struct {
	header header
	parent *Key
	aead   cipher.AEAD
}

func derive(k *Key, scope Scope, h header) *subkey {
	block := must(aes.NewCipher(must(hkdf.Key(sha256.New, k.secret[:], h[saltAt:], string(scope), 32))))
	return &subkey{header: h, parent: k, aead: must(cipher.NewGCMWithRandomNonce(block))}
}

// must panics on an error. It is for calls that can fail only if a constant size is wrong.
func must[T any](v T, err error) T {
	if err != nil {
		panic("encrypt: " + err.Error())
	}
	return v
}

// Encrypter encrypts with the current key of a ring. It is not safe for concurrent use.
type Encrypter struct {
	ring           *Ring
	scope          Scope
	subkey         *subkey
	records, bytes int64 // encrypted with subkey
	scratch        associated
}

// Encrypter returns an Encrypter that follows the ring's rotations.
func (r *Ring) Encrypter(scope Scope) *Encrypter { return &Encrypter{ring: r, scope: scope} }

// Room implements protocol.Cipher.
func (*Encrypter) Room() (before, after int) { return HeaderBytes, Overhead - HeaderBytes }

// Encrypt implements protocol.Cipher. It allocates only when it changes the subkey.
func (e *Encrypter) Encrypt(x protocol.LSN, pos protocol.Position, buf []byte) {
	key := e.ring.keys.Load().current
	if e.subkey == nil || e.subkey.parent != key || e.records >= subkeyRecords || e.bytes >= subkeyBytes {
		h := header{version}
		binary.BigEndian.PutUint32(h[1:], uint32(key.ID))
		rand.Read(h[saltAt:]) // never fails: the program ends instead
		e.subkey, e.records, e.bytes = derive(key, e.scope, h), 0, 0
	}
	e.records++
	e.bytes += int64(len(buf))
	copy(buf, e.subkey.header[:])
	plain := buf[HeaderBytes : len(buf)-nonceBytes-tagBytes]
	e.subkey.aead.Seal(plain[:0], nil, plain, e.scratch.set(&e.subkey.header, x, pos))
}

// Append appends the encrypted form of data to dst.
func (e *Encrypter) Append(dst []byte, x protocol.LSN, pos protocol.Position, data []byte) []byte {
	at := len(dst)
	dst = slices.Grow(dst, len(data)+Overhead)[:at+len(data)+Overhead]
	copy(dst[at+HeaderBytes:], data)
	e.Encrypt(x, pos, dst[at:])
	return dst
}

// Decrypter decrypts with any key of a ring. It is safe for concurrent use, but it caches only one
// subkey. Each concurrent scan should therefore have its own Decrypter.
type Decrypter struct {
	ring  *Ring
	scope Scope
	last  atomic.Pointer[subkey]
}

// Decrypter returns a Decrypter that follows the ring's rotations.
func (r *Ring) Decrypter(scope Scope) *Decrypter { return &Decrypter{ring: r, scope: scope} }

// scratch avoids an allocation per record. Local buffers would be allocated, because the arguments
// of an interface method escape to the heap.
var scratch = sync.Pool{New: func() any { return new(associated) }}

// Append decrypts the stored record and appends the plain text to dst. The record and dst must not
// overlap. On failure, the error is either ErrTampered or one that names the missing key.
func (d *Decrypter) Append(dst []byte, x protocol.LSN, pos protocol.Position, stored []byte) ([]byte, error) {
	switch {
	case len(stored) < Overhead:
		return dst, fmt.Errorf("%w: %d bytes are too few for an encrypted record", ErrTampered, len(stored))
	case stored[0] != version:
		return dst, fmt.Errorf("%w: the record has encryption version %d, this program reads version %d",
			ErrTampered, stored[0], version)
	}
	key, err := d.ring.find(KeyID(binary.BigEndian.Uint32(stored[1:])))
	if err != nil {
		return dst, err
	}
	sub := d.last.Load()
	if sub == nil || sub.parent != key || sub.header != header(stored) {
		sub = derive(key, d.scope, header(stored))
		d.last.Store(sub)
	}
	a := scratch.Get().(*associated)
	out, err := sub.aead.Open(dst, nil, stored[HeaderBytes:], a.set(&sub.header, x, pos))
	scratch.Put(a)
	if err != nil {
		return dst, fmt.Errorf("%w: the data was changed, or was written at another place", ErrTampered)
	}
	return out, nil
}

// buffers hold records for the length of a call.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// AppendOrKeep is like Append, but a failure leaves the spare capacity of dst as it was. AES-GCM
// writes there before it has checked the tag.
func (d *Decrypter) AppendOrKeep(dst []byte, x protocol.LSN, pos protocol.Position, stored []byte) ([]byte, error) {
	if cap(dst)-len(dst) < len(stored)-Overhead {
		return d.Append(dst, x, pos, stored) // it needs a new array anyway
	}
	buf := buffers.Get().(*[]byte)
	defer buffers.Put(buf)
	plain, err := d.Append((*buf)[:0], x, pos, stored)
	if err != nil {
		return dst, err
	}
	*buf = plain
	return append(dst, plain...), nil
}

// Copy is a copy of a stored record, so that its source can be unlocked before the decryption.
type Copy struct{ buf *[]byte }

// NewCopy copies a stored record. It rarely allocates.
func NewCopy(stored []byte) Copy {
	buf := buffers.Get().(*[]byte)
	*buf = append((*buf)[:0], stored...)
	return Copy{buf}
}

// AppendCopy is like AppendOrKeep. It uses the copy up.
func (d *Decrypter) AppendCopy(dst []byte, x protocol.LSN, pos protocol.Position, c Copy) ([]byte, error) {
	defer buffers.Put(c.buf)
	plain, err := d.InPlace(x, pos, *c.buf)
	if err != nil {
		return dst, err
	}
	return append(dst, plain...), nil
}

// InPlace is like Append, but decrypts within the slice that holds the stored record. That slice is
// overwritten even if decryption fails. The result is a part of that slice.
func (d *Decrypter) InPlace(x protocol.LSN, pos protocol.Position, stored []byte) ([]byte, error) {
	return d.Append(stored[min(HeaderBytes, len(stored)):][:0], x, pos, stored)
}
