package logcmd

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/btrlog/btrlog"
)

// cut reads all records through readBatches.
func cut(t *testing.T, in io.Reader, s splitter) ([]string, error) {
	full, empty := readBatches(t.Context(), in, s)
	var out []string
	for b := range full {
		if err := b.each(func(rec []byte) error { out = append(out, string(rec)); return nil }); err != nil {
			t.Fatal(err)
		}
		if b.err != nil {
			return out, b.err
		}
		empty <- b
	}
	t.Fatal("the input ended without saying so")
	return nil, nil
}

// Records come out as they went in, however the input is delivered, and across the sizes of buffers
// and batches.
func TestSplit(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	var records []string
	for range 200 {
		n := r.IntN(100)
		if r.IntN(10) == 0 {
			n = r.IntN(200 << 10) // beyond the buffer of the reader, in sum beyond a batch
		}
		rec := make([]byte, n)
		for i := range rec {
			rec[i] = 'a' + byte(r.IntN(26))
		}
		records = append(records, string(rec))
	}
	all := strings.Join(records, "")
	var withLengths bytes.Buffer
	for _, rec := range records {
		withLengths.Write(binary.BigEndian.AppendUint32(nil, uint32(len(rec))))
		withLengths.WriteString(rec)
	}
	var thousands []string
	for i := 0; i < len(all); i += 1000 {
		thousands = append(thousands, all[i:min(i+1000, len(all))])
	}
	readers := map[string]func(io.Reader) io.Reader{
		"as it comes":    func(r io.Reader) io.Reader { return r },
		"half of a read": iotest.HalfReader,
		"end with data":  iotest.DataErrReader,
	}
	for _, c := range []struct {
		name string
		in   string
		s    splitter
		want []string
	}{
		{"lines", strings.Join(records, "\n") + "\n", lines{}, records},
		{"lines without the last end", strings.Join(append(records, "end"), "\n"), lines{}, append(records, "end")},
		{"chunks", all, chunks{1000}, thousands},
		{"length-prefixed", withLengths.String(), prefixed{}, records},
	} {
		for how, reader := range readers {
			got, err := cut(t, reader(strings.NewReader(c.in)), c.s)
			if !errors.Is(err, io.EOF) || strings.Join(got, "|") != strings.Join(c.want, "|") {
				t.Errorf("%s, %s: %d records, want %d; %v", c.name, how, len(got), len(c.want), err)
			}
		}
	}
}

// An error of the input comes behind the records before it, and is not taken for the end.
func TestSplitBrokenInput(t *testing.T) {
	broken := errors.New("broken")
	for _, s := range []splitter{lines{}, chunks{2}, prefixed{}} {
		got, err := cut(t, io.MultiReader(strings.NewReader("\x00\x00\x00\x00\n\n"), iotest.ErrReader(broken)), s)
		if !errors.Is(err, broken) || len(got) == 0 {
			t.Errorf("%T: %q, %v", s, got, err)
		}
	}
}

// whole says yes exactly when next gets a record out of what there is, without reading on.
func FuzzWhole(f *testing.F) {
	f.Add([]byte("a\nb"))
	f.Add([]byte("\x00\x00\x00\x01x"))
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, buf []byte) {
		for _, s := range []splitter{lines{}, chunks{5}, prefixed{}} {
			asked := false
			more := iotest.ErrReader(errors.New("asked for more"))
			rec, err := s.next(bufio.NewReaderSize(io.MultiReader(bytes.NewReader(buf), more), 1<<16), nil)
			asked = err != nil && strings.Contains(err.Error(), "asked for more")
			if s.whole(buf) && asked {
				t.Errorf("%T: %q is called whole, and more is read", s, buf)
			}
			if err == nil && !s.whole(buf) {
				t.Errorf("%T: %q is called not whole, and a record of %d bytes comes out", s, buf, len(rec))
			}
			if len(rec) > btrlog.MaxRecordBytes {
				t.Errorf("%T: a record of %d bytes", s, len(rec))
			}
		}
	})
}
