//go:build linux

package pgserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Server is a PostgreSQL server. It trusts every user, and its superuser is "postgres". Starts and
// stops must not overlap.
type Server struct {
	Home string   // a directory of the servers' user, for the server's log and socket
	Dir  string   // the data directory
	Port int      // on 127.0.0.1; with zero, the server has only a Unix socket in Home
	Env  []string // additional variables, for example for restore_command
	Args []string // additional ones for postgres

	process *Process
}

// Init creates the data directory. The flags are additional ones for initdb.
func (s *Server) Init(ctx context.Context, flags ...string) error {
	args := []string{"-D", s.Dir, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"}
	_, err := Run(ctx, "initdb", append(args, flags...)...)
	return err
}

// Postmaster prepares the command that Start runs, for a caller that supervises the server itself.
// Each setting has the form name=value.
func (s *Server) Postmaster(ctx context.Context, settings ...string) *exec.Cmd {
	address := []string{"-k", s.Home, "-c", "listen_addresses="}
	if s.Port != 0 {
		address = []string{"-p", strconv.Itoa(s.Port), "-h", "127.0.0.1", "-c", "unix_socket_directories="}
	}
	cmd := Command(ctx, "postgres", slices.Concat([]string{"-D", s.Dir}, address, s.Args)...)
	for _, setting := range settings {
		cmd.Args = append(cmd.Args, "-c", setting)
	}
	cmd.Env = append(cmd.Env, s.Env...)
	return cmd
}

// Start waits until the server accepts connections. If the server exits first, the error includes
// the server's log. After Start returns, the server may still be in recovery; see IsPrimary.
func (s *Server) Start(ctx context.Context) error {
	if err := Chown(s.Dir); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(s.Home, "server.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the server has its own copy
	cmd := s.Postmaster(context.Background())
	cmd.Stdout = log
	cmd.Stderr = log
	if s.process, err = Spawn(cmd); err != nil {
		return err
	}
	return s.Poll(ctx, "the server to start", func() bool {
		lines := s.pidFile()
		return lines[0] == strconv.Itoa(s.process.Pid) &&
			(strings.HasPrefix(lines[7], "ready") || strings.HasPrefix(lines[7], "standby"))
	})
}

func (s *Server) pidFile() (lines [8]string) {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "postmaster.pid"))
	copy(lines[:], strings.Split(string(text), "\n"))
	return lines
}

// Poll waits for a condition. It gives up if the server exits.
func (s *Server) Poll(ctx context.Context, what string, done func() bool) error {
	err := wait.Poll(ctx, what, func() (bool, error) {
		if !s.Running() {
			return false, fmt.Errorf("waiting for %s: the server has exited", what)
		}
		return done(), nil
	})
	if err != nil {
		return fmt.Errorf("%w; its log ends with:\n%s", err, s.LogTail())
	}
	return nil
}

// Running reports whether the server's main process exists.
func (s *Server) Running() bool { return s.process != nil && !s.process.Exited() }

// Stop performs a fast shutdown.
func (s *Server) Stop() error {
	if !s.Running() {
		return nil
	}
	return cmp.Or(s.process.Signal(syscall.SIGINT), s.process.Wait())
}

// Kill ends all processes of the server with SIGKILL.
func (s *Server) Kill() error {
	if !s.Running() {
		return nil
	}
	return s.killWith(s.process.Kill)
}

// KillDetached is like Kill for a server that another program has started in Dir.
func (s *Server) KillDetached() error {
	if dir, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", s.PID())); dir != s.Dir {
		return nil
	}
	return s.killWith(func() error { return killFamily(s.PID(), func() bool { return true }) })
}

func (s *Server) killWith(kill func() error) error {
	memory := strings.Fields(s.pidFile()[6])
	err := kill()
	if len(memory) == 2 { // The kernel would keep the server's shared memory segment forever.
		_ = exec.Command("ipcrm", "-m", memory[1]).Run()
	}
	return err
}

// PID returns the main process in the server's lock file, or zero.
func (s *Server) PID() int {
	pid, _ := strconv.Atoi(s.pidFile()[0])
	return pid
}

// Freeze stops all processes of a running server with SIGSTOP, and returns them.
func (s *Server) Freeze() []int { return freeze(s.process.Pid) }

// Close kills the server and deletes Home.
func (s *Server) Close() error { return errors.Join(s.Kill(), os.RemoveAll(s.Home)) }

// Log returns everything that the server has logged.
func (s *Server) Log() string {
	text, _ := os.ReadFile(filepath.Join(s.Home, "server.log"))
	return string(text)
}

// LogTail returns the last lines of Log.
func (s *Server) LogTail() string {
	lines := strings.SplitAfter(s.Log(), "\n")
	return strings.Join(lines[max(0, len(lines)-25):], "")
}
