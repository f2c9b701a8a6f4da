package lst

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// Values are stored in words, so every remainder matters, also when a value shrinks in place.
func TestValuesOfEverySize(t *testing.T) {
	_, opt := memStore(73, Buffered)
	s := mustOpen(t, "/db", opt)
	random := rand.NewChaCha8([32]byte{73})
	for i := range 160 {
		value := make([]byte, min(i, 160-i))
		_, _ = random.Read(value) // never fails
		commitAll(t, s, mop{code: opPut, key: "k", val: string(value)})

		buf := bytes.Repeat([]byte{'.'}, 100)
		got, err := s.View().GetKV([]byte("k"), buf[:3])
		if err != nil || string(got) != "..."+string(value) || buf[len(got)] != '.' {
			t.Fatalf("%d bytes: %x, want %x: %v", len(value), buf, value, err)
		}
	}
}
