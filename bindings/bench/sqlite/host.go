package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"unsafe"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// client is a process of sqlite_client.cc, which lists the commands.
type client struct{ rig.Driver }

func startClient(args ...string) (client, error) {
	cmd := exec.Command("sqlite_client", args...)
	cmd.Env = process.Environ()
	p, err := process.Options{Pipes: true}.Start(cmd)
	return client{Driver: rig.Driver{Process: p}}, err
}

// numbers runs a command that prints that many numbers.
func (c client) numbers(count int, command string) ([]int64, error) {
	text, err := c.Do(command)
	numbers := rig.Numbers(text)
	if err == nil && len(numbers) != count {
		err = fmt.Errorf("%q has printed %q, want %d numbers", command, text, count)
	}
	return numbers, err
}

// lastRow checks that the table has no gap, and returns the number of its rows.
func (c client) lastRow() (int64, error) {
	n, err := c.numbers(2, "sql SELECT count(*), coalesce(max(id), 0) FROM items")
	if err != nil {
		return 0, err
	}
	if n[0] != n[1] {
		return 0, fmt.Errorf("the table has only %d rows up to row %d", n[0], n[1])
	}
	return n[0], nil
}

// host is a directory with a database, and the processes that use it.
type host struct {
	client
	dir     string
	sidecar *process.Process // Litestream, or nil
	counter []byte           // shared with a client that floods
}

func (s *site) newHost() (*host, error) {
	h := &host{dir: filepath.Join(s.dir, s.newName("host"))}
	s.hosts = append(s.hosts, h)
	return h, os.Mkdir(h.dir, 0o755)
}

func (h *host) file() string { return filepath.Join(h.dir, "db") }

// createTable also chooses WAL mode, which Litestream demands.
func (h *host) createTable(synchronous string) error {
	_, err := h.Do("sql PRAGMA journal_mode=WAL; PRAGMA synchronous=" + synchronous +
		"; CREATE TABLE items(id INTEGER PRIMARY KEY, body BLOB)")
	return err
}

// grow commits transactions of 1 MB until the database has the size of -megabytes. Four rows fill
// a page, and no compression shrinks them.
func (h *host) grow() (rows int64, _ error) {
	for range *megabytes {
		_, err := h.Do("sql WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 976) " +
			"INSERT INTO items(body) SELECT randomblob(1000) FROM n")
		if err != nil {
			return 0, err
		}
	}
	return h.lastRow()
}

// flood lets the client commit until it is killed, and waits for the first commit.
func (h *host) flood() error {
	f, err := os.Create(filepath.Join(h.dir, "acknowledged"))
	if err != nil {
		return err
	}
	if err = f.Truncate(8); err == nil {
		h.counter, err = syscall.Mmap(int(f.Fd()), 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if _, err = fmt.Fprintln(h.In, "flood", f.Name()); err != nil {
		return err
	}
	return h.Await(context.Background(), "the first commit", func() bool { return h.acknowledged() > 0 })
}

// acknowledged returns the number of the last row whose commit has returned during the flood. It
// also works after the loss of the host.
func (h *host) acknowledged() int64 { return (*atomic.Int64)(unsafe.Pointer(&h.counter[0])).Load() }

// kill kills the host's processes at once. It fails if one of them has ended by itself.
func (h *host) kill() (err error) {
	processes := slices.DeleteFunc([]*process.Process{h.Process, h.sidecar},
		func(p *process.Process) bool { return p == nil })
	for _, p := range processes {
		if p.ExitCode() > 0 {
			err = errors.Join(err, fmt.Errorf("%v has failed: %s", p.Cmd, p.Tail()))
		}
		p.Signal(syscall.SIGKILL)
	}
	for _, p := range processes {
		p.Kill()
	}
	return err
}

// lose kills the host and removes its files.
func (h *host) lose() error { return errors.Join(h.kill(), os.RemoveAll(h.dir)) }
