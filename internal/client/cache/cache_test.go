package cache

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

func content(x protocol.LSN, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%d.", x), size)[:size]
}

func put(c *Cache, s Stamp, first protocol.LSN, n, size int) {
	c.Put(s, first, n, func(i int) (protocol.Position, []byte) {
		x := first + protocol.LSN(i)
		return protocol.Position(7 * x), content(x, size)
	})
}

func has(c *Cache, x protocol.LSN) bool {
	_, ok := c.Get(x)
	return ok
}

func TestACacheReturnsWhatWasPutSinceItWasEmptied(t *testing.T) {
	var pool Pool
	defer pool.Close()
	random := rand.New(rand.NewPCG(1, 2))
	caches := []*Cache{pool.Cache("a"), pool.Cache("a"), pool.Cache("b")}
	sizes := []map[protocol.LSN]int{{}, {}, {}}
	for range 3000 {
		i, first := random.IntN(len(caches)), protocol.LSN(1+random.IntN(500))
		switch action := random.IntN(100); {
		case action == 0:
			caches[i].Empty()
			clear(sizes[i])
		case action == 1:
			pool.Void("a")
			clear(sizes[0])
			clear(sizes[1])
		case action < 30:
			n, size := 1+random.IntN(1<<random.IntN(8)), random.IntN(1<<random.IntN(12))
			put(caches[i], caches[i].Stamp(0), first, n, size)
			for x := range protocol.LSN(n) {
				sizes[i][first+x] = size
			}
		}

		hit, ok := caches[i].Get(first)
		size, want := sizes[i][first]
		isRight := bytes.Equal(hit.Data, content(first, size)) && hit.Position == protocol.Position(7*first)
		if ok != want || ok && !isRight {
			t.Fatalf("LSN %d: got %t with %d bytes, want %t with %d", first, ok, len(hit.Data), want, size)
		}
	}
}

func TestAFetchFromBeforeTheEmptyingIsNotKept(t *testing.T) {
	var pool Pool
	c := pool.Cache("log")
	began := c.Stamp(0)
	pool.Void("log")
	put(c, began, 1, 1, 10)
	if has(c, 1) || pool.Bytes() != 0 {
		t.Errorf("the record was kept, in %d bytes", pool.Bytes())
	}
}

func TestAllCachesShareTheBudget(t *testing.T) {
	var pool Pool
	defer pool.Close()
	hot, cold := pool.Cache("hot"), pool.Cache("cold")
	put(hot, hot.Stamp(0), 1, 1, 10)
	put(cold, cold.Stamp(0), 1, 1, 10)
	large := make([]byte, 1<<20)
	for i := range 80 {
		c := pool.Cache(fmt.Sprint(i))
		c.Put(c.Stamp(0), 1, 1, func(int) (protocol.Position, []byte) { return 0, large })
		if !has(hot, 1) || pool.Bytes() > Budget {
			t.Fatalf("after %d MiB, the pool has %d bytes, and the hot record: %t", i, pool.Bytes(), has(hot, 1))
		}
	}
	if has(cold, 1) {
		t.Error("the coldest record was not evicted")
	}
}

func TestIdleRecordsAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool Pool
		c := pool.Cache("log")
		put(c, c.Stamp(0), 1, 1000, 100)
		for range 5 {
			<-time.After(Idle / 2)
			if !has(c, 1) {
				t.Fatal("a record that is being read was freed")
			}
		}
		if has(c, 1000) {
			t.Error("an idle record is still there")
		}
		<-time.After(2 * Idle)
		if pool.Bytes() != 0 {
			t.Errorf("an idle pool has %d bytes", pool.Bytes())
		}
	})
}
