package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/region"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	appendBlocks = 20
	appendEvery  = time.Millisecond
	// The first appends of a block are not timed, because its reader has just been woken.
	warmAppends  = 300
	timedAppends = 500
)

// readLog is a log in the east, and the one process in the west that reads it.
type readLog struct {
	writer *btrlog.Writer
	reader *process.Process
}

// measureAppends compares a log that a mirror copies with one that 'btrlog log follow' reads. Their
// blocks take turns, and each reader is frozen during the blocks of the other.
func measureAppends(ctx context.Context, rig *region.Rig, rows *stats.Rows) error {
	mirrored, err := newReadLog(ctx, rig, "mirrored", rig.West.Inbound("run", "mirrored"))
	if err != nil {
		return err
	}
	defer mirrored.reader.Kill()
	follow := []string{"log", "follow", "--nodes", rig.East.Addresses(), "followed"}
	followed, err := newReadLog(ctx, rig, "followed", follow)
	if err != nil {
		return err
	}
	defer followed.reader.Kill()
	if err := rig.West.AwaitTails(ctx, map[string]btrlog.LSN{"mirrored": 0}); err != nil {
		return err
	}
	for _, size := range []int{128, 2000, 8 << 10} {
		var with, without []float64
		for range appendBlocks {
			followed.reader.Pause()
			a, err := mirrored.medianAppend(ctx, size)
			if err != nil {
				return err
			}
			tails := map[string]btrlog.LSN{"mirrored": mirrored.writer.Committed()}
			if err := rig.West.AwaitTails(ctx, tails); err != nil {
				return err
			}
			mirrored.reader.Pause()
			b, err := followed.medianAppend(ctx, size)
			if err != nil {
				return err
			}
			with = append(with, a)
			without = append(without, b)
		}
		ratio := stats.Compare(with, without)
		rig.Say("%d bytes: %.0f µs with a mirror, and %.0f µs with a follower", size, ratio.A, ratio.B)
		rows.AtMost(fmt.Sprintf("p50 of an append of %d bytes with a mirror, over a follower", size), ratio, 1.1, 0)
	}
	if followed.reader.Exited() {
		return fmt.Errorf("the follower has ended: %s", followed.reader.Tail())
	}
	return nil
}

func newReadLog(ctx context.Context, rig *region.Rig, name string, readerArgs []string) (l readLog, err error) {
	if err := rig.East.Does("log", "create", name)(ctx); err != nil {
		return l, err
	}
	if l.writer, err = rig.East.Client.OpenWriter(ctx, name, btrlog.WriterOptions{}); err != nil {
		return l, err
	}
	discard, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return l, err
	}
	defer func() { _ = discard.Close() }() // the reader has its own copy
	cmd := rig.West.Command(readerArgs...)
	cmd.Stdout = discard
	l.reader, err = rig.West.Start(cmd)
	return l, err
}

// medianAppend wakes the log's reader, and times one block of synced appends in microseconds.
func (l readLog) medianAppend(ctx context.Context, size int) (float64, error) {
	l.reader.Resume()
	defer loadgen.Pace()()
	record := make([]byte, size)
	var times []float64
	began := time.Now()
	for i := range warmAppends + timedAppends {
		loadgen.Sleep(time.Until(began.Add(time.Duration(i) * appendEvery)))
		sent := time.Now()
		if err := region.Commit(ctx, l.writer, record); err != nil {
			return 0, err
		}
		times = append(times, time.Since(sent).Seconds()*1e6)
	}
	return stats.Median(times[warmAppends:]), nil
}
