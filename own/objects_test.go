package own_test

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

func TestUpdatesOfAnObjectAreAtomic(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client(withKeys(cluster.NewKeys(t)))
	c.Create(client, "log", btrlog.LogOptions{})
	objects := own.ObjectsOf(client, c.Reader(client, "log"), "shop")
	var writers sync.WaitGroup
	for range 20 {
		writers.Go(func() {
			err := objects.Update(ctx, "count", func(old []byte, _ error) ([]byte, error) {
				count, _ := strconv.Atoi(string(old))
				return fmt.Append(nil, count+1), nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	if got, _, err := objects.Get(ctx, "count", 100); err != nil || string(got) != "20" {
		t.Fatalf("the count is %q, %v; want 20", got, err)
	}
	if _, err := objects.Swap(ctx, "count", nil, own.Version{}); !errors.Is(err, objstore.ErrPrecondition) {
		t.Errorf("a swap from a stale version ends with %v", err)
	}
}

func TestAnObjectIsBoundToItsFolderAndVerified(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client(withKeys(cluster.NewKeys(t)))
	info := c.Create(client, "log", btrlog.LogOptions{})
	site := own.Site{Client: client, Info: info, Reader: c.Reader(client, "log")}
	cluster.Must(t, site.Objects("shop").Put(ctx, "a", []byte("a secret")))
	cluster.Must(t, own.Verify(ctx, site, nil, true))
	stored, _, err := objstore.ReadAll(ctx, c.Store, site.Objects("shop").Key("a"), 100)
	if err != nil || bytes.Contains(stored, []byte("secret")) {
		t.Fatalf("the store has %q, %v", stored, err)
	}
	_, err = c.Store.Put(ctx, site.Objects("other").Key("a"), stored, nil, objstore.Always())
	cluster.Must(t, err)
	if err := own.Verify(ctx, site, nil, true); !own.IsDamage(err) {
		t.Errorf("an object from another folder gives %v, want damage", err)
	}
}
