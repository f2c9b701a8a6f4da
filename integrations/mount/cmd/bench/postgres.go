package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// postgres starts a server under a mount whose log is as short as possible.
func (r *run) postgres(settings ...string) (*testbed.Postgres, *testbed.Mount) {
	c := r.cluster()
	m := c.Mount("log", testbed.Mountpoint(r), "--keep", "0")
	pg := testbed.InitPostgres(r, m)
	m.Stop()
	m = c.Mount("log", m.Dir, pg.ServerFlags(settings...)...)
	pg.AwaitReady()
	pg.Start("pgbench", "-iq", "-s", "10").Succeed()
	return pg, m
}

// walBytes compares the records that the mount appends with the WAL that the server generates.
func walBytes(r *run) {
	measure := func(title string, clients int, enough func(wal, files int64) bool, settings ...string) {
		pg, m := r.postgres(settings...)
		before, walBefore, largest := m.Status(), pg.WALBytes(), 0.0
		bench := pg.Start("pgbench", "-n", "-c", strconv.Itoa(clients), "-T", "86400")
		for s := before; !enough(pg.WALBytes()-walBefore, s.FileBytes); s = m.Status() {
			if largest = max(largest, float64(s.LogBytes)/float64(s.FileBytes)); bench.Exited() {
				r.Fatalf("pgbench has exited")
			}
			time.Sleep(250 * time.Millisecond)
		}
		bench.Kill()
		wal, s := pg.WALBytes()-walBefore, m.Status()
		fmt.Printf("%s\n  %d MiB of WAL, %d MiB of files, %d MiB carried; the log was at most %.2f times the files\n",
			title, wal>>20, s.FileBytes>>20, (s.CarriedBytes-before.CarriedBytes)>>20, largest)
		r.atMost(fmt.Sprint("bytes to the log per byte of WAL, clients=", clients),
			float64(s.AppendedBytes-before.AppendedBytes)/float64(wal), 1.2)
		r.cleanUp()
	}
	measure("pgbench, 1 client, default settings", 1, func(wal, _ int64) bool { return wal >= 4<<20 })
	measure("pgbench, 8 clients, max_wal_size="+*maxWAL+", segments recycled and the log trimmed", 8,
		func(wal, files int64) bool { return wal >= 7*files }, "max_wal_size="+*maxWAL)
}

// restart measures the longest transaction while the daemon is restarted.
func restart(r *run) {
	const restarts = 10
	pg, m := r.postgres()
	bench := pg.Start("pgbench", "-n", "-c", "4", "-T", "15", "--log")
	for range restarts {
		time.Sleep(time.Second)
		check(r, m.Restart())
	}
	if bench.Exited() {
		r.Fatalf("pgbench ended before the last restart")
	}
	bench.Succeed()
	text, err := os.ReadFile(filepath.Join(filepath.Dir(pg.Data), fmt.Sprint("pgbench_log.", bench.Pid)))
	check(r, err)
	var times []time.Duration
	for line := range strings.Lines(string(text)) {
		micros, err := strconv.Atoi(strings.Fields(line)[2]) // A failed transaction has a word here.
		check(r, err)
		times = append(times, time.Duration(micros)*time.Microsecond)
	}
	fmt.Printf("%d restarts under pgbench, 4 clients\n  %d transactions, none failed, p50 %v\n",
		restarts, len(times), stats.At(times, 0.5))
	r.atMost("longest transaction in seconds", stats.At(times, 1).Seconds(), 1)
}

// pgbench returns the transactions a second.
func (r *run) pgbench(pg *testbed.Postgres, clients, seconds string) (rate float64) {
	_, result, _ := strings.Cut(pg.Start("pgbench", "-n", "-c", clients, "-T", seconds).Succeed(), "tps = ")
	_, err := fmt.Sscan(result, &rate)
	check(r, err)
	return rate
}
