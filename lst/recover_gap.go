package lst

import (
	"errors"
	"path/filepath"
	"slices"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A tool that copies a running store reads each file from front to back. It may read zeros that lie
// ahead of the writer, be overtaken, and then read frames again. The copy has a gap. Everything
// that was acknowledged before the copying began precedes that gap, so the store ends there.
//
// Damage can leave zeros too, and cutting there would lose acknowledged records. So zeros count as
// a gap only if all of this holds:
//
//   - The directory is a copy (isCopy), and Store.Backup has not made it.
//   - They are in the newest file, or in the one before if the newest is empty.
//   - They explain why the newest file's header or a frame is invalid (recover_hole.go).
//   - No root of a Close follows them.

// overtaken is the RecoveryReport.CutReason of a gap.
const overtaken = "the files were copied from a running store, and its writer overtook the copy here"

// gap is the part of a copied segment that does not belong to the store.
type gap struct {
	number     uint32
	from, size int64
}

// hideGap makes a copy look as if the tool had never been overtaken.
func (r *recovery) hideGap() error {
	if !r.copied || r.partial || r.keepsGap || len(r.numbers) == 0 {
		return nil
	}
	count := &countFS{FS: r.fs}
	defer func() { r.gapSearch = count.bytes.Load() }()
	probe := rereader(count, r.dir)
	probe.numbers = r.numbers
	newest := r.numbers[len(r.numbers)-1]
	g, empty, err := probe.gapIn(newest)
	if empty && err == nil && r.exists(newest-1) {
		g, _, err = probe.gapIn(newest - 1)
	}
	var damage *Corruption
	if errors.As(err, &damage) {
		return nil // recovery reports it, if it matters
	}
	if g != nil {
		r.gap = g
		r.fs = gapHider{FS: r.fs, path: segmentPath(r.dir, g.number), from: g.from}
	}
	return err
}

// gapIn returns the gap of a segment, or reports whether the writer had yet to use the file.
func (r *recovery) gapIn(n uint32) (g *gap, empty bool, err error) {
	f, err := r.fs.Open(segmentPath(r.dir, n), vfs.ReadOnly)
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return nil, false, err
	}

	// The next file is made once this one has a header, but need not wait for its link. A gap never
	// takes the whole of the oldest file, because no store would be left.
	mayLackLink := r.exists(n - 1)
	mayLackHeader := mayLackLink && !r.exists(n+1)

	headless, err := lacksHeader(f, n)
	if err != nil {
		return nil, false, err
	}
	if headless {
		_, empty, err = r.zeros(f, headerBytes, size)
		if empty || err != nil || !mayLackHeader {
			return nil, empty, err
		}
		return &gap{number: n, size: size}, false, nil
	}

	s, err := r.segment(n)
	if err != nil || s.reason != "" || s.head.size == s.head.dataStart { // only Backup writes such a header (BU4)
		return nil, false, err
	}
	end, err := r.walk(s, int64(s.head.dataStart), size, func(frameHead, []byte, pos) error { return nil })
	if err != nil {
		return nil, false, err
	}
	next, clean, err := r.zeros(f, end, size)
	if clean || err != nil || !s.link && !mayLackLink {
		return nil, clean && !s.link, err
	}

	unwritten, err := s.lacksFrame(f, end)
	if !unwritten || err != nil {
		return nil, false, err
	}
	ranOn, err := r.writerRanOn(s, f, end, next)
	if !ranOn || err != nil {
		return nil, false, err
	}
	return &gap{number: n, from: end, size: size}, false, nil
}

// writerRanOn reports whether the frames from an offset on claim that end was durable, and come
// from a store that was still open. Without such a claim, the gap is like a tear, which recovery
// cuts anyway.
func (r *recovery) writerRanOn(s *recSegment, f vfs.File, end, from int64) (bool, error) {
	var frames []pos
	claimed := pos(0)
	err := r.claims(s, f, from, func(claim, at pos) {
		claimed = max(claimed, claim)
		frames = append(frames, at)
	})
	if err != nil || claimed <= mkpos(s.number, end) {
		return false, err
	}
	var head [frameHeadBytes]byte
	for _, at := range slices.Backward(frames) {
		if _, err := f.ReadAt(head[:], at.off()); err != nil {
			return false, err
		}
		root, err := r.rootIn(s, head[:], at.off())
		if err != nil || root != nil && min(root.claim, root.replay) == root.at { // see close.go
			return false, err
		}
	}
	return true, nil
}

func (r *recovery) reportGap() {
	if g := r.gap; g != nil {
		r.report.CutFile = segmentPath(r.dir, g.number)
		r.report.CutOffset = g.from
		r.report.CutBytes = g.size - g.from
		r.report.CutReason = overtaken
	}
}

// eraseGap must precede any write. The directory has a lock file by now, so the next Open would
// take the gap for damage, and new frames could lead up to the old ones behind it.
func (s *Store) eraseGap(g *gap) error {
	return s.withSegment(g.number, func(f vfs.File) error {
		for off := g.from; off < g.size; off += int64(len(fillZeros())) {
			if _, err := f.WriteAt(fillZeros()[:min(g.size-off, int64(len(fillZeros())))], off); err != nil {
				return err
			}
		}
		return f.Sync()
	})
}

// gapHider shows zeros in one file from an offset on.
type gapHider struct {
	vfs.FS
	path string
	from int64
}

func (h gapHider) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := h.FS.Open(name, flag)
	if err != nil || filepath.Clean(name) != filepath.Clean(h.path) {
		return f, err
	}
	return gapFile{File: f, from: h.from}, nil
}

type gapFile struct {
	vfs.File
	from int64
}

func (f gapFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	clear(p[min(max(f.from-off, 0), int64(n)):n])
	return n, err
}
