package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	createTable = "CREATE TABLE load (id bigint, filler text)"
	// insertRow does little besides its commit, so it shows the standby's cost most clearly.
	insertRow = "INSERT INTO load VALUES (1, repeat('x', 100))"
)

// block is the result of one short measurement.
type block struct {
	units float64 // commits
	took  time.Duration
	p99   float64 // in microseconds
}

// series has one value for each block of a contender.
type series struct {
	rate, p99 []float64
	cpu       []float64 // the standby's microseconds for each unit
	busy      []float64 // the machine's CPU usage, in percent
}

// interleave gives the contenders turns in rotating order, and discards the first turn of each.
//
// A standby runs only during its own blocks. Work that it defers, such as archiving or replay,
// therefore slows its own next block and never a rival's.
func (b *bench) interleave(
	ctx context.Context, all []*contender, measure func(*pgtest.Server) (block, error),
) ([]series, error) {
	results := make([]series, len(all))
	for turn := range b.blocks + 1 {
		for offset := range all {
			i := (turn + offset) % len(all)
			c, s := all[i], &results[i]
			if _, err := tool(ctx, "sync", "--file-system", b.dir); err != nil {
				return nil, err
			}
			cpu := cpuTime(c.pids)
			if err := c.signal(syscall.SIGCONT); err != nil {
				return nil, err
			}
			var result block
			used, err := usageDuring(func() (err error) {
				result, err = measure(c.primary)
				return err
			})
			if err := errors.Join(err, c.signal(syscall.SIGSTOP)); err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
			if turn > 0 {
				s.rate, s.p99 = append(s.rate, result.units/result.took.Seconds()), append(s.p99, result.p99)
				s.cpu = append(s.cpu, float64((cpuTime(c.pids)-cpu).Microseconds())/result.units)
				s.busy = append(s.busy, used.percentBusy())
			}
		}
	}
	return results, nil
}

// targetFor returns the bound for targetRival. For other rivals it returns 0, which means none.
func targetFor(rival *contender, bound float64) float64 {
	if rival.name == targetRival {
		return bound
	}
	return 0
}

func (b *bench) commits(ctx context.Context) error {
	scratch, err := pgtest.MkdirTemp("")
	if err != nil {
		return err
	}
	fmt.Printf("pgbench inserts one row per commit in a closed loop; medians of %d blocks of 1 s\n", b.blocks)
	return b.withContenders(ctx, func(all []*contender) error {
		for _, clients := range []int{1, 16} {
			results, err := b.interleave(ctx, all, func(s *pgtest.Server) (block, error) {
				return commitBlock(ctx, s, scratch, clients)
			})
			if err != nil {
				return err
			}
			load := fmt.Sprint("clients=", clients)
			t := stats.NewTable(load + "\tcommits/s\tp99 µs\tstandby CPU µs/commit\tCPUs busy")
			for i, s := range results {
				t.Add("%s\t%.0f\t%.0f\t%.0f\t%.0f%%",
					all[i].name, stats.Median(s.rate), stats.Median(s.p99), stats.Median(s.cpu), stats.Median(s.busy))
			}
			fmt.Print("\n", t)
			for i := 1; i < len(all); i++ {
				rate := stats.Compare(results[0].rate, results[i].rate)
				p99 := stats.Compare(results[0].p99, results[i].p99)
				against := fmt.Sprintf("with %d in flight, over %s", clients, all[i].name)
				b.rows.AtLeast("commits/s "+against, rate, targetFor(all[i], 0.9), targetFor(all[i], 1))
				b.rows.AtMost("p99 of a commit "+against, p99, targetFor(all[i], 1.2), 0)
			}
		}
		return nil
	})
}

func commitBlock(ctx context.Context, server *pgtest.Server, scratch string, clients int) (block, error) {
	script, prefix := filepath.Join(scratch, "script.sql"), filepath.Join(scratch, "latency")
	if err := errors.Join(os.WriteFile(script, []byte(insertRow), 0o644), pgserver.Chown(script)); err != nil {
		return block{}, err
	}
	out, err := pgserver.Run(ctx, "pgbench", "--no-vacuum", "--protocol=prepared", "--time=1", "--file", script,
		"--client", strconv.Itoa(clients), "--log", "--log-prefix", prefix, server.DSN())
	if err != nil {
		return block{}, err
	}
	var rate float64
	_, summary, _ := strings.Cut(out, "\ntps = ")
	logs, _ := filepath.Glob(prefix + ".*")
	if _, err := fmt.Sscan(summary, &rate); err != nil || rate <= 0 || len(logs) != 1 {
		return block{}, fmt.Errorf("pgbench reported no commits:\n%s", out)
	}
	text, err := os.ReadFile(logs[0])
	if err != nil {
		return block{}, err
	}
	var latencies []float64
	for line := range strings.Lines(string(text)) {
		var client, number, latency int
		if _, err := fmt.Sscan(line, &client, &number, &latency); err != nil {
			return block{}, fmt.Errorf("pgbench logged %q: %w", line, err)
		}
		latencies = append(latencies, float64(latency))
	}
	n := float64(len(latencies))
	return block{n, time.Duration(n / rate * float64(time.Second)), stats.At(latencies, 0.99)}, os.Remove(logs[0])
}
