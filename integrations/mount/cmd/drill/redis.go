//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// redis keeps its whole directory on the mount. Its append-only file begins with a snapshot, which
// serves as the backup.
type redis struct{ *site }

func (d redis) cli(ctx context.Context, args ...string) (string, error) {
	return d.Run(ctx, "redis-cli", append([]string{"-e", "-s", d.Path("socket")}, args...)...)
}

func (d redis) page() page {
	text, err := recipe.Find(guide, "redis-server --dir")
	return page{d.site, text, err, `redis-cli() { command redis-cli -e -s "$PWD/socket" "$@"; }
		redis-server() { exec redis-server "$@" --port 0 --unixsocket "$PWD/socket" --auto-aof-rewrite-percentage 0 ` +
		d.mode.pick("", "--appendfsync no") + "; }"}
}

func (d redis) create(ctx context.Context) error {
	return d.page().serve(ctx, "run", func() error {
		_, err := d.cli(ctx, "HLEN", "ledger") // It fails while the server is loading.
		return err
	})
}

func (d redis) connect(ctx context.Context) (ledger.Session, error) {
	// redis-cli would report a lost connection only on its error output, and wait for more input.
	cmd := d.Command(ctx, "bash", "-c", `exec redis-cli -s "$PWD/socket" 2>&1`)
	return newShell(cmd, "HSET ledger %d %s")
}

func (d redis) save(ctx context.Context) error {
	if err := d.deleteLogs(ctx); err != nil {
		return err
	}
	var info string
	err := d.Await(ctx, "the rewrite to end", func() (err error) {
		info, err = d.cli(ctx, "INFO", "persistence")
		if err == nil && !strings.Contains(info, "aof_rewrite_in_progress:0") {
			return errors.New("it is still running")
		}
		return err
	})
	if err == nil && !strings.Contains(info, "aof_last_bgrewrite_status:ok") {
		return fmt.Errorf("the rewrite failed:\n%s", info)
	}
	return err
}

// deleteLogs starts a rewrite and does not wait, so the host may die in the middle of it.
func (d redis) deleteLogs(ctx context.Context) error { return d.page().run(ctx, "snapshot") }

func (d redis) restore(ctx context.Context) error { return d.create(ctx) }

func (d redis) rows(ctx context.Context) (string, error) { return d.cli(ctx, "HGETALL", "ledger") }
