package objstore_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// flawed is a store with one named defect.
type flawed struct {
	objstore.Store
	flaw string
}

func (s flawed) denied() error { return &objstore.Error{Kind: objstore.ErrDenied} }

func (s flawed) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.flaw == "ignores ranges" {
		r = objstore.Whole
	}
	body, info, err := s.Store.Get(ctx, key, r)
	if s.flaw == "denies missing keys" && errors.Is(err, objstore.ErrNotFound) {
		err = s.denied()
	}
	return body, info, err
}

func (s flawed) Head(ctx context.Context, key string) (objstore.Info, error) {
	info, err := s.Store.Head(ctx, key)
	if s.flaw == "drops metadata" {
		info.Metadata = nil
	}
	return info, err
}

func (s flawed) Delete(ctx context.Context, key string) error {
	switch s.flaw {
	case "denies deletion":
		return s.denied()
	case "ignores deletion":
		return nil
	}
	return s.Store.Delete(ctx, key)
}

func (s flawed) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if s.flaw == "ignores the start" {
		after = ""
	}
	page, err := s.Store.List(ctx, prefix, after, limit)
	switch s.flaw {
	case "lists without order":
		slices.Reverse(page.Objects)
	case "sorts a slash first", "sorts a slash last":
		slash := map[string]string{"sorts a slash first": "\x00", "sorts a slash last": "\xff"}[s.flaw]
		slices.SortFunc(page.Objects, func(a, b objstore.Info) int {
			return strings.Compare(strings.ReplaceAll(a.Key, "/", slash), strings.ReplaceAll(b.Key, "/", slash))
		})
	case "lists no sizes":
		page.Objects[0].Size = 0
	case "lists other ETags":
		for i := range page.Objects {
			page.Objects[i].ETag += "-listed"
		}
	case "hides further pages":
		page.More = false
	case "lags":
		page = objstore.Page{}
	case "refuses a start":
		if after != "" {
			err = s.denied()
		}
	}
	return page, err
}

func TestSelfTestNamesWhatIsLacking(t *testing.T) {
	for _, c := range []struct {
		flaw, property string
		needed         bool
	}{
		{"denies missing keys", "reporting a missing object", true},
		{"ignores ranges", "reading a range", true},
		{"lists without order", "listing by prefix", true},
		{"lists no sizes", "listing by prefix", true},
		{"sorts a slash first", "listing a slash", true},
		{"sorts a slash last", "listing a slash", true},
		{"ignores the start", "listing in pages", true},
		{"refuses a start", "listing in pages", true},
		{"hides further pages", "listing in pages", true},
		{"lags", "listing by prefix", false},
		{"lists other ETags", "listing an object's own ETag", false},
		{"drops metadata", "storing metadata", false},
		{"denies deletion", "deleting", false},
		{"ignores deletion", "deleting", false},
	} {
		s := flawed{memory.New(memory.Options{}), c.flaw}
		lacks, err := objstore.SelfTest(t.Context(), s, "root")
		if err != nil || len(lacks) == 0 || !strings.HasPrefix(lacks[0].Property, c.property) {
			t.Errorf("a store that %s: %v, %v", c.flaw, lacks, err)
		}
		err = objstore.Probe(t.Context(), s, "root")
		if (err != nil) != c.needed || c.needed && !strings.Contains(err.Error(), c.property) {
			t.Errorf("Probe of a store that %s: %v", c.flaw, err)
		}
	}
	if lacks, err := objstore.SelfTest(t.Context(), memory.New(memory.Options{}), ""); len(lacks) > 0 || err != nil {
		t.Errorf("a sound store: %v, %v", lacks, err)
	}
}
