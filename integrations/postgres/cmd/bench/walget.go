package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const segmentBytes = 16 << 20

func segmentName(lsn postgres.LSN) string {
	return postgres.Identity{SegmentBytes: segmentBytes}.SegmentName(1, lsn)
}

// fetcher is one way to get the WAL. Like a restore_command, it runs one process for each file.
type fetcher struct {
	name  string
	files []string
	fetch func(file, to string) (string, error)

	rate, cpu []float64
}

func (b *bench) walGet(ctx context.Context, site *drill.Site) error {
	segments, err := b.writeWAL(ctx, site)
	if err != nil {
		return err
	}
	objects, err := awaitArchive(ctx, site, int64(len(segments)-1)*segmentBytes)
	if err != nil {
		return err
	}
	fmt.Printf("%d segments in %d objects of a file:// store; no server; cold cache; medians of %d passes\n",
		len(segments), len(objects), b.passes)
	ours := &fetcher{name: "wal-get", files: segments, fetch: func(file, to string) (string, error) {
		return site.Run(ctx, "pg", "wal-get", file, to)
	}}
	plain := &fetcher{name: "cp", files: objects, fetch: func(file, to string) (string, error) {
		return pgserver.Run(ctx, "/bin/cp", "--reflink=never", file, to)
	}}
	// The comparison has its own pass, because it would give the prefetcher extra time.
	to := filepath.Join(site.Dir, "RECOVERYXLOG")
	for _, name := range segments {
		if _, err := ours.fetch(name, to); err != nil {
			return err
		}
		_, err := tool(ctx, "cmp", to, filepath.Join(site.Server.Dir, "pg_wal", name))
		if err := errors.Join(err, os.Remove(to)); err != nil {
			return err
		}
	}
	fmt.Println("each segment equals the server's, byte for byte")
	both := []*fetcher{ours, plain}
	for turn := range 2 * b.passes {
		if err := evict(ctx, site); err != nil {
			return err
		}
		if err := both[turn%2].pass(to); err != nil {
			return err
		}
	}
	for _, f := range both {
		fmt.Printf("%-8s %6.0f MB/s, %4.0f µs of the machine's CPU per MB\n",
			f.name, stats.Median(f.rate), stats.Median(f.cpu))
	}
	rate := stats.Compare(ours.rate, plain.rate)
	b.rows.AtLeast("wal-get over cp", rate, 0.8, 0)
	return nil
}

// writeWAL fills the log and then kills the server and the receiver. It returns the names of the
// complete segments.
func (b *bench) writeWAL(ctx context.Context, site *drill.Site) (segments []string, err error) {
	if err := site.Server.Set(ctx, "wal_keep_size", fmt.Sprint(2*b.walMiB+256, "MB")); err != nil {
		return nil, err
	}
	text, err := site.Server.Query(ctx, createTable, "SELECT pg_current_wal_lsn()")
	if err != nil {
		return nil, err
	}
	next, err := postgres.ParseLSN(text)
	if err != nil {
		return nil, err
	}
	for len(segments)*segmentBytes < b.walMiB<<20 {
		text, err := site.Server.Query(ctx, "TRUNCATE load", insertMiB(32), "SELECT flush_lsn FROM pg_stat_replication")
		if err != nil {
			return nil, err
		}
		end, err := postgres.ParseLSN(text)
		if err != nil {
			return nil, err
		}
		for ; next/segmentBytes < end/segmentBytes; next += segmentBytes {
			segments = append(segments, segmentName(next))
		}
	}
	return segments, errors.Join(site.Server.Kill(), drill.Kill(site.Receivers...))
}

// awaitArchive returns the files of the archived segments once they have reached the given size.
func awaitArchive(ctx context.Context, site *drill.Site, size int64) (objects []string, err error) {
	err = pgtest.Poll(ctx, "the nodes to archive the WAL", func() (bool, error) {
		objects = nil
		missing := size
		err := fs.WalkDir(os.DirFS(site.Store()), ".", func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !strings.HasPrefix(path, "arch") {
				return err
			}
			// The other files are metadata and unfinished uploads.
			if info, err := entry.Info(); err == nil && info.Size() > segmentBytes/2 && entry.Name()[0] != '.' {
				objects, missing = append(objects, filepath.Join(site.Store(), path)), missing-info.Size()
			}
			return nil
		})
		return missing <= 0, err
	})
	return objects, err
}

// evict removes the files of the store and the nodes from the page cache; dd calls posix_fadvise.
// The cache of a disk or a hypervisor is out of reach.
func evict(ctx context.Context, site *drill.Site) error {
	if _, err := tool(ctx, "sync", "--file-system", site.Dir); err != nil {
		return err
	}
	// A prefetcher may be removing its directory, which would make find fail.
	_, err := tool(ctx, "find", site.Dir, "-ignore_readdir_race", "-name", ".btrlog-prefetch", "-prune", "-o",
		"-type", "f", "-size", "+1M", "-exec", "dd", "if={}", "iflag=nocache", "count=0", "status=none", ";")
	return err
}

func (f *fetcher) pass(to string) error {
	var megabytes float64
	began := time.Now()
	used, err := usageDuring(func() error {
		for _, file := range f.files {
			if _, err := f.fetch(file, to); err != nil {
				return err
			}
			info, err := os.Stat(to)
			if err := errors.Join(err, os.Remove(to)); err != nil {
				return err
			}
			megabytes += float64(info.Size()) / 1e6
		}
		return nil
	})
	if err != nil {
		return err
	}
	// The nodes may serve the last 64 MiB from their own memory.
	if used.readMB < megabytes-(64<<20+segmentBytes)/1e6 {
		return fmt.Errorf("the cache was not cold: %s read %.0f of %.0f MB from a disk; choose another -dir",
			f.name, used.readMB, megabytes)
	}
	f.rate = append(f.rate, megabytes/time.Since(began).Seconds())
	f.cpu = append(f.cpu, float64(used.busy.Microseconds())/megabytes)
	return nil
}
