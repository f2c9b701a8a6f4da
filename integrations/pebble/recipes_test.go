package pebblewal_test

import (
	"errors"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

func TestRecipesRestoreALostHost(t *testing.T) {
	recipe.Copied(t, recipe.Take(t, "integrations/mount/README.md", "pebblewal.Open("), "recipes_test.go")
	recipe.Copied(t, recipe.Take(t, "integrations/pebble/README.md", "pebblewal.Open("), "recipes_test.go")
	c := newCluster(t)
	ctx := c.context()
	client := c.client
	dir := "orders-db"
	backup := "backup"
	_, err := client.Create(ctx, "orders", btrlog.LogOptions{})
	check(t, err)
	t.Chdir(t.TempDir())
	{
		fs, err := pebblewal.Open(ctx, client, "orders", dir, pebblewal.Options{})
		check(t, err)
		db, err := pebble.Open(dir, &pebble.Options{FS: fs})
		check(t, err)
		needed := fs.Needed()
		err = db.Checkpoint(backup)
		check(t, errors.Join(err, fs.Trim(ctx, needed)))
		fill(t, db, 0, 10)
		check(t, errors.Join(db.Close(), os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(backup))))
	}
	key, value := key(10), []byte("paid")
	fs, err := pebblewal.Open(ctx, client, "orders", "orders-db", pebblewal.Options{})
	check(t, err)
	db, err := pebble.Open("orders-db", &pebble.Options{FS: fs})
	check(t, err)
	err = db.Set(key, value, pebble.Sync)
	check(t, errors.Join(err, db.Delete(key, pebble.Sync)))
	err = db.Close()
	check(t, err)
	err = fs.Close(ctx)
	check(t, err)

	fs, err = pebblewal.Open(ctx, client, "orders", dir, pebblewal.Options{})
	check(t, err)
	db, err = pebble.Open(dir, &pebble.Options{FS: fs})
	check(t, err)
	expect(t, db, 10)
}
