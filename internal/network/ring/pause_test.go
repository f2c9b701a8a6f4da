package ring

import (
	"bytes"
	"testing"
)

func TestPausedStreamDelaysOnlyItself(t *testing.T) {
	const count = 100
	s := listen(t, "127.0.0.1:0", Config{})
	paused, pausedPeer := attach(t, s, 1<<20)
	other, otherPeer := attach(t, s, 1<<20)
	s.Pause(paused, true)
	got := map[Addr]int{}
	await := func(from Addr, n int) {
		until(t, s, "packets", func(packets []Packet) bool {
			for _, p := range packets {
				if !bytes.Equal(p.Data, random(uint64(got[p.From]), 50)) {
					t.Fatalf("packet %d from %v differs", got[p.From], p.From)
				}
				got[p.From]++
			}
			return got[from] == n
		})
	}
	for i := range count {
		_, err := pausedPeer.Write(frame(random(uint64(i), 50)))
		if _, errOther := otherPeer.Write(frame(random(uint64(i), 50))); err != nil || errOther != nil {
			t.Fatal(err, errOther)
		}
		await(other, i+1)
	}
	if got[paused] > 1 { // The portable socket may have been reading already.
		t.Errorf("the paused stream has delivered %d packets", got[paused])
	}
	s.Pause(paused, false)
	await(paused, count)
}
