package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// standbyOf starts a copy of the site's server that streams from a port.
func standbyOf(ctx context.Context, site *drill.Site, port int) (*pgtest.Server, error) {
	standby, err := site.Server.Clone(ctx)
	if err != nil {
		return nil, err
	}
	if err = errors.Join(standby.Follow(port), standby.Start(ctx)); err == nil {
		err = standby.Await(ctx, "SELECT status FROM pg_stat_wal_receiver", "streaming")
	}
	if err != nil {
		return nil, errors.Join(err, standby.Close())
	}
	return standby, nil
}

// promote times the command for a standby that lacks 16 MiB of inserts.
func (b *bench) promote(ctx context.Context) error {
	var seconds []float64
	for range b.faults {
		err := withSite(2, func(b *bench, ctx context.Context, site *drill.Site) (err error) {
			if _, err := site.Server.Query(ctx, createTable); err != nil {
				return err
			}
			standby, err := standbyOf(ctx, site, site.Server.Port)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, standby.Close()) }()
			err = errors.Join(standby.Set(ctx, "primary_conninfo", ""),
				standby.Await(ctx, "SELECT count(*) FROM pg_stat_wal_receiver", "0"))
			_, errInsert := site.Server.Query(ctx, insertMiB(16))
			if err := errors.Join(err, errInsert, site.Server.Kill()); err != nil {
				return err
			}
			began := time.Now()
			_, err = site.Run(ctx, "pg", "promote", standby.Dir,
				pgtest.DSN(standby.Port, site.Server.Port)+" user=btrlog")
			seconds = append(seconds, time.Since(began).Seconds())
			if rows, _ := standby.Query(ctx, "SELECT count(*) FROM load"); err == nil && rows != "16384" {
				err = fmt.Errorf("the standby has %q rows", rows)
			}
			return err
		})(b, ctx)
		if err != nil {
			return err
		}
	}
	fmt.Printf("the median is %.2f s\n", stats.Median(seconds))
	b.atMost("seconds of the longest promote of a standby that is 16 MiB behind", stats.At(seconds, 1), 2)
	return nil
}

// serve compares how soon two standbys show the same commits, one of them behind "pg serve".
func (b *bench) serve(ctx context.Context, site *drill.Site) (err error) {
	port, err := pgtest.FreePort()
	if err != nil {
		return err
	}
	serve := drill.NewProgram("serve", func() *exec.Cmd {
		return site.Btrlog(ctx, "pg", "serve", "--no-login", "--listen", fmt.Sprint("127.0.0.1:", port))
	})
	pgbench := drill.NewProgram("pgbench", func() *exec.Cmd {
		return pgserver.Command(ctx, "pgbench", "--no-vacuum", "--client=4", "--time=3600", site.Server.DSN())
	})
	defer func() { err = errors.Join(err, drill.Kill(serve, pgbench)) }()
	_, err = pgserver.Run(ctx, "pgbench", "--initialize", "--scale=4", site.Server.DSN())
	if err := errors.Join(err, serve.Start()); err != nil {
		return err
	}
	servers := []*pgtest.Server{site.Server}
	for _, source := range []int{site.Server.Port, port} {
		standby, err := standbyOf(ctx, site, source)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, standby.Close()) }()
		servers = append(servers, standby)
	}
	var sessions []*pgconn.PgConn
	for _, server := range servers {
		c, err := server.Connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close(ctx) }() // The server is about to go.
		sessions = append(sessions, c)
	}
	if err := pgbench.Start(); err != nil {
		return err
	}
	lags, err := measureLags(ctx, sessions[0], sessions[1:], 50*b.blocks)
	if err := errors.Join(err, pgbench.Check()); err != nil {
		return err
	}
	direct, served := stats.Median(lags[0]), stats.Median(lags[1])
	fmt.Printf("p50 of the lag under pgbench: direct %.2f ms, behind serve %.2f ms\n", direct, served)
	const resolution = 0.01 // a row takes 0 or less for a failed measurement
	b.atMost("milliseconds that serve adds to the p50 of the lag", max(served-direct, resolution), 5)
	return nil
}

// measureLags returns the milliseconds from each local flush on the primary to its replay on each
// standby.
func measureLags(ctx context.Context, primary *pgconn.PgConn, standbys []*pgconn.PgConn, n int) ([][]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*pgtest.Patience)
	defer cancel()
	lags := make([][]float64, len(standbys))
	errs := make([]error, len(standbys))
	for range n {
		lsn, err := pgtest.Exec(ctx, primary,
			"SET synchronous_commit = local; SELECT pg_logical_emit_message(true, '', '')")
		if err := errors.Join(append(errs, err)...); err != nil {
			return nil, err
		}
		began := time.Now()
		var wg sync.WaitGroup
		for i, standby := range standbys {
			wg.Go(func() {
				for shown := ""; shown != "t" && errs[i] == nil; {
					if shown != "" {
						_ = retry.Sleep(ctx, 100*time.Microsecond) // The query fails too if ctx has ended.
					}
					shown, errs[i] = pgtest.Exec(ctx, standby, "SELECT pg_last_wal_replay_lsn() > '"+lsn+"'")
				}
				lags[i] = append(lags[i], time.Since(began).Seconds()*1000)
			})
		}
		wg.Wait()
		if err := retry.Sleep(ctx, 10*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return lags, errors.Join(errs...)
}
