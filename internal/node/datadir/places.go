package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/btrfs"
	"github.com/btrlog/btrlog/lst/vfs"
)

const (
	// outdated stands in record.Losses for a shard whose store is gone or is an older copy. No
	// store reports this loss, so opening one records a new loss, even after a crash.
	outdated = math.MaxUint32
	// keptPrefix begins the name of a store that was replaced.
	keptPrefix = "old-"
	// scratchName holds a store that is being copied or deleted.
	scratchName = "moving.tmp"
	// maxMoveBytes bounds the store that a start copies to another disk, because the node is down
	// meanwhile. Archiving normally keeps a store far smaller.
	maxMoveBytes = 4 << 30
)

func (s *Set) placed() []*Disk { return *s.places.Load() }

func (s *Set) place(shard int, d *Disk) {
	places := slices.Clone(s.placed())
	places[shard] = d
	s.places.Store(&places)
}

// resolve finds the disk of every recorded shard (DK2). It changes nothing on the disks.
func (s *Set) resolve() {
	places := slices.Repeat(s.disks[:1], s.rec.Shards)
	s.places.Store(&places)
	if !s.Several() && len(s.disks) == 1 {
		return
	}
	l := &s.rec.Layout
	for _, d := range s.disks {
		d.ID = cmp.Or(d.ID, nonce())
		if d.found != nil && !s.Several() { // the node's only disk so far
			l.Disks = []member{d.member}
			l.Places = slices.Repeat([]string{d.ID}, s.rec.Shards)
		}
	}
	s.rec.Format = formatSeveral
	for _, d := range s.disks {
		if m, known := l.at(d.Path); known && d.Lost() != nil {
			d.Mount = m.Mount // to notice later that it is not mounted
		}
	}
	age := func(d *Disk) uint { // unsigned, so that new disks come last
		return uint(slices.IndexFunc(l.Disks, func(m member) bool { return m.ID == d.ID }))
	}
	slices.SortStableFunc(s.disks, func(a, b *Disk) int { return cmp.Compare(age(a), age(b)) })
	whole := map[string]*Disk{}
	for _, m := range l.Disks {
		switch i := slices.IndexFunc(s.disks, func(d *Disk) bool { return d.ID == m.ID }); {
		case i < 0 && slices.Contains(l.Places, m.ID):
			s.absent = append(s.absent, m)
		case i >= 0 && (s.disks[i].Before == l.Round || s.disks[i].Before == m.Before):
			whole[m.ID] = s.disks[i]
		}
	}
	for i := range places {
		places[i] = whole[l.Places[i]]
	}
	working := s.working()
	for i := range places {
		if places[i] != nil {
			continue
		}
		s.setLoss(i, outdated)
		// An older copy is better than nothing: it may hold the last copy of a record.
		if at := slices.IndexFunc(working, func(d *Disk) bool { return exists(d.shardDir(i)) }); at >= 0 {
			places[i] = working[at]
		} else {
			places[i] = s.emptiest(places)
		}
	}
}

func count(places []*Disk, d *Disk) (n int) {
	for _, at := range places {
		if at == d {
			n++
		}
	}
	return n
}

// emptiest returns the first of the working disks with the fewest of the given shards. It chooses
// one that is full or hangs only if all are in trouble.
func (s *Set) emptiest(places []*Disk) *Disk {
	candidates := slices.DeleteFunc(s.working(), (*Disk).inTrouble)
	if len(candidates) == 0 {
		candidates = s.working()
	}
	return slices.MinFunc(candidates, func(a, b *Disk) int { return count(places, a) - count(places, b) })
}

// Arrange gives each shard a disk, and spreads the active ones, which accept new logs, evenly. It
// sets replaced stores aside, and copies stores where necessary. It calls moving before each copy,
// and returns why stores had to stay where they are.
func (s *Set) Arrange(active int, moving func(from, to string)) (stayed []error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	places := slices.Clone(s.placed())
	for len(places) < active {
		places = append(places, s.emptiest(places))
	}
	s.places.Store(&places)
	if !s.Several() {
		return nil, nil
	}
	// The record comes first. Otherwise a disk that has returned, started alone after a crash,
	// would look for the stores that are set aside below.
	if err := s.write(); err != nil {
		return nil, err
	}
	for _, d := range s.working() {
		if err := s.tidy(d); err != nil && !s.Lose(d, err) {
			return nil, fmt.Errorf("node: data directory %s: %w", d.given, err)
		}
	}
	for i := active - 1; i >= 0; i-- {
		places := s.placed()[:active]
		from, to := places[i], s.emptiest(places)
		if from.Lost() != nil || count(places, from) < count(places, to)+2 {
			continue
		}
		moving(from.shardDir(i), to.shardDir(i))
		if err := s.copyStore(i, from, to); err != nil {
			stayed = append(stayed, fmt.Errorf("%s stays where it is: %w", from.shardDir(i), err))
		} else if err := s.switchTo(i, from, to); err != nil {
			return nil, err
		}
	}
	return stayed, nil
}

// tidy sets aside the stores that do not belong on a disk, and deletes an unfinished copy.
func (s *Set) tidy(d *Disk) error {
	if err := os.RemoveAll(filepath.Join(d.given, scratchName)); err != nil {
		return err
	}
	entries, err := os.ReadDir(d.given)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), keptPrefix+shardPrefix) {
			d.kept = append(d.kept, filepath.Join(d.Path, e.Name()))
		}
		number, ok := strings.CutPrefix(e.Name(), shardPrefix)
		if i, bad := strconv.ParseUint(number, 10, 16); ok && bad == nil && err == nil &&
			(int(i) >= len(s.placed()) || s.placed()[i] != d) {
			err = s.setAside(d, e.Name())
		}
	}
	return err
}

func (s *Set) setAside(d *Disk, name string) error {
	kept := filepath.Join(d.Path, keptPrefix+name+time.Now().UTC().Format("-20060102T150405.000000Z"))
	if err := d.rename(filepath.Join(d.Path, name), kept); err != nil {
		return err
	}
	d.kept = append(d.kept, kept)
	s.step()
	return nil
}

// copyStore durably copies a closed store, if there is one. The copy gets its name only when it is
// complete.
func (s *Set) copyStore(shard int, from, to *Disk) error {
	entries, err := os.ReadDir(from.shardDir(shard))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var size int64
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // otherwise the copy fails
			size += info.Size()
		}
	}
	if size > maxMoveBytes {
		return fmt.Errorf("it holds %d MiB; restart the node when archiving has brought it below %d MiB",
			size>>20, maxMoveBytes>>20)
	}
	scratch := filepath.Join(to.given, scratchName)
	err = os.Mkdir(scratch, 0o700)
	for i := 0; i < len(entries) && err == nil; i++ {
		name := entries[i].Name()
		err = copyFile(filepath.Join(from.shardDir(shard), name), filepath.Join(scratch, name))
		s.step()
	}
	if err == nil {
		err = vfs.OS.SyncDir(scratch)
	}
	if err == nil {
		err = to.rename(scratch, to.shardDir(shard))
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(scratch))
	}
	s.step()
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // it was only read
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = btrfs.EnableChecksums(out); err == nil {
		_, err = io.Copy(out, in)
	}
	return errors.Join(err, out.Sync(), out.Close())
}

// switchTo records the copy of a store as the store, and only then deletes the original.
func (s *Set) switchTo(shard int, from, to *Disk) error {
	s.place(shard, to)
	if err := s.write(); err != nil {
		return err
	}
	if to.Lost() != nil { // it has failed meanwhile, and the original is still whole
		s.place(shard, from)
		return s.write()
	}
	// If the original stays, the next start sets it aside.
	if scratch := filepath.Join(from.given, scratchName); from.rename(from.shardDir(shard), scratch) == nil {
		s.step()
		_ = os.RemoveAll(scratch) // the next start tries again
	}
	return nil
}

// Store says how to open the store of a shard.
type Store struct {
	Dir  string
	Disk *Disk
	// Existed means that the shard has served. Loss is then the loss that its store must report.
	Existed bool
	Loss    uint32
}

// Outdated reports whether the store, if there is one, is known to be an older copy.
func (st Store) Outdated() bool { return st.Loss == outdated }

// Outdate records that the store of a shard is an older copy. Its next opening then records a loss.
func (s *Set) Outdate(shard int) error { return s.SetLoss(shard, outdated) }

// Store returns the store of a shard. If its disk is lost, it first records another disk for it.
// Call Arrange first.
func (s *Set) Store(shard int) (Store, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	existed := shard < s.rec.Shards
	for s.placed()[shard].Lost() != nil {
		s.place(shard, s.emptiest(s.placed()))
		if existed {
			s.setLoss(shard, outdated)
		}
		if err := s.write(); err != nil {
			return Store{}, err
		}
	}
	d := s.placed()[shard]
	return Store{d.shardDir(shard), d, existed, s.loss(shard)}, nil
}

// Current returns the stores that are on working disks, and are not known to be older copies. It
// changes nothing, and may be called before Arrange.
func (s *Set) Current() (stores []Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for shard, d := range s.placed()[:s.rec.Shards] {
		st := Store{Dir: d.shardDir(shard), Disk: d, Existed: true, Loss: s.loss(shard)}
		if d.Lost() == nil && !st.Outdated() && exists(st.Dir) {
			stores = append(stores, st)
		}
	}
	return stores
}

// SetAside keeps an outdated store under another name, so that its shard begins with an empty one.
// The store must be closed.
func (s *Set) SetAside(st Store) error { return s.setAside(st.Disk, filepath.Base(st.Dir)) }
