package lst

import (
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// overtakingFS calls a function after each listing, before the caller can use it.
type overtakingFS struct {
	vfs.FS
	after func()
}

func (o overtakingFS) List(dir string) ([]string, error) {
	defer o.after()
	return o.FS.List(dir)
}

// A Reader opens even if the writer drops the listed files many times in a row.
func TestReaderOutlastsDrops(t *testing.T) {
	disk, opt := memStore(61, Buffered)
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	drops := 0
	moveOn := func() {
		drops++
		if drops > 5*readerTries {
			return
		}
		for range 20 {
			var b Batch
			b.Append(sid(1), seq, payload(1, 0, 4000))
			b.Trim(sid(1), seq)
			if _, err := s.Commit(&b, Forced); err != nil {
				t.Fatal(err)
			}
			seq++
		}
		if n, err := s.Reclaim(); n == 0 || err != nil {
			t.Fatalf("%d files dropped: %v", n, err)
		}
	}
	moveOn()
	opt.FS = overtakingFS{disk, moveOn}
	r, err := OpenReadOnly("/db", opt)
	if err != nil || !r.View().Has(sid(1), seq-1) {
		t.Fatalf("after %d drops: %v", drops, err)
	}
}

// A scan ends well even if the writer drops the files under it many times in a row.
func TestScanOutlastsDrops(t *testing.T) {
	_, opt := memStore(63, Buffered)
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	// replace writes several files, and drops all earlier ones.
	replace := func() {
		first := seq
		for range 60 {
			var b Batch
			b.Append(sid(1), seq, payload(1, 0, 4000))
			b.Trim(sid(1), first)
			if _, err := s.Commit(&b, Forced); err != nil {
				t.Fatal(err)
			}
			seq++
		}
		if _, err := s.Reclaim(); err != nil {
			t.Fatal(err)
		}
	}
	replace()
	in, err := Inspect("/db", opt)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	overtaken := 0
	report, err := in.Scan(func(int64, int64) error {
		if overtaken < 2*readerTries && !in.moved() {
			overtaken++
			replace()
		}
		return nil
	})
	if err != nil || report.DamageCount > 0 || overtaken < 2*readerTries {
		t.Fatalf("after the writer has overtaken %d scans: %v, %+v", overtaken, err, report)
	}
}

// A Reader also opens if the writer begins a new file after each listing, and drops none.
func TestReaderOutlastsNewFiles(t *testing.T) {
	disk, opt := memStore(62, Buffered)
	s := mustOpen(t, "/db", opt)
	seq := uint64(0)
	listings := 0
	moveOn := func() {
		listings++
		if listings > 5*readerTries {
			return
		}
		for range 20 {
			var b Batch
			b.Append(sid(1), seq, payload(1, 0, 4000))
			if _, err := s.Commit(&b, Forced); err != nil {
				t.Fatal(err)
			}
			seq++
		}
	}
	moveOn()
	opt.FS = overtakingFS{disk, moveOn}
	if _, err := OpenReadOnly("/db", opt); err != nil {
		t.Fatalf("after %d listings: %v", listings, err)
	}
}
