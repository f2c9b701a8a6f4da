package export

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"github.com/btrlog/btrlog/internal/protocol"
)

func someExport(end bool) []byte {
	b := Head(77, false, false)
	for i := range 5 {
		data := []byte(strings.Repeat("x", i*10))
		b = Append(b, protocol.LSN(3+i), 2, uint32(len(data)), data)
	}
	if end {
		b = Append(b, 7, 0, End, nil)
	}
	return b
}

// The bytes of an export are those of its format's page. -rewrite writes the file, whose difference
// is then reviewed.
func TestExportGolden(t *testing.T) {
	checkGoldenExport(t, "testdata/export.golden", someExport(true))

	frames := Encoder{Positions: true}
	frame := frames.Encode(Record{LSN: 3, Position: 1 << 60, Data: []byte("x")})
	for file, encrypted := range map[string]bool{"export-v2.golden": false, "export-v3.golden": true} {
		b := Append(append(Head(77, true, encrypted), frame...), 3, 0, End, nil)
		checkGoldenExport(t, "testdata/"+file, b)
		var got Record
		s, err := Read(bytes.NewReader(b), func(_ *Scan, r Record) error { got = r; return nil })
		if err != nil || !s.Whole || s.Bytes != 1 || got.Position != 1<<60 || s.Encrypted != encrypted {
			t.Errorf("%+v with %+v, %v", s, got, err)
		}
	}
}

func checkGoldenExport(t *testing.T, file string, export []byte) {
	t.Helper()
	got := hex.Dump(export)
	if f := flag.Lookup("rewrite"); f != nil && f.Value.String() == "true" {
		if err := os.MkdirAll("testdata", 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(got), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("an export is\n%s\nand was\n%s", got, want)
	}
}

// An export that is followed by anything is not whole: what follows was not looked at.
func TestExportFollowedBySomething(t *testing.T) {
	whole := someExport(true)
	for _, more := range [][]byte{{0}, whole} {
		s, err := Read(bytes.NewReader(append(bytes.Clone(whole), more...)), nil)
		if err != nil || s.Whole || s.LastGood == nil || s.Records != 5 ||
			s.Good != int64(len(whole)-frameBytes) {
			t.Errorf("followed by %d bytes: %+v, %v", len(more), s, err)
		}
	}
}

// Of every cut the whole records are found; nothing that follows damage is given out.
func TestExportCutAndDamaged(t *testing.T) {
	whole := someExport(true)
	if s, err := Read(bytes.NewReader(whole), nil); err != nil || !s.Whole || s.Records != 5 || s.Last != 7 ||
		s.ID != 77 || s.Bytes != 100 {
		t.Fatalf("%+v, %v", s, err)
	}
	for n := HeadBytes; n < len(whole); n++ {
		s, err := Read(bytes.NewReader(whole[:n]), nil)
		if err != nil || s.Whole || s.Good > int64(n) {
			t.Fatalf("cut at %d: %+v, %v", n, s, err)
		}
		if again, err := Read(bytes.NewReader(whole[:s.Good]), nil); err != nil || again.Records != s.Records ||
			again.LastGood != nil {
			t.Fatalf("cut at %d, then at %d: %+v, %v", n, s.Good, again, err)
		}
	}
	for i := range whole {
		bent := bytes.Clone(whole)
		bent[i] ^= 4
		s, err := Read(bytes.NewReader(bent), func(_ *Scan, r Record) error {
			if want := strings.Repeat("x", 10*int(r.LSN-3)); string(r.Data) != want {
				t.Errorf("byte %d changed: LSN %d is %q", i, r.LSN, r.Data)
			}
			return nil
		})
		if err == nil && s.Whole {
			t.Errorf("byte %d changed, and nobody noticed", i)
		}
	}
}

// No input makes the reader fail in a way of its own or believe in more than there is.
func FuzzReadExport(f *testing.F) {
	f.Add(someExport(true))
	f.Add(someExport(false))
	f.Add([]byte(Magic))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Read(bytes.NewReader(b), nil)
		if err == nil && (s.Good > int64(len(b)) || s.Good < HeadBytes) {
			t.Fatalf("%+v of %d bytes", s, len(b))
		}
	})
}

func TestAFailedReadIsNoEndOfTheFile(t *testing.T) {
	whole := someExport(true)
	for at := range len(whole) + 1 {
		failing := io.MultiReader(bytes.NewReader(whole[:at]), iotest.ErrReader(syscall.EIO))
		if _, err := Read(failing, nil); !errors.Is(err, syscall.EIO) {
			t.Fatalf("a failure after %d bytes gives %v", at, err)
		}
	}
}
