package main

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/drills/region"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	bulkLog         = "bulk"
	bulkRecordBytes = 8 << 10
)

// measureCatchUp cuts the link under load. It times the mirror from the link's return until the
// copies have all that the originals had then. A plain TCP connection then carries as many bytes
// through the link. The load goes on beside both.
func measureCatchUp(ctx context.Context, rig *region.Rig, rows *stats.Rows) error {
	if err := rig.East.Does("log", "create", bulkLog)(ctx); err != nil {
		return err
	}
	d, err := region.StartSteadyLoad(ctx, rig)
	defer d.Stop()
	if err != nil {
		return err
	}
	before, err := rig.East.Tails(ctx)
	if err != nil {
		return err
	}
	hadObjects, err := rig.West.ObjectBytes(ctx, "")
	if err != nil {
		return err
	}
	rig.CutLink()
	rig.Say("the link is cut for %v", *outage)
	if err := writeBulk(ctx, rig); err != nil {
		return err
	}
	after, err := rig.East.Tails(ctx)
	if err != nil {
		return err
	}
	rig.MendLink()
	rig.Say("the link is back")
	began := time.Now()
	ticks := readTicks()
	frames := rig.Network.Counts().Sent
	if err := rig.West.AwaitTails(ctx, map[string]btrlog.LSN{bulkLog: 1}); err != nil {
		return err
	}
	rig.Say("the first record has arrived")
	if err := rig.West.AwaitTails(ctx, map[string]btrlog.LSN{bulkLog: after[bulkLog]}); err != nil {
		return err
	}
	rig.Say("the largest log has caught up")
	if err := rig.West.AwaitTails(ctx, after); err != nil {
		return err
	}
	mirrored := time.Since(began)
	rig.Say("all logs have caught up with %d frames, and the cores were %.0f %% busy",
		rig.Network.Counts().Sent-frames, ticks.busyPercent())
	objects, err := rig.West.ObjectBytes(ctx, "")
	if err != nil {
		return err
	}
	objects -= hadObjects
	records, err := recordBytes(ctx, rig.West, before, after)
	if err != nil {
		return err
	}
	rig.Say("the mirror has copied %d MB of records and %d MB of objects in %v", records/1e6, objects/1e6, mirrored)
	ticks = readTicks()
	frames = rig.Network.Counts().Sent
	plain, err := timePlainCopy(rig, records+objects)
	rig.Say("a plain copy has taken %v and %d frames, and the cores were %.0f %% busy",
		plain, rig.Network.Counts().Sent-frames, ticks.busyPercent())
	ratio := stats.Ratio{Ratio: plain.Seconds() / mirrored.Seconds()}
	rows.AtLeast("rate of catching up, over that of a plain copy", ratio, 0.6, 0)
	return err
}

// writeBulk lasts for the outage. The other programs write so little that round trips would
// dominate both rates.
func writeBulk(ctx context.Context, rig *region.Rig) error {
	writer, err := rig.East.Client.OpenWriter(ctx, bulkLog, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	record := make([]byte, bulkRecordBytes)
	began := time.Now()
	for written := 0; time.Since(began) < *outage; written += len(record) {
		due := began.Add(time.Duration(float64(written) / float64(*bulkRate) * float64(time.Second)))
		if err := retry.Sleep(ctx, time.Until(due)); err != nil {
			return err
		}
		_, _ = rand.Read(record) // it never fails
		if _, err := writer.Append(ctx, record); err != nil {
			return err
		}
	}
	return writer.Close(ctx)
}

// recordBytes returns the size of the records between two sets of tails.
func recordBytes(ctx context.Context, r *region.Region, before, after map[string]btrlog.LSN) (bytes int64, _ error) {
	for name, last := range after {
		reader, err := r.Client.OpenReader(ctx, name)
		if err != nil {
			return 0, err
		}
		from := max(before[name]+1, reader.Info().TrimBefore)
		if from > last {
			continue
		}
		for record, err := range reader.CrossingGaps(region.IgnoreGap).ScanStored(ctx, from, last) {
			if err != nil {
				return 0, err
			}
			bytes += int64(len(record.Data))
		}
	}
	return bytes, nil
}

// timePlainCopy sends bytes from the east to the west, through one new TCP connection.
func timePlainCopy(rig *region.Rig, bytes int64) (time.Duration, error) {
	var listener net.Listener
	err := rig.East.Host.In(func() (err error) {
		listener, err = net.Listen("tcp", rig.East.Host.IP+":0")
		return err
	})
	if err != nil {
		return 0, err
	}
	defer func() { _ = listener.Close() }() // it has served its one connection
	go sendZeros(listener, bytes)
	began := time.Now()
	var conn net.Conn
	err = rig.West.Host.In(func() (err error) {
		conn, err = net.Dial("tcp", listener.Addr().String())
		return err
	})
	if err != nil {
		return 0, err
	}
	_, err = io.CopyN(io.Discard, conn, bytes)
	return time.Since(began), errors.Join(err, conn.Close())
}

// sendZeros leaves it to the receiver to notice a failure.
func sendZeros(listener net.Listener, bytes int64) {
	conn, err := listener.Accept()
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	block := make([]byte, 1<<20)
	for ; bytes > 0 && err == nil; bytes -= int64(len(block)) {
		_, err = conn.Write(block[:min(bytes, int64(len(block)))])
	}
}
