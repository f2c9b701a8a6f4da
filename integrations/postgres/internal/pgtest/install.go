// Package pgtest adds sessions, standbys and log nodes to the servers of pgserver, for tests, demos
// and benchmarks. It needs Linux.
//
// [Server] reports failures as errors, so it can be used outside tests. [DB] and [Cluster] fail the
// calling test instead. Every program must call [Cleanup] before it exits; [Main] does that for
// tests.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// Patience limits every wait. It is long enough for a very busy machine.
const Patience = 2 * time.Minute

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
	return dir, pgserver.Chown(dir)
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
