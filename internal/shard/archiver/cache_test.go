package archiver

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Logs fill their segments in step. As long as the largest cache can hold those, every segment is
// read once, while it is cached. Otherwise no memory is spent in vain.
func TestCacheFollowsBusyLogs(t *testing.T) {
	const least, most, record, perSegment = 4 << 20, 20 << 20, 127 << 10, 8
	for _, c := range []struct {
		logs         int
		grows, reads bool
	}{{1, false, true}, {8, true, true}, {32, false, false}} {
		f := newFixture(t, Config{Grace: second, CacheBytes: least, MaxCacheBytes: most})
		set := protocol.Settings{FlushAgeMS: 3_600_000, Peers: []protocol.Incarnation{self, 10, 11}}
		var writers []*logWriter
		for log := range c.logs {
			writers = append(writers, f.write(protocol.LogID(log+1), set))
		}
		now := protocol.Time(1)
		began := map[Key]int64{}
		reads := 0
		written := func() int64 { return f.core.Store().Stats().WrittenBytes }
		for range 2*perSegment + 1 {
			for _, w := range writers {
				if (w.next-1)%perSegment == 0 {
					w.seg, w.off = w.next, 0
					began[Key{Log: w.log, Label: 1, SegStart: w.seg, First: w.seg}] = written()
				}
				w.append(now, record, false)
				w.committed(now, w.seg-1)
				f.commit(now)
			}
			for key, at := range began {
				if span := written() - at; c.reads && span > int64(f.CacheBytes()) {
					t.Fatalf("%d logs: %+v spans %d bytes, the cache %d", c.logs, key, span, f.CacheBytes())
				}
			}
			f.tick(now)
			for _, j := range f.drain() {
				if _, unread := began[j.Key]; unread {
					reads++
				} else if j.HashOnly {
					t.Errorf("%d logs: %+v is hashed again", c.logs, j.Key)
				}
				delete(began, j.Key)
				r := Report{Key: j.Key, Outcome: Hashed}
				if !j.HashOnly {
					r = done(j.Key)
					r.Objects[0].Last = j.Segment.Last
					r.Objects[0].CLSN = j.Segment.Last
				}
				f.Reported(now, r)
			}
			now += second / 50
		}
		if c.reads && reads != 2*c.logs || f.CacheBytes() > least != c.grows {
			t.Errorf("%d logs: %d segments were read, and the cache has %d bytes", c.logs, reads, f.CacheBytes())
		}
		for range 3 {
			now += cacheHold
			f.tick(now)
		}
		if f.CacheBytes() != least {
			t.Errorf("%d idle logs keep a cache of %d bytes", c.logs, f.CacheBytes())
		}
	}
}
