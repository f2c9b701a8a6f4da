package region

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// standby is a program that is started before its log moves. Its resume only waits.
type standby interface {
	program
	standBy(context.Context) error
}

var standbyKinds = []kind{
	{name: "sqlite", lanes: 1, on: func(s *site) program { return &sqliteStandby{site: s} }},
	{name: "mount", lanes: 1, on: func(s *site) program { return &mountStandby{mount: mount{site: s}} }},
	{name: "python", lanes: 1, on: func(s *site) program { return &pythonStandby{site: s} }},
}

// sqliteStandby keeps one connection from its start to its end.
type sqliteStandby struct {
	*site
	shell ledger.Shell
}

func (s *sqliteStandby) standBy(ctx context.Context) (err error) {
	where := "&nodes=" + s.region.Addresses()
	if s.listsBoth {
		where = ""
		for _, r := range s.region.regions() {
			where += fmt.Sprintf("&cluster.%s.nodes=%s", r.name, r.Addresses())
		}
	}
	uri := fmt.Sprintf("file:%s?vfs=btrlog&log=%s%s&standby=true&takeover_after=5s",
		s.Path("shop.db"), sqliteLog, where)
	cmd := sqliteShell("-cmd", ".load "+s.region.extension, "-cmd", ".open "+uri, ":memory:")
	if s.shell, err = s.startShell(cmd); err == nil {
		_, err = s.shell.Ask(ctx, "PRAGMA btrlog_role;")
	}
	return err
}

func (s *sqliteStandby) create(ctx context.Context) error {
	err := s.region.Does("log", "create", "--kind", "sqlite", sqliteLog)(ctx)
	if err == nil {
		err = s.standBy(ctx)
	}
	if err == nil {
		_, err = s.shell.Ask(ctx, sqliteCreate)
	}
	return err
}

func (s *sqliteStandby) resume(ctx context.Context, _ arrival) (string, error) {
	err := wait.Poll(ctx, "SQLite's takeover", func() (bool, error) {
		role, err := s.shell.Ask(ctx, "PRAGMA btrlog_role;")
		return role == "writer", err
	})
	if err != nil {
		return "", err
	}
	if reply, err := s.shell.Ask(ctx, "PRAGMA integrity_check;"); err != nil || reply != "ok" {
		return "", errors.Join(fmt.Errorf("integrity_check says %q", reply), err)
	}
	return s.shell.Ask(ctx, "SELECT group_concat(id || ' ' || value, ' ') FROM ledger;")
}

func (s *sqliteStandby) connect(context.Context) (ledger.Put, error) {
	return s.shell.Writer(sqliteInsert), nil
}

// confirm asks nothing, because the client has the only connection.
func (*sqliteStandby) confirm(context.Context) error { return nil }

// mountStandby begins as a plain mount.
type mountStandby struct{ mount }

func (m *mountStandby) standBy(ctx context.Context) error {
	m.standbyDir = m.Path("log")
	if err := dbhost.Mkdir(m.standbyDir); err != nil {
		return err
	}
	daemon, err := m.start(m.daemon("mount", mountLog, m.standbyDir, "--standby", "--cache", m.Path("cache"),
		"--key-file", m.region.keyFile()))
	if err != nil {
		return err
	}
	return wait.Poll(ctx, "the mount to stand by", func() (bool, error) {
		return strings.Contains(daemon.Stderr(), "standing by"), nil
	})
}

func (m *mountStandby) resume(ctx context.Context, _ arrival) (string, error) {
	err := wait.Poll(ctx, "the mount's takeover", func() (bool, error) {
		_, err := os.Stat(m.database())
		return err == nil, nil
	})
	if err != nil {
		return "", err
	}
	return m.sqliteRows(ctx, m.database())
}

// detachStandby frees the directory of a standby whose daemon was killed.
func (s *site) detachStandby() {
	if s.standbyDir != "" {
		_ = syscall.Unmount(s.standbyDir, syscall.MNT_FORCE|syscall.MNT_DETACH) // it may never have served
	}
}

const pythonLog = "events"

//go:embed standby.py
var pythonProgram string

// pythonStandby owns a log through the package for Python.
type pythonStandby struct {
	*site
	shell ledger.Shell
}

func (p *pythonStandby) standBy(context.Context) error {
	type place = map[string]any
	options := place{"nodes": p.region.Addresses()}
	if p.listsBoth {
		clusters := place{}
		for _, r := range p.region.regions() {
			clusters[r.name] = place{"nodes": r.Addresses()}
		}
		options = place{"clusters": clusters}
	}
	encoded, err := json.Marshal(options)
	if err != nil {
		return err
	}

	library := filepath.Join(filepath.Dir(p.region.extension), "libbtrlog.so.1")
	cmd := exec.Command("python3", "-B", "-c", pythonProgram, library, pythonLog, string(encoded))
	cmd.Env = process.Environ("PYTHONPATH=" + p.region.python)
	p.shell, err = p.startShell(cmd)
	return err
}

func (p *pythonStandby) create(ctx context.Context) error {
	return inOrder(ctx, p.region.Does("log", "create", "--kind", "standby", pythonLog), p.standBy)
}

// resume gets its answer only after the takeover.
func (p *pythonStandby) resume(ctx context.Context, _ arrival) (string, error) {
	return p.shell.Ask(ctx, "rows")
}

func (p *pythonStandby) connect(context.Context) (ledger.Put, error) {
	return p.shell.Writer("%d %s"), nil
}

func (*pythonStandby) confirm(context.Context) error { return nil }
