package localdir

import (
	"io"
	"os"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

// A read that the operating system fails says nothing about the bytes. Here it fails because the
// file is open only for writing.
func TestFailedReadIsNoDamage(t *testing.T) {
	s := open(t, t.TempDir())
	if _, err := s.Put(t.Context(), "k", []byte("body"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(s.path("k"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if _, err := s.readOpened(f, "get", "k", s.path("k"), true); !objstore.Retryable(err) {
		t.Errorf("the header: %v", err)
	}
	body, _, err := s.Get(t.Context(), "k", objstore.Whole)
	if err != nil {
		t.Fatal(err)
	}
	_ = body.Close()
	body.(*bodyReader).f = f
	if _, err := io.ReadAll(body); !objstore.Retryable(err) {
		t.Errorf("the body: %v", err)
	}
}
