//go:build unix

package store_test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/own"
)

func TestObjectsInColdStorageAreNotSound(t *testing.T) {
	t.Parallel()
	s := bucket.NewSite(t, nil)
	s.Run("", "log", "create", "--segment", "64KiB", "orders")
	s.Run(records(1, 500), "log", "append", "orders")
	client := s.Client()
	info, err := client.Info(t.Context(), "orders")
	if err == nil {
		err = own.PlainObjects(client, info.ID, "shop").Put(t.Context(), "checkpoint", []byte("state"))
	}
	if err != nil {
		t.Fatal(err)
	}

	for _, folder := range []string{"arch/", "objects/"} {
		s.Until(func() string {
			if frozen, err := s.Freezer.Freeze(t.Context(), folder); frozen == 0 || err != nil {
				return "an object in " + folder
			}
			return ""
		})
		for _, path := range [][]string{nil, {"--store", s.URL("")}} {
			p := s.Try("", append([]string{"archive", "verify", "orders"}, path...)...)
			if p.Wait() == nil || !strings.Contains(p.Tail(), "cold storage class "+faulty.ColdClass) {
				t.Errorf("with %s in cold storage, verify %v says: %s", folder, path, p.Tail())
			}
		}
		s.Freezer.Thaw()
		s.Run("", "archive", "verify", "orders")
	}
}
