package localdir

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

// Splitting a long element can leave "." or "..", which the file system would resolve.
func TestLongElementEndingInDots(t *testing.T) {
	s := open(t, t.TempDir())
	long := strings.Repeat("p", nameBytes)
	keys := []string{"a/" + long + "..", "a/b", long + ".", long + "..", long + "../x", long + "./x", long + "x"}
	for _, key := range keys {
		if _, err := s.Put(t.Context(), key, []byte(key), nil, objstore.IfAbsent()); err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(keys)
	page, err := s.List(t.Context(), "", "", 0)
	var listed []string
	for _, o := range page.Objects {
		listed = append(listed, o.Key)
	}
	if err != nil || !slices.Equal(listed, keys) {
		t.Errorf("listed %q, %v; want %q", listed, err, keys)
	}
	// Directories end in ".d" and need no escape. Existing stores depend on their names.
	if path := s.path(long + "./x"); strings.Contains(path, "%2E") {
		t.Errorf("a directory name is escaped: %s", path)
	}
}
