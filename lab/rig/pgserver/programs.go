//go:build linux

// Package pgserver runs real PostgreSQL servers for the tests, drills and benchmarks of all
// modules. It talks to them through psql, so it needs no driver.
//
// PostgreSQL refuses to run as root. If the caller is root, servers run as the user "nobody".
package pgserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Nobody is the user and the group of the servers, if the caller is root.
const Nobody = 65534

// BinDir returns the directory of PostgreSQL's programs. It prefers $BTRLOG_PG_BIN, then PATH, and
// then the newest packaged version.
func BinDir() (string, error) {
	if dir := os.Getenv("BTRLOG_PG_BIN"); dir != "" {
		if _, err := os.Stat(filepath.Join(dir, "initdb")); err != nil {
			return "", fmt.Errorf("PG_BIN (BTRLOG_PG_BIN) must be the directory of PostgreSQL's programs: %w", err)
		}
		return filepath.Abs(dir)
	}
	if path, err := exec.LookPath("initdb"); err == nil {
		path, err = filepath.EvalSymlinks(path)
		return filepath.Dir(path), err
	}
	for _, pattern := range []string{"/usr/lib/postgresql/??/bin/initdb", "/usr/pgsql-??/bin/initdb"} {
		if found, _ := filepath.Glob(pattern); len(found) > 0 {
			return filepath.Dir(slices.Max(found)), nil
		}
	}
	return "", errors.New("no PostgreSQL server is installed; install version 15 or later " +
		"(apt-get install postgresql), or set PG_BIN (BTRLOG_PG_BIN) to the directory that contains initdb")
}

// Command prepares a program to run as the servers' user, without the caller's PG* variables. A
// relative name refers to one of PostgreSQL's programs.
func Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	dir, err := BinDir()
	if !filepath.IsAbs(program) {
		program = filepath.Join(dir, program)
	}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Err = cmp.Or(err, cmd.Err)
	cmd.Dir = "/"
	cmd.WaitDelay = 5 * time.Second
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "PG") || strings.HasPrefix(v, "XDG_")
	})
	cmd.Env = append(cmd.Env, "LC_ALL=C", "TZ=UTC", "HOME=/nonexistent", "PATH="+dir+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: Nobody, Gid: Nobody}
	}
	return cmd
}

// Run runs a Command and returns its combined output. An error includes the output too.
func Run(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, wait.Patience)
	defer cancel()
	return Output(Command(ctx, program, args...))
}

// Output is like Run for a prepared command.
func Output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return string(out), err
}

// Chown gives a file or a directory tree to the servers' user.
func Chown(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return filepath.WalkDir(path, func(path string, _ fs.DirEntry, err error) error {
		return cmp.Or(err, os.Lchown(path, Nobody, Nobody))
	})
}
