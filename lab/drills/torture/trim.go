//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

const (
	trimmedSuffix = "-trimmed" // in the name of a log whose writer trims it
	trimPause     = time.Second
	trimKeeps     = 100 // records
)

func isTrimmed(log string) bool { return strings.HasSuffix(log, trimmedSuffix) }

// trimBehind trims the log while its writer lives, as a database does after each checkpoint.
func (wr *writing) trimBehind(writer *btrlog.Writer) {
	for {
		select {
		case <-writer.Done():
			return
		case <-wr.ctx.Done():
			return
		case <-time.After(trimPause):
		}
		if err := wr.trim(writer); err != nil {
			fmt.Fprintln(os.Stderr, "trim:", err)
		}
	}
}

// trim records the oldest records in the history, and then trims them.
func (wr *writing) trim(writer *btrlog.Writer) error {
	ctx, cancel := context.WithTimeout(wr.ctx, readLimit)
	defer cancel()
	committed := writer.Info().Committed
	info, err := wr.w.client.Info(ctx, wr.log)
	if err != nil || committed <= info.TrimBefore+trimKeeps {
		return err
	}
	r, err := wr.w.client.OpenReader(ctx, wr.log)
	if err != nil {
		return err
	}
	last := committed - trimKeeps
	for rec, err := range r.Scan(ctx, info.TrimBefore, last) {
		if err != nil {
			return err
		}
		number, bad := checkRecord(rec.Data)
		wr.w.rec.Return(history.Event{Op: history.Trimmed, Log: wr.log, LSN: uint64(rec.LSN), Val: number, Bad: bad})
	}
	return writer.Trim(ctx, last+1)
}
