//go:build linux

package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
)

// place is the position of a workload record in a node's store.
type place struct {
	file   string
	offset int64
	size   int
	number uint64
}

// segmentFiles lists the segment files in a node's directories, oldest first within each store.
func segmentFiles(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*", "shard-*", "*.lst"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no segment file below %s", dir)
	}
	slices.Sort(files) // numbers of fixed width
	return files, err
}

// findRecords finds the workload's records in a file. A record is recognisable because its leading
// number determines its other bytes.
func findRecords(b []byte) (out []place) {
	for i := 0; i+recordHeader+8 <= len(b); i++ {
		size := int(binary.LittleEndian.Uint32(b[i+8:]))
		if size < recordHeader+8 || i+size > len(b) {
			continue
		}
		number := binary.LittleEndian.Uint64(b[i:])
		if rand.NewPCG(number, recordStream).Uint64() != binary.LittleEndian.Uint64(b[i+recordHeader:]) {
			continue
		}
		if _, bad := checkRecord(b[i : i+size]); bad == "" {
			out = append(out, place{offset: int64(i), size: size, number: number})
			i += size - 1
		}
	}
	return out
}

const (
	// farApart is the distance, in records, between records that are damaged on different nodes.
	// They must be far apart, because one flipped bit may put a whole batch in doubt. On a slow
	// machine there may be too few records for that. The distance is then smaller, but never below
	// leastApart.
	farApart   = 200
	leastApart = 20
	// notArchived is how many of the newest records probably have no copy in the archive yet.
	// Damage to archived records would test nothing.
	notArchived = 1200
)

// flipBits flips one bit in one record on each disk of some stopped nodes. It chooses different
// records on each, so that every record keeps intact copies. The newest records are excluded:
// damage there looks like a write that was cut short.
func flipBits(r *rand.Rand, dirs []string) error {
	var taken []uint64
	for _, dir := range dirs {
		all, err := recentRecords(dir)
		if err != nil {
			return err
		}
		at, ok := place{}, false
		for apart := farApart; !ok && apart >= leastApart; apart /= 2 {
			old := all[:max(0, len(all)-apart)]
			at, ok = pickFar(r, old[max(0, len(old)-notArchived):], taken, apart)
		}
		if !ok {
			return fmt.Errorf("%d records below %s are too few to damage one", len(all), dir)
		}
		taken = append(taken, at.number)
		if err := at.flip(r.IntN(8 * at.size)); err != nil {
			return err
		}
	}
	return nil
}

// recentRecords returns the newest records of the store that has most, oldest first.
func recentRecords(dir string) (most []place, err error) {
	files, err := segmentFiles(dir)
	if err != nil {
		return nil, err
	}
	byStore := map[string][]place{}
	for _, f := range slices.Backward(files) {
		store := filepath.Dir(f)
		if len(byStore[store]) >= notArchived+farApart {
			continue
		}
		b, err := os.ReadFile(f)
		if err != nil {
			return nil, err
		}
		found := findRecords(b)
		for i := range found {
			found[i].file = f
		}
		if byStore[store] = append(found, byStore[store]...); len(byStore[store]) > len(most) {
			most = byStore[store]
		}
	}
	return most, nil
}

// pickFar picks a record that is at least the given distance (apart) from every record that is
// already taken.
func pickFar(r *rand.Rand, all []place, taken []uint64, apart int) (place, bool) {
	for range 100 {
		if len(all) == 0 {
			break
		}
		i := r.IntN(len(all))
		near := all[max(0, i-apart):min(len(all), i+apart)]
		if !slices.ContainsFunc(near, func(p place) bool { return slices.Contains(taken, p.number) }) {
			return all[i], true
		}
	}
	return place{}, false
}

func (p *place) flip(bit int) error {
	f, err := os.OpenFile(p.file, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var b [1]byte
	at := p.offset + int64(bit/8)
	if _, err := f.ReadAt(b[:], at); err != nil {
		return err
	}
	b[0] ^= 1 << (bit % 8)
	_, err = f.WriteAt(b[:], at)
	return err
}

// removeNewest removes the segment file with the newest records of a stopped node. It ignores files
// that the store has created in advance.
func removeNewest(dir string) error {
	files, err := segmentFiles(dir)
	if err != nil {
		return err
	}
	newest, written := "", int64(0)
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			return err
		}
		st, err := os.Stat(f)
		if err != nil {
			return err
		}
		if at := st.ModTime().UnixNano(); at >= written && len(findRecords(b)) > 0 {
			newest, written = f, at
		}
	}
	if newest == "" {
		return fmt.Errorf("no segment file below %s has records", dir)
	}
	return os.Remove(newest)
}
