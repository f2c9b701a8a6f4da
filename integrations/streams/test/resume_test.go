package test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/filter"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

const firstFile = "00000000000000000001.jsonl"

func batch(first, last btrlog.LSN) export.Batch {
	b := export.Batch{First: first, Last: last}
	for lsn := first; lsn <= last; lsn++ {
		b.Records = append(b.Records, btrlog.Record{LSN: lsn})
	}
	return b
}

// resumed returns a new sink, which must continue at an LSN.
func resumed(t *testing.T, folder files.Folder, at btrlog.LSN) export.Sink {
	t.Helper()
	s := files.New(folder, files.JSONLines)
	equal(t, must(s.Resume(t.Context(), btrlog.LogInfo{ID: 1, TrimBefore: 1}))(t), at)
	return s
}

func TestAStaleExporterBringsNoDeletedFileBack(t *testing.T) {
	ctx := t.Context()
	overtake := func(t *testing.T, folder files.Folder) {
		s := resumed(t, folder, 1)
		cluster.Must(t, errors.Join(s.Write(ctx, batch(1, 2)), s.Write(ctx, batch(3, 4))))
	}
	t.Run("directory", func(t *testing.T) {
		dir := t.TempDir()
		stale := resumed(t, files.InDirectory(dir), 1)
		frozen := dir + "/.unfinished-" + firstFile + "-x" // its exporter is about to link it
		cluster.Must(t, os.WriteFile(frozen, nil, 0o644))
		overtake(t, files.InDirectory(dir))
		cluster.Must(t, os.Remove(dir+"/"+firstFile))
		fails(t, stale.Write(ctx, batch(1, 3)), export.ErrRetry)
		equal(t, len(must(filepath.Glob(dir+"/*.jsonl*"))(t)), 1)
	})
	for _, when := range []string{"before the write", "during the request", "and the reply is lost"} {
		t.Run(when, func(t *testing.T) {
			bucket := memory.New(memory.Options{})
			rival := func() error {
				overtake(t, files.InStore(bucket, ""))
				return bucket.Delete(ctx, firstFile)
			}
			slow := faulty.New(bucket, faulty.Config{Delay: func(_ context.Context, op faulty.Op, key string) error {
				if when != "before the write" && op == faulty.PutIfAbsent && key == firstFile {
					return rival()
				}
				return nil
			}})
			stale := resumed(t, files.InStore(slow, ""), 1)
			rows := batch(1, 3)
			switch when {
			case "before the write":
				rows = batch(1, 1)
				cluster.Must(t, rival())
			case "and the reply is lost":
				slow.Add(faulty.Rule{Ops: faulty.PutIfAbsent, Fault: faulty.LostReply})
			}
			fails(t, stale.Write(ctx, rows), export.ErrRetry)
			equal(t, len(keys(t, bucket, "0")), 1)
		})
	}
}

func TestAMarkerSkipsNoDeletedFile(t *testing.T) {
	dir := t.TempDir()
	b := batch(1, 2)
	b.Last = 5
	cluster.Must(t, resumed(t, files.InDirectory(dir), 1).Write(t.Context(), b))
	resumed(t, files.InDirectory(dir), 6)
	cluster.Must(t, os.Remove(dir+"/"+firstFile))
	resumed(t, files.InDirectory(dir), 1)
}

func TestRestartsLeaveAStuckHoldStuck(t *testing.T) {
	t.Parallel()
	client := cluster.New(t, cluster.Three...).Client()
	dir := t.TempDir()
	ctx := cluster.Patient(t)
	add(t, client, "log", "a", "b", "c")
	const trap = "\x00"
	start := func(code string, expiry time.Duration) btrlog.Hold {
		f := must(filter.Compile(ctx, module(code), filter.Limits{Time: time.Minute}))(t)
		err := export.Run(ctx, client, "log", f.Before(files.New(files.InDirectory(dir), files.JSONLines)),
			export.Options{Hold: btrlog.Hold{Name: "lake", Expiry: expiry}})
		if (err != nil) != (code == trap) {
			t.Fatalf("the export with the filter %q returned %v; want an error exactly if the filter traps", code, err)
		}
		cluster.Must(t, f.Close(ctx))
		return must(client.Info(ctx, "log"))(t).Holds[0]
	}
	start(trap, time.Hour)
	stuck := start(trap, time.Hour)
	equal(t, stuck.From, 3)
	equal(t, start(trap, time.Hour), stuck)
	equal(t, start(trap, 0).Expiry, 0)
	atEnd := start("", 0)
	equal(t, atEnd.From, 4)
	if start("", 0) == atEnd {
		t.Fatalf("want a restart at the end of the log to renew the hold, but it is still %+v", atEnd)
	}
}

func TestLogsInMemoryAreRefused(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	o := btrlog.LogOptions{Durability: btrlog.Memory, Positions: true}
	info := c.Create(client, "log", o)
	s, _ := newSigner(t, client)
	var errs [5]error
	errs[0] = export.Run(ctx, client, "log", files.New(files.InDirectory(t.TempDir()), files.Parquet),
		export.Options{Hold: btrlog.Hold{Name: "lake"}})
	_, errs[1] = s.Resume(ctx, info)
	_, errs[2] = order.Create(ctx, client, "group", o)
	_, errs[3] = order.Create(ctx, client, "log", btrlog.LogOptions{})
	holds := must(client.Info(ctx, "log"))(t).Holds
	cluster.Must(t, client.SetHold(ctx, "log", btrlog.Hold{Name: "order"}))
	_, errs[4] = order.Open(ctx, client, "log")
	for i, err := range errs {
		t.Run(fmt.Sprint(i), func(t *testing.T) { fails(t, err, btrlog.ErrInvalid, "disk") })
	}
	equal(t, len(holds), 0)
}
