//go:build linux

// Package dbhost simulates the host of a database server: a directory, the server's processes, and
// a running "btrlog mount". It needs root. The databases run as the user "nobody".
package dbhost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Patience limits every wait. It is long enough for a very busy machine.
const Patience = 3 * time.Minute

// Extras is where integrations/mount/ci/databases puts the programs that Debian lacks.
const Extras = "/var/tmp/btrlog-databases/bin"

const nobody = pgserver.Nobody

// Host is one machine. Only Command, Path and Run may be called concurrently.
type Host struct {
	// Launch, if not nil, starts the server and the mount, as in [process.Options].
	Launch func(*exec.Cmd) error

	dir           string
	server, mount *process.Process
}

// New creates the directory of a host. The user "nobody" must be able to reach the parent
// directory.
func New(dir string) (*Host, error) { return &Host{dir: dir}, Mkdir(dir) }

// Mkdir creates a directory that belongs to the databases' user.
func Mkdir(dir string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	return os.Chown(dir, nobody, nobody)
}

// TempDir creates a world-readable directory inside the given parent directory.
func TempDir(parent string) (string, error) {
	if os.Geteuid() != 0 {
		return "", errors.New("this command needs root: it mounts file systems and creates namespaces")
	}
	parent, err := filepath.Abs(parent) // it becomes part of a store's URL
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(parent, "btrlog-databases-")
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

// Path returns a path on the host.
func (h *Host) Path(elements ...string) string {
	return filepath.Join(append([]string{h.dir}, elements...)...)
}

// Find returns the path of a database's program. It also searches the places where Debian puts
// programs that are not in a user's PATH.
func Find(program string) (string, error) {
	names := []string{program, "/usr/sbin/" + program, Extras + "/" + program}
	if dir, err := pgserver.BinDir(); err == nil {
		names = slices.Insert(names, 0, filepath.Join(dir, program))
	}
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not installed; on Debian, run integrations/mount/ci/databases install", program)
}

// Command prepares a program to run as the databases' user, with a minimal environment.
func (h *Host) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	path, err := Find(program)
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Err, cmd.Dir, cmd.WaitDelay = err, h.dir, 5*time.Second
	// A starting MariaDB deletes the temporary tables of every other server that shares TMPDIR.
	cmd.Env = []string{
		"PATH=/usr/sbin:/usr/bin:/sbin:/bin:" + Extras, "LC_ALL=C", "HOME=" + h.dir, "TMPDIR=" + h.dir,
		"PGHOST=" + h.dir, "PGUSER=postgres", "ETCDCTL_API=3",
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Credential: &syscall.Credential{Uid: nobody, Gid: nobody}, Pdeathsig: syscall.SIGKILL,
	}
	return cmd
}

// Run runs a Command and returns its standard output. If the command fails, the error includes its
// standard error.
func (h *Host) Run(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	var stderr bytes.Buffer
	cmd := h.Command(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, end(stderr.Bytes()))
	}
	return string(out), nil
}

// end returns the last lines of a program's output.
func end(output []byte) []byte { return output[max(0, len(output)-3000):] }

// Serve starts a Command as the host's server, and waits until ready returns nil.
func (h *Host) Serve(ctx context.Context, cmd *exec.Cmd, ready func() error) (err error) {
	// The server gets its own namespaces, so that its children and its shared memory disappear when
	// it dies.
	cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC
	if h.server, err = h.start(cmd, "server.out"); err != nil {
		return err
	}
	return h.Await(ctx, "the server to start", ready)
}

// CreateLog creates a log for [Host.Mount].
func CreateLog(ctx context.Context, btrlog, log string, nodes []string) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, btrlog, "log", "create", "--kind=mount", log, "--nodes", strings.Join(nodes, ","))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("creating log %s: %w\n%s", log, err, end(out))
	}
	return nil
}

// Mount mounts the named log at Path("log"). It takes the log over from any other host.
func (h *Host) Mount(ctx context.Context, btrlog, log string, nodes []string, flags ...string) (err error) {
	dir := h.Path("log")
	if err := errors.Join(Mkdir(dir), os.Mkdir(h.Path("cache"), 0o700)); err != nil {
		return err
	}
	cmd := exec.Command(btrlog, "mount", log, dir, "--nodes", strings.Join(nodes, ","), "--cache", h.Path("cache"),
		"--force")
	cmd.Args = append(cmd.Args, flags...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if h.mount, err = h.start(cmd, "mount.out"); err != nil {
		return err
	}
	return h.Await(ctx, "the mount to serve", func() error {
		var inner, outer syscall.Stat_t
		if err := errors.Join(syscall.Stat(dir, &inner), syscall.Stat(h.dir, &outer)); err != nil {
			return err
		} else if inner.Dev == outer.Dev {
			return fmt.Errorf("%s is not a mount point", dir)
		}
		return nil
	})
}

func (h *Host) start(cmd *exec.Cmd, output string) (*process.Process, error) {
	f, err := os.Create(h.Path(output))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr.Setpgid = f, f, true
	return process.Options{Launch: h.Launch}.Start(cmd)
}

func (h *Host) processes() []*process.Process {
	return slices.DeleteFunc([]*process.Process{h.server, h.mount}, func(p *process.Process) bool { return p == nil })
}

// Await calls try until it returns nil. It gives up if the server or the mount ends.
func (h *Host) Await(ctx context.Context, what string, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	for pause := time.Millisecond; ; pause = min(pause*3/2, 200*time.Millisecond) {
		err := try()
		if err == nil {
			return nil
		}
		if i := slices.IndexFunc(h.processes(), (*process.Process).Exited); i >= 0 {
			cmd := h.processes()[i].Cmd
			return fmt.Errorf("waiting for %s: %s ended: %v", what, filepath.Base(cmd.Path), cmd.ProcessState)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w: %w", what, ctx.Err(), err)
		case <-time.After(pause):
		}
	}
}

// Output returns the last lines that the server and the mount have printed.
func (h *Host) Output() string {
	var b strings.Builder
	for _, p := range h.processes() {
		text, _ := os.ReadFile(p.Cmd.Stdout.(*os.File).Name())
		fmt.Fprintf(&b, "--- %s\n%s", filepath.Base(p.Cmd.Path), end(text))
	}
	return b.String()
}

// Destroy kills the server and the mount with SIGKILL, and deletes everything on the host.
func (h *Host) Destroy() error {
	// Stop both first. Otherwise one could react to the death of the other.
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		for _, p := range h.processes() {
			if !p.Exited() {
				_ = syscall.Kill(-p.Pid, signal)
			}
		}
	}
	if h.mount != nil {
		// MNT_FORCE aborts the requests in progress. The call fails if the mount never served.
		_ = syscall.Unmount(h.Path("log"), syscall.MNT_FORCE|syscall.MNT_DETACH)
	}
	for _, p := range h.processes() {
		select {
		case <-p.Done():
		case <-time.After(Patience):
			return fmt.Errorf("%s, process %d, does not end after SIGKILL", p.Cmd.Path, p.Pid)
		}
	}
	h.server, h.mount = nil, nil
	return os.RemoveAll(h.dir)
}
