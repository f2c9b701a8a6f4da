package databases

import (
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

//go:embed shim/delay.c
var delaySource string

var tps = regexp.MustCompile(`tps = ([0-9.]+)`)

// openPostgres prepares pgbench's default transaction at scale 16. A block lasts one second.
func openPostgres(ctx context.Context, t *testbed, p place) (block, error) {
	if p.way == client || p.way == bookKeeper {
		return nil, nil // PostgreSQL can write its WAL only to files.
	}
	h, wal, err := t.host(ctx, p)
	if err != nil {
		return nil, err
	}
	var env []string
	if p.way == injected {
		library := h.Path("delay.so")
		cc := exec.CommandContext(ctx, "cc", "-shared", "-fPIC", "-O2", "-o", library,
			fmt.Sprintf("-DDELAY_NS=%d", t.calibrate(p.latency).Nanoseconds()), "-x", "c", "-")
		cc.Stdin = strings.NewReader(delaySource)
		if out, err := cc.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("compiling the delay: %w\n%s", err, out)
		}
		env = []string{"LD_PRELOAD=" + library}
	}
	if err := h.InitPostgres(ctx, wal); err != nil {
		return nil, err
	}
	// The tables fit in memory, and no checkpoint or vacuum runs during another database's block.
	err = h.StartPostgres(ctx, env, "shared_buffers=512MB", "checkpoint_timeout=1d", "autovacuum=off")
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, h.Output())
	}
	if _, err := h.Run(ctx, "pgbench", "--initialize", "--scale=16", "--quiet"); err != nil {
		return nil, err
	}
	// The first change of a page after a checkpoint logs the whole page. The update gets the
	// database past that phase. The short blocks alone would never get past it.
	_, err = h.Psql(ctx, "CHECKPOINT", "UPDATE pgbench_accounts SET abalance = 0 WHERE aid % 50 = 0")
	return func(ctx context.Context, clients int) (float64, error) {
		out, err := h.Run(ctx, "pgbench", "--no-vacuum", "--protocol=prepared", "--time=1",
			"--client", strconv.Itoa(clients))
		if err != nil {
			return 0, fmt.Errorf("%w\n%s", err, h.Output())
		}
		match := tps.FindStringSubmatch(out)
		if match == nil {
			return 0, fmt.Errorf("pgbench printed no rate:\n%s", out)
		}
		return strconv.ParseFloat(match[1], 64)
	}, err
}
