package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// system is a way to run SQLite.
type system struct {
	name string
	// create starts a host with a new database, whose empty table is safe from the host's loss.
	create func(s *site, database string) (*host, error)
	// restore returns the command that writes a database to a file. It is nil if nothing survives.
	restore func(s *site, database, file string) *exec.Cmd
}

var (
	extension = system{
		name:    "BtrLog",
		create:  func(s *site, database string) (*host, error) { return createOnLog(s, database, "") },
		restore: restoreFromLog,
	}
	// Litestream's makers recommend NORMAL, with which a commit waits for no disk.
	litestreamNormal = underLitestream("NORMAL")
	litestreamFull   = underLitestream("FULL")
	plain            = system{
		name:   "plain SQLite, synchronous=FULL",
		create: func(s *site, _ string) (*host, error) { return createLocally(s, "FULL") },
	}
)

// openOnLog starts a host that uses the extension, with more parameters for the URI.
func openOnLog(s *site, database, parameters string) (*host, error) {
	return openWith(s, rig.Library("btrlog_sqlite.so"), database, parameters)
}

func openWith(s *site, library, database, parameters string) (*host, error) {
	h, err := s.newHost()
	if err != nil {
		return nil, err
	}
	uri := fmt.Sprintf("file:%s?vfs=btrlog&nodes=%s&log=%s%s",
		h.file(), strings.Join(s.nodes.Addresses(), ","), database, parameters)
	h.client, err = startClient(uri, library)
	return h, err
}

func createOnLog(s *site, database, parameters string) (*host, error) {
	return createWith(s, rig.Library("btrlog_sqlite.so"), database, parameters)
}

func createWith(s *site, library, database, parameters string) (*host, error) {
	if _, err := timeCommand(s.command("log", "create", "--kind", "sqlite", database)); err != nil {
		return nil, err
	}
	h, err := openWith(s, library, database, parameters)
	if err != nil {
		return nil, err
	}
	return h, h.createTable("FULL")
}

func restoreFromLog(s *site, database, file string) *exec.Cmd {
	return s.command("sqlite", "restore", database, file)
}

func (s *site) command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.nodes.Program, args...)
	cmd.Env = append(process.Environ(bucket.Env...), "BTRLOG_NODES="+strings.Join(s.nodes.Addresses(), ","))
	return cmd
}

func createLocally(s *site, synchronous string) (*host, error) {
	h, err := s.newHost()
	if err != nil {
		return nil, err
	}
	if h.client, err = startClient(h.file()); err != nil {
		return nil, err
	}
	return h, h.createTable(synchronous)
}

func underLitestream(synchronous string) system {
	return system{
		name: "Litestream, synchronous=" + synchronous,
		create: func(s *site, database string) (*host, error) {
			h, err := createLocally(s, synchronous)
			if err != nil {
				return nil, err
			}
			return h, startLitestream(s, h, database)
		},
		restore: func(s *site, database, file string) *exec.Cmd {
			return litestreamCommand("restore", "-o", file, replicaURL(s, database))
		},
	}
}

func replicaURL(s *site, database string) string {
	return fmt.Sprintf("s3://litestream/%s?endpoint=%s&region=us-east-1&forcePathStyle=true", database, s.endpoint)
}

func litestreamCommand(args ...string) *exec.Cmd {
	cmd := exec.Command(*litestream, args...)
	// The user's LITESTREAM_ and AWS_ variables could change its settings, or name a real store.
	cmd.Env = bucket.Env
	return cmd
}

// startLitestream starts it without a configuration file, and waits for its first upload.
func startLitestream(s *site, h *host, database string) (err error) {
	if h.sidecar, err = process.Start(litestreamCommand("replicate", h.file(), replicaURL(s, database))); err != nil {
		return err
	}
	return h.sidecar.Await(context.Background(), "the first upload", func() bool {
		objects, _ := filepath.Glob(filepath.Join(s.dir, "store/litestream", database, "*/*.ltx")) // a valid pattern
		return len(objects) > 0
	})
}

// finishLitestream stops it in order, and uploads whatever it had left.
func finishLitestream(s *site, h *host, database string) error {
	if err := h.sidecar.End(syscall.SIGTERM); errors.Is(err, process.ErrStuck) {
		return err
	}
	h.sidecar = nil
	return uploadOnce(s, h, database)
}

func uploadOnce(s *site, h *host, database string) error {
	_, err := timeCommand(litestreamCommand("replicate", "-once", h.file(), replicaURL(s, database)))
	return err
}

func timeCommand(cmd *exec.Cmd) (time.Duration, error) {
	began := time.Now()
	p, err := process.Start(cmd)
	if err != nil {
		return 0, err
	}
	if err = p.WaitWithin(15 * time.Minute); err != nil {
		return 0, fmt.Errorf("%v: %w: %s", cmd, err, p.Tail())
	}
	return time.Since(began), nil
}

// restored is the result of a restore.
type restored struct {
	took time.Duration
	rows int64
}

// restoreAndCheck restores a database on a new host, and examines the file with plain SQLite.
func (y system) restoreAndCheck(s *site, database string) (r restored, err error) {
	h, err := s.newHost()
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, h.lose()) }()
	if r.took, err = timeCommand(y.restore(s, database, h.file())); err != nil {
		return r, err
	}
	// Whether or not a command syncs its file, the time includes that.
	began := time.Now()
	f, err := os.Open(h.file())
	if err != nil {
		return r, err
	}
	if err = errors.Join(f.Sync(), f.Close()); err != nil {
		return r, err
	}
	r.took += time.Since(began)

	if h.client, err = startClient(h.file()); err != nil {
		return r, err
	}
	if verdict, err := h.Do("sql PRAGMA integrity_check"); err != nil || verdict != "ok" {
		return r, errors.Join(fmt.Errorf("%s: integrity_check says %.300q", y.name, verdict), err)
	}
	r.rows, err = h.lastRow()
	return r, err
}
