package collect

import (
	"context"
	"encoding/json"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Retention deletes data permanently, so it must not trust the wall clock of the node or the store.
// Both clocks are set externally, and such clocks have been known to be wrong by years. A node can
// be sure only of how long it has observed something on its monotonic clock.
//
// So a node keeps a few sightings for each log with a retention age. A sighting records how far the
// log was archived at some time. It is stored as an age, such as "archived through LSN 500 for at
// least 90 minutes". That statement stays true whatever happens to the node, its clock or its disk.
// It also stays true if a second process continues from the same object.
//
// A restarted node continues from the stored ages. It does not count its own downtime, but the
// log's other nodes have counted that time. While all nodes are down, records do not age.

// sightings is the number of sightings per retention age. The deletion of a record is therefore
// delayed by up to a sixteenth of that age.
const sightings = 16

// sighting says that a log was archived through an LSN at a point in time.
type sighting struct {
	through protocol.LSN
	at      time.Duration // on the monotonic clock of this process; negative: before it started
}

// ages holds the sightings of all logs with a retention age, for each log in chronological order.
type ages map[protocol.LogID][]sighting

// saw records a sighting that a log is archived through an LSN, unless the previous sighting is too
// recent. It returns the LSN through which the log has been archived for at least the given age.
func (a ages) saw(log protocol.LogID, through protocol.LSN, age, now time.Duration) (aged protocol.LSN) {
	s := a[log]
	for len(s) > 1 && now-s[1].at >= age {
		s = s[1:] // of the sightings that are old enough, the newest has the highest LSN
	}
	if n := len(s); through > 0 && (n == 0 || through > s[n-1].through && now-s[n-1].at >= age/sightings) {
		s = append(s, sighting{through, now})
	}
	if len(s) == 0 {
		return 0
	}
	a[log] = s
	if now-s[0].at >= age {
		return s[0].through
	}
	return 0
}

// agesVersion is the version of the stored format.
const agesVersion = 1

// maxAge is the highest plausible age in milliseconds, more than a century. A higher value
// indicates corruption.
const maxAge = 1 << 42

type agesJSON struct {
	Format int `json:"format"`
	// Archived maps a log to pairs of an age in milliseconds and the LSN through which the log has
	// been archived for at least that long.
	Archived map[string][][2]uint64 `json:"archived"`
}

func (a ages) encode(now time.Duration) ([]byte, error) {
	j := agesJSON{agesVersion, make(map[string][][2]uint64, len(a))}
	for log, all := range a {
		pairs := make([][2]uint64, 0, len(all))
		for _, s := range all {
			pairs = append(pairs, [2]uint64{uint64((now - s.at) / time.Millisecond), uint64(s.through)})
		}
		j.Archived[log.String()] = pairs
	}
	return json.Marshal(j)
}

// decodeAges decodes the ages in b relative to the current time. Unreadable ages restart from zero.
func decodeAges(b []byte, now time.Duration) ages {
	a := make(ages)
	var j agesJSON
	if json.Unmarshal(b, &j) != nil || j.Format != agesVersion {
		return a
	}
	for name, pairs := range j.Archived {
		log, err := strconv.ParseUint(name, 16, 64)
		if err != nil {
			continue
		}
		var all []sighting
		for _, p := range pairs {
			s := sighting{protocol.LSN(p[1]), now - time.Duration(p[0])*time.Millisecond}
			if n := len(all); p[0] > maxAge || n > 0 && (s.at < all[n-1].at || s.through <= all[n-1].through) {
				all = nil
				break
			}
			all = append(all, s)
		}
		if len(all) > 0 {
			a[protocol.LogID(log)] = all
		}
	}
	return a
}

// aged is ages.saw for any goroutine. Nothing has an age until the stored ages are read.
func (c *Collector) aged(log protocol.LogID, through protocol.LSN, age, now time.Duration) protocol.LSN {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ages == nil || age <= 0 {
		return 0
	}
	return c.ages.saw(log, through, age, now)
}

// storeTime writes the ages to the object store and returns the store's current time. If it fails,
// the previously stored ages remain valid. No visit may be running.
func (c *Collector) storeTime(ctx context.Context) (time.Time, error) {
	ctx, cancel := c.cfg.Bound(ctx)
	defer cancel()
	if c.ages == nil {
		// Read before the first write. In the reverse order, each restart would reset all ages.
		b, err := c.cfg.Notes.Read(ctx)
		if err != nil {
			return time.Time{}, err
		}
		c.ages = decodeAges(b, c.cfg.Elapsed())
	}
	body, err := c.ages.encode(c.cfg.Elapsed())
	if err != nil {
		return time.Time{}, err
	}
	return c.cfg.Notes.Write(ctx, body)
}

// spent forgets a log's sightings once all that they speak of is trimmed, so that the stored ages
// do not grow with the idle logs.
func (c *Collector) spent(log protocol.LogID, trimBefore protocol.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.ages[log]; len(s) > 0 && s[len(s)-1].through < trimBefore {
		delete(c.ages, log)
	}
}
