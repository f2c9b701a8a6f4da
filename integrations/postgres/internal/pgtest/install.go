// Package pgtest runs real PostgreSQL servers and log nodes for tests, demos and benchmarks. It
// needs Linux.
//
// [Server] reports failures as errors, so it can be used outside tests. [DB] and [Cluster] fail the
// calling test instead. Every program must call [Cleanup] before it exits; [Main] does that for
// tests.
//
// PostgreSQL refuses to run as root. If the caller is root, servers run as the user "nobody".
package pgtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Patience limits every wait. It is long enough for a very busy machine.
const Patience = 2 * time.Minute

const nobody = 65534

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
	cmd.Err, cmd.Dir, cmd.WaitDelay = cmp.Or(err, cmd.Err), "/", 5*time.Second
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "PG") || strings.HasPrefix(v, "XDG_")
	})
	cmd.Env = append(cmd.Env, "LC_ALL=C", "TZ=UTC", "HOME=/nonexistent", "PATH="+dir+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

// Run runs a Command and returns its combined output. An error includes the output too.
func Run(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	return output(Command(ctx, program, args...))
}

func output(cmd *exec.Cmd) (string, error) {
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
		return cmp.Or(err, os.Lchown(path, nobody, nobody))
	})
}

// leftovers is what Cleanup removes.
var leftovers struct {
	sync.Mutex
	dirs  []string
	ports []net.Listener
}

// MkdirTemp creates a directory that belongs to the servers' user, who must be able to reach the
// parent. If parent is empty, the directory is created in memory, provided that there is plenty of
// room.
func MkdirTemp(parent string) (string, error) {
	var shm syscall.Statfs_t
	if parent == "" && syscall.Statfs("/dev/shm", &shm) == nil && shm.Bavail*uint64(shm.Bsize) > 4<<30 {
		parent = "/dev/shm"
	}
	dir, err := os.MkdirTemp(parent, "pgtest-")
	if err != nil {
		return "", err
	}
	leftovers.Lock()
	defer leftovers.Unlock()
	leftovers.dirs = append(leftovers.dirs, dir)
	return dir, Chown(dir)
}

// Cleanup removes all directories of this package. Call it last, after stopping the servers.
func Cleanup() {
	build.Cleanup()
	leftovers.Lock()
	defer leftovers.Unlock()
	for _, dir := range leftovers.dirs {
		_ = os.RemoveAll(dir)
	}
	for _, port := range leftovers.ports {
		_ = port.Close()
	}
}

// FreePort reserves a port until Cleanup. The port is below the range used for outgoing
// connections, so it stays free while its server restarts.
func FreePort() (int, error) {
	leftovers.Lock()
	defer leftovers.Unlock()
	for range 1000 {
		port := 10000 + rand.N(20000)
		// An abstract socket keeps other users of this package away from the port.
		lock, err := net.Listen("unix", fmt.Sprintf("@btrlog-pgtest-%d", port))
		if err != nil {
			continue
		}
		leftovers.ports = append(leftovers.ports, lock)
		// Test the port by dialing it. A trial listener could be inherited by a child process and
		// stay open for a moment.
		c, err := net.DialTimeout("tcp", fmt.Sprintf("127.0.0.1:%d", port), time.Second)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return port, nil
		} else if err == nil {
			_ = c.Close()
		}
	}
	return 0, errors.New("no port on 127.0.0.1 is free")
}

// Binary returns a btrlog program that the servers' user can run: $BTRLOG_BIN, or a new build.
func Binary() (string, error) { return build.Program(build.NoClouds) }

// Poll calls done until it returns true or an error, for at most Patience.
func Poll(ctx context.Context, what string, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	return wait.Poll(ctx, what, done)
}
