// Package seal encrypts and authenticates packets with AES-128-GCM. A sealed packet wraps one
// packet of package wire:
//
//	0      1       2            3       4         8         16
//	| mark | flags | generation | shard | session | counter | ciphertext ... | tag, 16 bytes |
//
// The first 16 bytes are authenticated but not encrypted. A session's secret comes from a TLS 1.3
// connection. The secret yields one chain of keys for each direction, shard and path:
//
//	secret ──► chain 0 ──► chain 1 ──► ...      each step erases the one before
//	             │           │
//	            key 0       key 1
//
// # Invariants
//
//   - No pair of key and counter is ever used twice (SL1). Each chain has one sender, and neither
//     keys nor counters are stored. A restart needs a new TLS connection.
//   - A packet can be opened only in its own session, direction, shard and path (SL2).
//   - A packet that fails to open does not advance the keys or the replay window (SL3).
//
// Times are monotonic durations, measured from an arbitrary starting point. Sealing and opening
// allocate only at the first packet and when the generation changes.
package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	headerBytes = 16
	tagBytes    = 16
	nonceBytes  = 12
	// Overhead is the number of bytes that sealing adds to a packet.
	Overhead = headerBytes + tagBytes
	// MaxShards is the number of shards that a header can tell apart.
	MaxShards = 256

	// mark identifies version 1 of this format. A plain packet starts with 'B'.
	mark = 0xE1

	flagStream   = 1 << 0
	flagFromNode = 1 << 1
)

// A sender moves to the next generation when generationLife has passed, or when it has sealed
// generationBytes. A packet counts as at least minPacketBytes, so a key seals at most 2^27 packets.
// Both bounds are below the limits of RFC 9001, appendix B.
const (
	generationLife  = 120 * time.Second
	generationBytes = 1 << 36
	minPacketBytes  = 512
	// previousLife is how long delayed packets of the previous generation are accepted.
	previousLife = 10 * time.Second
)

// Side is one end of a session.
type Side uint8

// The two ends of a session.
const (
	Client Side = 0
	Node   Side = flagFromNode
)

// Drop is the reason why a packet was dropped. It is used as a metric label.
type Drop uint8

// The reasons, in the order of the checks. The cheapest check comes first.
const (
	OK             Drop = iota
	Unsealed            // the packet is plain, or too short
	UnknownSession      // it never existed, has expired or was revoked
	WrongAddress        // the packet did not come from the session's host
	WrongChannel        // it belongs to another direction, shard or path
	WrongGeneration
	Replayed // or too old for the replay window
	Forged
	// DropEnd is one more than the highest valid Drop.
	DropEnd
)

var dropNames [DropEnd]string = [...]string{
	"ok", "unsealed", "unknown_session", "wrong_address", "wrong_channel", "wrong_generation", "replayed", "forged",
}

func (d Drop) String() string { return dropNames[d] }

// Peek returns the session and shard that a packet claims to belong to. It returns false if the
// packet does not look sealed.
func Peek(packet []byte) (session uint32, shard int, ok bool) {
	if len(packet) < Overhead || packet[0] != mark {
		return 0, 0, false
	}
	return binary.LittleEndian.Uint32(packet[4:]), int(packet[3]), true
}

// OnStream reports whether a packet claims to be sealed for a stream. Peek must have accepted it.
func OnStream(packet []byte) bool { return packet[1]&flagStream != 0 }

// Channels holds one side's keys for one shard of a session. Datagrams and streams have separate
// keys and counters, because a stream may lag behind by more than the replay window.
type Channels struct {
	senders   [2]sender
	receivers [2]receiver
}

// Export derives the keys of a session from a TLS connection (RFC 8446, section 7.5). Both sides
// must pass the same arguments, except for the Side. The same context must never be used twice on
// one connection.
func Export(s *tls.ConnectionState, context []byte, side Side, session uint32, shards int) ([]Channels, error) {
	if shards < 1 || shards > MaxShards {
		return nil, fmt.Errorf("seal: a session with %d shards; 1 to %d are allowed", shards, MaxShards)
	}
	secret, err := s.ExportKeyingMaterial("EXPORTER-btrlog-packets-v1", context, sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	defer clear(secret)
	if _, err := newKey(secret, 0); err != nil {
		return nil, fmt.Errorf("seal: packets cannot be sealed, for example in FIPS-only mode: %w", err)
	}
	return derive(secret, side, session, shards), nil
}

func derive(secret []byte, side Side, session uint32, shards int) []Channels {
	all := make([]Channels, shards)
	for shard := range all {
		for path := range byte(2) {
			all[shard].senders[path].init(secret, session, byte(shard), path|byte(side))
			all[shard].receivers[path].init(secret, session, byte(shard), path|byte(side^Node))
		}
	}
	return all
}

// chain produces the keys of one channel, one generation after the other.
type chain struct {
	header     [8]byte // of every packet, except for the generation
	secret     [sha256.Size]byte
	generation byte // of the next key
}

func (c *chain) init(secret []byte, session uint32, shard, flags byte) {
	c.header = [8]byte{0: mark, 1: flags, 3: shard}
	binary.LittleEndian.PutUint32(c.header[4:], session)
	c.step(secret, "chain"+string(c.header[:]))
}

func (c *chain) step(from []byte, label string) {
	next := expand(from, label, len(c.secret))
	copy(c.secret[:], next)
	clear(next)
}

func (c *chain) next() *key {
	k, err := newKey(c.secret[:], c.generation)
	if err != nil {
		panic(err) // Export has shown that the cipher is available
	}
	c.step(c.secret[:], "next")
	c.generation++
	return k
}

func expand(secret []byte, label string, n int) []byte {
	out, err := hkdf.Expand(sha256.New, secret, label, n)
	if err != nil {
		panic(err) // only for invalid lengths
	}
	return out
}

type key struct {
	aead       cipher.AEAD
	iv         [nonceBytes]byte
	generation byte

	// Only senders use these fields.
	since time.Duration
	spent atomic.Uint64
}

func newKey(secret []byte, generation byte) (*key, error) {
	material := expand(secret, "key", 16+nonceBytes)
	defer clear(material)
	block, err := aes.NewCipher(material[:16])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCM(block)
	return &key{aead: aead, iv: [nonceBytes]byte(material[16:]), generation: generation}, err
}

func (k *key) putNonce(nonce []byte, counter uint64) {
	copy(nonce, k.iv[:4])
	binary.LittleEndian.PutUint64(nonce[4:], binary.LittleEndian.Uint64(k.iv[4:])^counter)
}

type sender struct {
	current atomic.Pointer[key]
	counter atomic.Uint64 // continues across generations, so the receiver needs only one window

	mu sync.Mutex // guards the chain's secret
	chain
}

func pathOf(stream bool) int {
	if stream {
		return flagStream
	}
	return 0
}

// Seal appends the sealed form of the packet head‖body to dst. Goroutines may call it concurrently.
func (c *Channels) Seal(dst, head, body []byte, stream bool, now time.Duration) []byte {
	s, size := &c.senders[pathOf(stream)], len(head)+len(body)
	k := s.current.Load()
	if k == nil || now-k.since >= generationLife || k.spent.Load() >= generationBytes {
		k = s.rotate(k, now)
	}
	k.spent.Add(uint64(max(size, minPacketBytes)))
	counter := s.counter.Add(1)

	// The nonce is built in the spare space after the packet. A local array would escape to the
	// heap.
	dst = slices.Grow(dst, Overhead+size+nonceBytes)
	packet := dst[len(dst) : len(dst)+Overhead+size+nonceBytes]
	header, text, nonce := packet[:headerBytes], packet[headerBytes:][:size], packet[Overhead+size:]
	copy(header, s.header[:])
	header[2] = k.generation
	binary.LittleEndian.PutUint64(header[8:], counter)
	copy(text[copy(text, head):], body)
	k.putNonce(nonce, counter)
	k.aead.Seal(text[:0], nonce, text, header)
	return dst[:len(dst)+Overhead+size]
}

func (s *sender) rotate(old *key, now time.Duration) *key {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.Load() == old {
		k := s.next()
		k.since = now
		s.current.Store(k)
	}
	return s.current.Load()
}

type receiver struct {
	chain
	// The next generation's key is derived in advance, so that a forged packet cannot make the
	// receiver derive a key.
	previous, current, following *key
	switched                     time.Duration
	window                       *window
	nonce                        [nonceBytes]byte
}

// Open authenticates and decrypts a packet in place, and returns the plain packet. A failure may
// overwrite the packet. One goroutine at a time may call Open.
func (c *Channels) Open(packet []byte, stream bool, now time.Duration) ([]byte, Drop) {
	r := &c.receivers[pathOf(stream)]
	if len(packet) < Overhead {
		return nil, Unsealed
	}
	want := r.header
	if want[2] = packet[2]; [8]byte(packet) != want {
		return nil, WrongChannel
	}
	if r.current == nil {
		r.current, r.following, r.window = r.next(), r.next(), new(window)
	}
	if r.previous != nil && now-r.switched > previousLife {
		r.previous = nil
	}
	k := r.current
	switch generation := packet[2]; {
	case generation == k.generation:
	case generation == r.following.generation:
		k = r.following
	case r.previous != nil && generation == r.previous.generation:
		k = r.previous
	default:
		return nil, WrongGeneration
	}
	counter := binary.LittleEndian.Uint64(packet[8:])
	if r.window.seen(counter) {
		return nil, Replayed
	}
	k.putNonce(r.nonce[:], counter)
	text := packet[headerBytes:]
	text, err := k.aead.Open(text[:0], r.nonce[:], text, packet[:headerBytes])
	if err != nil {
		return nil, Forged
	}
	// Advance the replay window only now that the packet is authenticated. Otherwise one forged
	// counter could push all real packets out of the window.
	r.window.add(counter)
	if k == r.following {
		r.previous, r.current, r.following, r.switched = r.current, k, r.next(), now
	}
	return text, OK
}

// window remembers recent counters in a ring of bits (RFC 6479).
type window struct {
	highest uint64
	words   [128]uint64
}

// windowPackets is how far a packet may lag behind the newest one. Cloud networks reorder hundreds
// of datagrams.
const windowPackets = (uint64(len(window{}.words)) - 1) * 64

func (w *window) word(counter uint64) *uint64 { return &w.words[counter/64%uint64(len(w.words))] }

func (w *window) seen(counter uint64) bool {
	return counter <= w.highest && (w.highest-counter >= windowPackets || *w.word(counter)&(1<<(counter%64)) != 0)
}

func (w *window) add(counter uint64) {
	if counter > w.highest {
		for i := range min(counter/64-w.highest/64, uint64(len(w.words))) {
			*w.word(counter - 64*i) = 0
		}
		w.highest = counter
	}
	*w.word(counter) |= 1 << (counter % 64)
}
