package meta

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// shortPages lists at most size keys at a time.
type shortPages struct {
	objstore.Store
	size int
}

func (s shortPages) List(ctx context.Context, prefix, after string, _ int) (objstore.Page, error) {
	return s.Store.List(ctx, prefix, after, s.size)
}

func TestLogsAreSortedByName(t *testing.T) {
	w := newWorld(t, 1)
	want := []string{"a", "a-b", "a-b-c", "a-b.c", "a-c", "a.b", "a.jso", "a.json", "a.json-x", "a.z", "a0", "b-a", "c"}
	for i, name := range want {
		mustCreate(t, w.catalog(uint64(i)), name)
	}
	for size := 1; size <= len(want); size++ {
		c, err := New(shortPages{w.store, size}, testConfig(1, func(context.Context,
			time.Duration) error {
			return nil
		}))
		if err != nil {
			t.Fatal(err)
		}
		for prefix, want := range map[string][]string{"": want, "a-": want[1:5], "a.": want[5:10]} {
			var got []string
			for log, err := range c.Logs(t.Context(), prefix) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, log.Record.Name)
			}
			if !slices.Equal(got, want) {
				t.Errorf("pages of %d, prefix %q: got %q, want %q", size, prefix, got, want)
			}
		}
	}
}
