package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

func (b *bench) shutdown(ctx context.Context, site *drill.Site) error {
	fmt.Printf("%d fast shutdowns while 8 clients commit without a pause\n", b.stops)
	var seconds []float64
	complete := 0
	for range b.stops {
		took, err := stopUnderLoad(ctx, site)
		if err != nil {
			return err
		}
		seconds = append(seconds, took.Seconds())
		// Check the log before the restart. Afterwards, the receiver would fetch whatever it has
		// missed.
		dump, err := dumpFromCheckpoint(ctx, site)
		if err != nil {
			return err
		}
		if strings.Count(dump, "rmgr: ") == 1 && strings.Contains(dump, "desc: CHECKPOINT_SHUTDOWN") {
			complete++
		} else {
			fmt.Printf("pg_waldump shows this from the server's last checkpoint:\n%s", dump)
		}
		if err := site.Server.Start(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("the median is %.2f s\n", stats.Median(seconds))
	b.atMost("seconds of the longest shutdown", slices.Max(seconds), 5)
	b.rows.None("shutdowns after which the log did not end with their checkpoint", int64(b.stops-complete))
	return nil
}

func stopUnderLoad(ctx context.Context, site *drill.Site) (time.Duration, error) {
	var ledger drill.Clients
	defer ledger.Start(ctx, site.Server, 8)()
	if err := ledger.AwaitMore(ctx, site, 2000); err != nil {
		return 0, err
	}
	began := time.Now()
	err := site.Server.Stop()
	return time.Since(began), err
}

var checkpointLine = regexp.MustCompile(`Latest checkpoint location: +(\S+)`)

// dumpFromCheckpoint runs pg_waldump on the log's WAL, from the stopped server's last checkpoint.
func dumpFromCheckpoint(ctx context.Context, site *drill.Site) (string, error) {
	control, err := pgserver.Run(ctx, "pg_controldata", site.Server.Dir)
	if err != nil {
		return "", err
	}
	match := checkpointLine.FindStringSubmatch(control)
	if match == nil {
		return "", fmt.Errorf("pg_controldata names no checkpoint:\n%s", control)
	}
	checkpoint, err := postgres.ParseLSN(match[1])
	if err != nil {
		return "", err
	}
	dir, err := pgtest.MkdirTemp(site.Dir)
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	var exit *exec.ExitError
	for lsn := checkpoint; ; lsn += segmentBytes {
		_, err := site.Run(ctx, "pg", "wal-get", segmentName(lsn), filepath.Join(dir, segmentName(lsn)))
		if errors.As(err, &exit) && exit.ExitCode() == 1 {
			break
		} else if err != nil {
			return "", err
		}
	}
	dump, err := pgserver.Run(ctx, "pg_waldump", "--path", dir, "--start", checkpoint.String())
	if errors.As(err, &exit) { // It reports the end of the WAL as an error.
		return dump, nil
	}
	return dump, err
}
