package seal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

const (
	datagram = false
	stream   = true
)

var secret = bytes.Repeat([]byte{7}, 32)

// pair returns both ends of a session with two shards.
func pair() (client, node []Channels) {
	return derive(secret, Client, 42, 2), derive(secret, Node, 42, 2)
}

func sealed(c *Channels, now time.Duration) []byte {
	return c.Seal(nil, []byte("head "), []byte("body"), datagram, now)
}

func expect(t *testing.T, what string, c *Channels, packet []byte, now time.Duration, want Drop) {
	t.Helper()
	text, drop := c.Open(slices.Clone(packet), datagram, now)
	if drop != want || drop == OK && string(text) != "head body" {
		t.Errorf("%s: got %v and %q, want %v", what, drop, text, want)
	}
}

// The vectors were computed from docs/format/WIRE.md with Python's package "cryptography".
func TestVectors(t *testing.T) {
	client, node := pair()
	for i, v := range []struct {
		got  []byte
		want string
	}{
		{sealed(&client[1], 0),
			"e10000012a0000000100000000000000e119143bf6cff3742f47f54af1f08c05f98ad0f4782ff1c0a6"},
		{sealed(&client[1], generationLife),
			"e10001012a0000000200000000000000594934115843a79caf7714692c119fe332104560dbc08cf466"},
		{node[0].Seal(nil, nil, []byte("head body"), stream, 0),
			"e10300002a00000001000000000000005904e78d57be0b32154602cc60c14c2c9891552c6c69df38a3"},
	} {
		if got := hex.EncodeToString(v.got); got != v.want {
			t.Errorf("packet %d is\n%s, want\n%s", i, got, v.want)
		}
	}
}

func TestEveryFlippedBitIsDropped(t *testing.T) {
	client, node := pair()
	packet := sealed(&client[0], 0)
	for bit := range 8 * len(packet) {
		bad := slices.Clone(packet)
		bad[bit/8] ^= 1 << (bit % 8)
		if _, drop := node[0].Open(bad, datagram, 0); drop == OK {
			t.Errorf("opened with bit %d flipped", bit)
		}
	}
	for n := range len(packet) {
		if _, drop := node[0].Open(slices.Clone(packet[:n]), datagram, 0); drop == OK {
			t.Errorf("opened when cut to %d bytes", n)
		}
	}
	expect(t, "the real packet after the forged ones (SL3)", &node[0], packet, 0, OK)
	expect(t, "the same again", &node[0], packet, 0, Replayed)
}

// A packet opens only in its own channel (SL2), even if its header is changed to match another one.
func TestChannelsHaveSeparateKeys(t *testing.T) {
	client, node := pair()
	packet := sealed(&client[0], 0)
	for name, other := range map[string]struct {
		c      *Channels
		stream bool
	}{
		"reflected":                   {&client[0], datagram},
		"another shard":               {&node[1], datagram},
		"another path":                {&node[0], stream},
		"another session":             {&derive(secret, Node, 43, 1)[0], datagram},
		"the same id on another node": {&derive(make([]byte, 32), Node, 42, 1)[0], datagram},
	} {
		if _, drop := other.c.Open(slices.Clone(packet), other.stream, 0); drop == OK {
			t.Errorf("%s: opened", name)
		}
		moved := slices.Clone(packet)
		copy(moved, other.c.receivers[pathOf(other.stream)].header[:])
		if _, drop := other.c.Open(moved, other.stream, 0); drop != Forged {
			t.Errorf("%s, with a matching header: %v, want forged", name, drop)
		}
	}
}

func TestReorderedPacketsOpenOnce(t *testing.T) {
	client, node := pair()
	var packets [][]byte
	for range 5000 {
		packets = append(packets, sealed(&client[0], 0))
	}
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(packets),
		func(i, j int) { packets[i], packets[j] = packets[j], packets[i] })
	for _, want := range []Drop{OK, Replayed} {
		for _, p := range packets {
			expect(t, "a shuffled packet", &node[0], p, 0, want)
		}
	}
}

func TestWindowAgainstASet(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	var w window
	seen, highest := map[uint64]bool{}, uint64(0)
	for range 200_000 {
		reach := []int64{3, 100, 9000, 20000}[rng.IntN(4)]
		c := uint64(max(1, int64(highest)+rng.Int64N(reach)-reach*7/8))
		want := seen[c] || c+windowPackets <= highest
		if w.seen(c) != want {
			t.Fatalf("counter %d with highest %d: seen is %t", c, highest, !want)
		}
		if !want {
			w.add(c)
			seen[c], highest = true, max(highest, c)
		}
	}
}

func TestGenerations(t *testing.T) {
	client, node := pair()
	from, to := &client[0], &node[0]
	late, tooLate := sealed(from, 0), sealed(from, generationLife-1)
	now := generationLife
	next := sealed(from, now)
	if tooLate[2] != 0 || next[2] != 1 {
		t.Fatalf("generations %d and %d around the end of the first, want 0 and 1", tooLate[2], next[2])
	}
	expect(t, "the next generation", to, next, now, OK)
	expect(t, "a delayed packet", to, late, now+previousLife, OK)
	expect(t, "a packet delayed for too long", to, tooLate, now+previousLife+1, WrongGeneration)

	from.senders[0].current.Load().spent.Store(generationBytes - minPacketBytes)
	if a, b := sealed(from, now), sealed(from, now); a[2] != 1 || b[2] != 2 {
		t.Errorf("generations %d and %d around the limit in bytes, want 1 and 2", a[2], b[2])
	}
	for range 300 { // the generation's byte wraps
		expect(t, "a later generation", to, sealed(from, now), now, OK)
		now += generationLife
	}
}

// Concurrent senders never share a counter (SL1), even while the generation changes.
func TestConcurrentSenders(t *testing.T) {
	client, _ := pair()
	var wg sync.WaitGroup
	packets := make([][][]byte, 4)
	for i := range packets {
		wg.Go(func() {
			for k := range 1000 {
				packets[i] = append(packets[i], sealed(&client[0], time.Duration(k/500)*generationLife))
			}
		})
	}
	wg.Wait()
	_, node := pair()
	for _, p := range slices.Concat(packets...) {
		expect(t, "a packet", &node[0], p, 0, OK)
	}
}

func TestNoAllocations(t *testing.T) {
	client, node := pair()
	buf, body := make([]byte, 0, 2000), make([]byte, 1400)
	if n := testing.AllocsPerRun(100, func() {
		packet := client[0].Seal(buf, nil, body, datagram, 0)
		if _, drop := node[0].Open(packet, datagram, 0); drop != OK {
			t.Fatal(drop)
		}
		for generation := range byte(3) { // a forgery must not cause the derivation of a key
			packet[2], packet[15] = generation, 1
			if _, drop := node[0].Open(packet, datagram, 0); drop == OK {
				t.Fatal("opened a forgery")
			}
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// FuzzOpen checks that only the real packet opens, and that no other input changes the receiver.
func FuzzOpen(f *testing.F) {
	client, node := pair()
	first, real := sealed(&client[0], 0), sealed(&client[0], 0)
	node[0].Open(first, datagram, 0)
	f.Add(real)
	f.Add(binary.LittleEndian.AppendUint64(slices.Clone(real[:8]), 1<<63))
	r := &node[0].receivers[0]
	window, keys := *r.window, [2]*key{r.current, r.following}
	f.Fuzz(func(t *testing.T, packet []byte) {
		same := bytes.Equal(packet, real)
		Peek(packet)
		_, drop := node[0].Open(slices.Clone(packet), datagram, 0)
		if (drop == OK) != same {
			t.Fatalf("%x: %v", packet, drop)
		}
		if !same && *r.window != window || keys != [2]*key{r.current, r.following} {
			t.Fatalf("%x changed the receiver", packet)
		}
		*r.window = window
	})
}
