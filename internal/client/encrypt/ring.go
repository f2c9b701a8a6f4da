package encrypt

import (
	"bytes"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/protocol"
)

// KeyID is a fingerprint of a key. The fingerprint is not secret.
type KeyID uint32

// String returns the ID as 8 hexadecimal digits.
func (id KeyID) String() string { return fmt.Sprintf("%08x", uint32(id)) }

// State says whether a key is used for encryption. A key can be used for decryption in every state.
type State string

// A key goes through these states in order.
const (
	Next    State = "next"    // readers should get it before any writer uses it
	Current State = "current" // encrypts new records
	Old     State = "old"
)

// Key is one key of a ring.
type Key struct {
	ID      KeyID
	State   State
	Created time.Time
	secret  *[32]byte // a pointer, so that printing a Key does not reveal it
}

func newKey(secret *[32]byte, state State, created time.Time) *Key {
	id := binary.BigEndian.Uint32(must(hkdf.Key(sha256.New, secret[:], nil, "btrlog key id", 4)))
	return &Key{ID: KeyID(id), State: state, Created: created.UTC().Truncate(time.Second), secret: secret}
}

// Keys is the content of a key file. It is immutable.
type Keys struct {
	Ring    protocol.KeyRingID
	All     []*Key // oldest first
	current *Key
	byID    map[KeyID]*Key
}

// NewKeys returns a new ring with one random key.
func NewKeys(now time.Time) *Keys {
	k := &Keys{}
	for k.Ring == 0 {
		var id [4]byte
		rand.Read(id[:]) // never fails: the program ends instead
		k.Ring = protocol.KeyRingID(binary.BigEndian.Uint32(id[:]))
	}
	return k.Prepared(now).Rotated()
}

func (k *Keys) add(key *Key) {
	if k.byID == nil {
		k.byID = map[KeyID]*Key{}
	}
	k.All, k.byID[key.ID] = append(k.All, key), key
	if key.State == Current {
		k.current = key
	}
}

// In returns the first key in the given state, or nil.
func (k *Keys) In(state State) *Key {
	if i := slices.IndexFunc(k.All, func(key *Key) bool { return key.State == state }); i >= 0 {
		return k.All[i]
	}
	return nil
}

// Prepared returns a version of the ring that has a key in the state Next. It adds a random key
// unless the ring already has a next key.
func (k *Keys) Prepared(now time.Time) *Keys {
	out := &Keys{Ring: k.Ring}
	for _, key := range k.All {
		out.add(key)
	}
	for out.In(Next) == nil {
		secret := new([32]byte)
		rand.Read(secret[:]) // never fails: the program ends instead
		if key := newKey(secret, Next, now); out.byID[key.ID] == nil {
			out.add(key)
		}
	}
	return out
}

// Rotated returns the ring with its next key made current. The ring must have a next key.
func (k *Keys) Rotated() *Keys {
	out := &Keys{Ring: k.Ring}
	for _, key := range k.All {
		moved := *key
		if moved.State = Old; key.State == Next {
			moved.State = Current
		}
		out.add(&moved)
	}
	return out
}

const (
	fileMagic   = "btrlog-keys"
	fileVersion = "1"
)

// Text returns the contents of the key file, including the secrets.
func (k *Keys) Text() []byte {
	b := fmt.Appendf(nil, "# Keep this file secret, and keep a copy. Without it, nobody can read the logs.\n%s %s %v\n",
		fileMagic, fileVersion, k.Ring)
	for _, key := range k.All {
		b = fmt.Appendf(b, "%v %-7s %s %x\n", key.ID, key.State, key.Created.Format(time.RFC3339), key.secret[:])
	}
	return b
}

var errNoKeyFile = errors.New("this is not a key file; 'btrlog key new' creates one")

// ParseKeys parses a key file. Its errors never quote the text, which may be secret.
func ParseKeys(text []byte) (*Keys, error) {
	text, err := input.Text(text)
	if err != nil {
		return nil, err
	}
	k, n := &Keys{}, 0
	for line := range bytes.Lines(text) {
		n++
		value := input.Value(string(line))
		err := input.NoZeros(value)
		switch fields := strings.Fields(value); {
		case err != nil, len(fields) == 0:
		case k.Ring == 0:
			err = k.parseHead(fields)
		default:
			err = k.parseKey(fields)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
	}
	switch {
	case k.Ring == 0:
		return nil, errNoKeyFile
	case k.current == nil:
		return nil, errors.New("no key is current")
	}
	return k, nil
}

func (k *Keys) parseHead(fields []string) error {
	switch {
	case len(fields) < 2 || fields[0] != fileMagic || len(fields[1]) > 3:
		return errNoKeyFile
	case fields[1] != fileVersion:
		return fmt.Errorf("the key file has version %q, this program reads version %s", fields[1], fileVersion)
	case len(fields) != 3 || k.Ring.UnmarshalText([]byte(fields[2])) != nil || k.Ring == 0:
		return errors.New("the ring's id must be 8 hexadecimal digits, not all zero")
	}
	return nil
}

func (k *Keys) parseKey(fields []string) error {
	if len(fields) != 4 {
		return errors.New("a key needs four fields: id, state, time and secret")
	}
	state := State(input.Word(fields[1]))
	created, timeErr := time.Parse(time.RFC3339, fields[2])
	secret, err := hex.DecodeString(fields[3])
	switch {
	case state != Next && state != Current && state != Old:
		return errors.New("the state must be next, current or old")
	case timeErr != nil || !strings.HasSuffix(fields[2], "Z"):
		return errors.New("the time must look like 2026-01-31T12:00:00Z")
	case err != nil || len(secret) != 32:
		return errors.New("the secret must be 64 hexadecimal digits")
	}
	switch key := newKey((*[32]byte)(secret), state, created); {
	case !strings.EqualFold(key.ID.String(), fields[0]):
		return errors.New("the id does not match the secret, so one of them is damaged")
	case k.byID[key.ID] != nil:
		return fmt.Errorf("key %v appears twice", key.ID)
	case state != Old && k.In(state) != nil:
		return fmt.Errorf("only one key may be %s", state)
	default:
		k.add(key)
		return nil
	}
}

// Ring holds the latest Keys of one ring. It is safe for concurrent use.
type Ring struct {
	path   string     // the file to reload; empty if there is none
	reload sync.Mutex // keeps a slow reload from undoing a later one; no append waits for it
	keys   atomic.Pointer[Keys]
}

// NewRing returns a ring that changes only through Update.
func NewRing(k *Keys) *Ring {
	r := &Ring{}
	r.keys.Store(k)
	return r
}

// Keys returns the latest keys.
func (r *Ring) Keys() *Keys { return r.keys.Load() }

// Update replaces the ring's keys with k, unless k belongs to another ring.
func (r *Ring) Update(k *Keys) error {
	if old := r.Keys(); k.Ring != old.Ring {
		return fmt.Errorf("the new keys belong to ring %v, not to ring %v", k.Ring, old.Ring)
	}
	r.keys.Store(k)
	return nil
}

// find returns a key. It rereads the file before it gives up, because a writer may already be using
// a new key that this ring has not loaded yet.
func (r *Ring) find(id KeyID) (*Key, error) {
	if key := r.Keys().byID[id]; key != nil {
		return key, nil
	}
	err := r.Reload()
	if key := r.Keys().byID[id]; key != nil {
		return key, nil
	}
	missing := fmt.Errorf("key %v is not in this copy of key ring %v; get a copy that has it", id, r.Keys().Ring)
	return nil, errors.Join(missing, err)
}
