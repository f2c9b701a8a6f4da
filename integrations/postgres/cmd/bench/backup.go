package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// backupTool takes and restores full backups with zstd's fastest level and two jobs.
type backupTool struct {
	name       string
	repository string
	backUp     func() *exec.Cmd
	restore    func(dir string) *exec.Cmd

	backups, restores, sizes []float64
}

// backup compares with pgBackRest. Both store on the server's disk, and keep one backup.
func (b *bench) backup(ctx context.Context) (err error) {
	program, err := exec.LookPath("pgbackrest")
	if err != nil {
		return fmt.Errorf("%w; install pgBackRest", err)
	}
	site, err := drill.StartNodes(ctx, b.dir)
	if err != nil {
		return err
	}
	defer func() { err = site.Close(err) }()
	if site.Server, err = drill.StartServer(ctx, b.server()); err != nil {
		return err
	}
	fill := pgserver.Command(ctx, "pgbench", "--initialize", "--quiet", fmt.Sprint("--scale=", b.backupMB/15),
		site.Server.DSN())
	if _, err := timed(fill); err != nil {
		return err
	}
	if _, err := site.Server.Query(ctx, "CHECKPOINT"); err != nil {
		return err
	}
	if err := site.Protect(ctx, 1); err != nil {
		return err
	}
	repository := filepath.Join(site.Server.Home, "repository")
	pgBackRest := func(dir string, args ...string) *exec.Cmd {
		cmd := pgserver.Command(ctx, program, append(args, "--no-config", "--stanza=bench", "--pg1-path="+dir,
			"--repo1-path="+repository, "--lock-path="+site.Server.Home, "--log-level-file=off")...)
		cmd.Env = append(cmd.Env, "PGHOST=127.0.0.1", "PGUSER=postgres")
		return cmd
	}
	port := fmt.Sprint("--pg1-port=", site.Server.Port)
	if _, err := timed(pgBackRest(site.Server.Dir, "stanza-create", port)); err != nil {
		return err
	}
	tools := []*backupTool{{name: "btrlog", repository: filepath.Join(site.Store(), "pg.d"),
		backUp: func() *exec.Cmd {
			return site.Btrlog(ctx, "pg", "backup", "--fast", "--compress", "--jobs=2", "--keep=1", site.DSN())
		},
		restore: func(dir string) *exec.Cmd {
			return site.Btrlog(ctx, "pg", "restore", "--no-start", "--copy", "--jobs=2", dir)
		},
	}, {name: "pgBackRest", repository: repository,
		backUp: func() *exec.Cmd {
			return pgBackRest(site.Server.Dir, "backup", port, "--type=full", "--start-fast", "--compress-type=zst",
				"--compress-level=1", "--process-max=2", "--archive-check=n", "--repo1-retention-full=1")
		},
		restore: func(dir string) *exec.Cmd {
			return pgBackRest(dir, "restore", "--process-max=2", "--spool-path="+site.Server.Home)
		},
	}}
	for turn := range 2 * b.passes {
		if err := tools[(turn+turn/2)%2].measure(ctx, filepath.Join(site.Server.Home, "restored")); err != nil {
			return err
		}
	}
	b.compareBackups(tools[0], tools[1])
	return nil
}

func (b *bench) compareBackups(ours, theirs *backupTool) {
	t := stats.NewTable("\tbackup s\trestore s\tstored MB")
	for _, tool := range []*backupTool{ours, theirs} {
		t.Add("%s\t%.1f\t%.1f\t%.0f", tool.name, stats.Median(tool.backups), stats.Median(tool.restores),
			stats.Median(tool.sizes))
	}
	fmt.Printf("about %d MB from pgbench; medians of %d passes\n%v", b.backupMB, b.passes, t)
	report := func(what string, r stats.Ratio) {
		b.rows.AtMost(what+" over pgBackRest", r, 1.2, 0)
	}
	report("time of a backup", stats.Compare(ours.backups, theirs.backups))
	report("time of a restore", stats.Compare(ours.restores, theirs.restores))
	report("size of a backup", stats.Compare(ours.sizes, theirs.sizes))
}

func (t *backupTool) measure(ctx context.Context, dir string) error {
	backup, err := timed(t.backUp())
	if err != nil {
		return err
	}
	restore, err := timed(t.restore(dir))
	var size int64
	errSize := filepath.WalkDir(t.repository, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			size += info.Size()
		}
		return err
	})
	t.backups = append(t.backups, backup)
	t.restores = append(t.restores, restore)
	t.sizes = append(t.sizes, float64(size)/1e6)
	err = errors.Join(err, errSize, os.RemoveAll(dir))
	_, errSync := tool(ctx, "sync", "--file-system", t.repository)
	return errors.Join(err, errSync)
}

// timed returns the seconds that a command takes.
func timed(cmd *exec.Cmd) (float64, error) {
	began := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return time.Since(began).Seconds(), nil
}
