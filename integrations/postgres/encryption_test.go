package postgres

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/objstore"
)

// A base backup does not pass through the log, so it needs its own encryption.
func TestKeysCoverBackupsAndWAL(t *testing.T) {
	const marker = "a marker in a data file"
	v := newVault(t, pgtest.Options{})
	leaks := func(prefix string) (found bool) {
		for _, key := range v.keys(prefix) {
			body, _, err := objstore.ReadAll(v.ctx, v.Store.Store, key, objstore.MaxBodyBytes)
			v.check(err)
			found = found || bytes.Contains(body, []byte(marker))
		}
		return found
	}
	v.check(v.db.WriteFile("ballast", strings.Repeat(marker, partBytes/len(marker)))) // fills a part
	if !leaks(v.backup().ID) {
		t.Fatal("the search misses the marker in an unencrypted backup")
	}

	v.unfollow()
	keyless, file := v.client, filepath.Join(pgtest.TempDir(t), "keys")
	v.exits(0, "/", "key", "new", file)
	keys, err := btrlog.LoadKeyRing(file)
	v.check(errors.Join(err, keyless.Delete(v.ctx, vaultLog)))
	v.client = v.Client(func(c *btrlog.Config) { c.Root, c.Keys = vaultRoot, keys })
	_, err = v.client.Create(v.ctx, vaultLog, btrlog.LogOptions{Positions: true})
	v.check(err)
	v.follow(v.db)
	v.insert(1)
	if leaks(v.backup().ID) {
		t.Error("the backup of an encrypted log contains the marker")
	}
	_, err = encrypt.PrepareFile(file, time.Now())
	v.check(err)
	_, err = encrypt.RotateFile(file, time.Now()) // as root, this must keep the file's owner
	v.check(err)
	v.insert(2)
	v.restores("1 2", "--key-file", file)

	v.says(v.exits(4, "/", "pg", "restore", pgtest.TempDir(t)), "--key-file")
	v.says(v.exits(255, pgtest.TempDir(t), "pg", "wal-get", "000000010000000000000001", "x"), "has no keys")
	r, err := NewReceiver(keyless, ReceiverConfig{DSN: v.db.DSN(), Log: vaultLog})
	v.check(err)
	v.fails(r.Run(v.ctx), btrlog.ErrKey)
}
