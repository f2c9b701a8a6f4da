package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// replayStall is how long Launcher.Start waits for recovery to fetch another segment.
const replayStall = time.Hour

// FindPgCtl returns the path of pg_ctl for a major version. If dir is empty, it looks in PATH and
// in the directories used by the Debian and Red Hat packages.
func FindPgCtl(ctx context.Context, dir string, major int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, DefaultPatience)
	defer cancel()
	places := []string{
		"pg_ctl",
		fmt.Sprintf("/usr/lib/postgresql/%d/bin/pg_ctl", major),
		fmt.Sprintf("/usr/pgsql-%d/bin/pg_ctl", major),
	}
	if dir != "" {
		places = []string{dir + "/pg_ctl"}
	}
	for _, place := range places {
		cmd := exec.CommandContext(ctx, place, "--version")
		cmd.Env = withoutSecrets()
		version, _ := cmd.Output() // A failure has no version.
		var found int
		if _, err := fmt.Sscanf(string(version), "pg_ctl (PostgreSQL) %d", &found); err == nil && found == major {
			return filepath.Abs(cmd.Path)
		}
	}
	return "", fmt.Errorf("the backup needs PostgreSQL %d, but found no such version at %s; "+
		"install it, name its directory with --pg-bin, or restore with --no-start", major, strings.Join(places, ", "))
}

// CheckAccess returns an error if Owner cannot run Command, read the files in Reads, or reach Dir
// or another new directory.
func (c RestoreConfig) CheckAccess(ctx context.Context) error {
	if c.Owner == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultPatience)
	defer cancel()
	// Only a process of that user sees the effect of groups, access lists and mount options.
	denied := func(test, path string) bool {
		cmd := exec.CommandContext(ctx, "/bin/sh", "-c", `test "$0" "$1"`, test, path)
		cmd.Env = withoutSecrets()
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: c.Owner}
		return cmd.Run() != nil && cmd.ProcessState.ExitCode() == 1
	}
	name := cmp.Or(userName(c.Owner), fmt.Sprint(c.Owner.Uid))
	if denied("-x", c.Command[0]) {
		return fmt.Errorf("user %s cannot execute %s, which the server needs to fetch WAL; "+
			"install it in a place such as /usr/local/bin, and run that copy", name, c.Command[0])
	}
	for _, path := range c.Reads {
		if denied("-r", path) {
			return fmt.Errorf("user %s cannot read %s, which the server needs to fetch WAL; "+
				"give that user a copy, and use the copy", name, path)
		}
	}
	for _, dir := range append(slices.Sorted(maps.Values(c.Tablespaces)), c.Dir, cmp.Or(c.WALDir, c.Dir)) {
		dir, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		parent := filepath.Dir(dir)
		for parent != "/" && !pathExists(parent) {
			parent = filepath.Dir(parent)
		}
		if denied("-x", parent) {
			return fmt.Errorf("user %s cannot reach %s; let that user enter %s, or choose another directory",
				name, dir, parent)
		}
	}
	return nil
}

// userName returns "" if the user has no name.
func userName(owner *syscall.Credential) string {
	if u, err := user.LookupId(fmt.Sprint(owner.Uid)); err == nil {
		return u.Username
	}
	return ""
}

// CheckPort returns an error if the port in a server's settings is in use on the loopback address.
// It skips the check if the settings include listen_addresses.
func CheckPort(settings map[string]string) error {
	if _, custom := settings["listen_addresses"]; custom || settings["port"] == "" {
		return nil
	}
	if c, err := net.DialTimeout("tcp", "127.0.0.1:"+settings["port"], connectTimeout); err == nil {
		_ = c.Close()
		return fmt.Errorf("port %s is in use; stop the server that uses it, choose another --port, or add --no-start",
			settings["port"])
	}
	return nil
}

// withoutSecrets is the environment of a program that only answers a question. It has just what
// finds programs and libraries.
func withoutSecrets() []string {
	return []string{"PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH")}
}

// Launcher starts a server in a restored directory.
type Launcher struct {
	PgCtl string
	Dir   string // absolute
	// Owner and Env are the server's user and environment. Nil means those of this process.
	Owner *syscall.Credential
	Env   []string
	// Progress, if not nil, is called with the start of the segment that recovery has reached.
	Progress func(LSN)
}

// StartLine returns the shell command with which this process's user can start the server.
func (l Launcher) StartLine() string {
	line := ShellLine(cmp.Or(l.PgCtl, "pg_ctl"), "start", "-D", l.Dir)
	if l.Owner == nil {
		return line
	}
	if name := userName(l.Owner); name != "" {
		return ShellLine("runuser", "-u", name, "--") + " " + line
	}
	return fmt.Sprintf("setpriv --reuid=%d --regid=%d --clear-groups %s", l.Owner.Uid, l.Owner.Gid, line)
}

// StartError means that a restored server did not become a primary.
type StartError struct {
	error
	// Excerpt has the lines of RecoveryLog that show the cause. The error message does not include
	// these lines.
	Excerpt []string
}

// Promoted describes a server that has finished its recovery.
type Promoted struct {
	Timeline Timeline
	Port     string
}

// Start returns when the server has become a primary, or when a standby has started. It does not
// log in. If ctx ends first, the server keeps running.
func (l Launcher) Start(ctx context.Context, id Identity) (Promoted, error) {
	// An included file might set data_directory, and so start the original server.
	cmd := l.command(ctx, "start", "--silent", "-D", l.Dir, "-l", filepath.Join(l.Dir, RecoveryLog),
		"-t", fmt.Sprint(replayStall.Seconds()), "-o", ShellLine("-c", "data_directory="+l.Dir))
	if output, err := cmd.CombinedOutput(); err != nil {
		first, _, _ := strings.Cut(string(output), "\n")
		return Promoted{}, l.failure(fmt.Sprintf("%s (%v)", first, err))
	}
	var reached LSN
	for advanced := time.Now(); time.Since(advanced) < replayStall; {
		// The lines of this file are defined in PostgreSQL's pidfile.h.
		text, _ := os.ReadFile(filepath.Join(l.Dir, "postmaster.pid"))
		lines := strings.Split(string(text)+strings.Repeat("\n", 8), "\n")
		if pid, err := strconv.Atoi(lines[0]); err != nil || errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			return Promoted{}, l.failure("the server stopped during recovery")
		}
		timeline, lsn := l.newestFiles(id)
		// Without hot_standby, only a primary is ready.
		status := strings.TrimSpace(lines[7])
		if status == "ready" || status == "standby" && pathExists(filepath.Join(l.Dir, "standby.signal")) {
			_ = os.RemoveAll(filepath.Join(l.Dir, "pg_wal", prefetchDir)) // The prefetcher also does this.
			return Promoted{timeline, lines[3]}, nil
		}
		if lsn != reached {
			if reached, advanced = lsn, time.Now(); l.Progress != nil {
				l.Progress(lsn)
			}
		}
		if retry.Sleep(ctx, tickEvery) != nil {
			return Promoted{}, ctx.Err()
		}
	}
	return Promoted{}, l.failure(fmt.Sprintf("the server is running, but has been at %v for %v", reached, replayStall))
}

// Verify checks that a server has replayed all of a plan. If not, it stops the server and returns
// ErrGap. The check is needed because PostgreSQL mistakes two failures for the end of the WAL: a
// damaged record, and a shell that dies before it runs restore_command.
func (l Launcher) Verify(ctx context.Context, s *Snapshot, plan RestorePlan, server Promoted) error {
	rest, err := l.unreplayed(ctx, s, plan, server.Timeline)
	if err != nil {
		return fmt.Errorf("the server is running, but it is unknown whether it has reached %v: %w", plan.End, err)
	}
	if rest == (Span{}) {
		return nil
	}
	early := fmt.Errorf("%w: recovery ended early, without %v; find the cause in %s, and restore again",
		ErrGap, rest, filepath.Join(l.Dir, RecoveryLog))
	if err := l.command(ctx, "stop", "--silent", "-D", l.Dir, "-m", "immediate").Run(); err != nil {
		return fmt.Errorf("%w; stop the server yourself, because pg_ctl failed: %w", early, err)
	}
	return early
}

// unreplayed returns the part of a plan that a new timeline lacks. The result is zero if that part
// contains no complete record.
func (l Launcher) unreplayed(ctx context.Context, s *Snapshot, plan RestorePlan, t Timeline) (rest Span, err error) {
	file, err := os.ReadFile(filepath.Join(l.Dir, "pg_wal", fmt.Sprintf("%08X.history", t)))
	if err != nil {
		return rest, err
	}
	lineage, err := parseLineage(t, file)
	if err != nil {
		return rest, err
	}
	span := Span{plan.Timeline, lineage[len(lineage)-1].Start, plan.End}
	err = s.walkRecords(ctx, span, func(walRecord) bool {
		rest = span
		return false
	})
	return rest, err
}

func (l Launcher) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, l.PgCtl, args...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = "/", l.Env, queryTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: l.Owner, Setsid: true}
	return cmd
}

// newestFiles returns the highest timeline in pg_wal, and the segment that was written last. The
// highest segment would not do, because recovery fetches the checkpoint's segment first.
func (l Launcher) newestFiles(id Identity) (timeline Timeline, lsn LSN) {
	var newest time.Time
	dir := filepath.Join(l.Dir, "pg_wal")
	for _, name := range namesIn(dir) {
		if historyNamePattern.MatchString(name) {
			timeline = Timeline(nameField(name, 0))
		} else if span, ok := id.segmentSpan(name); ok {
			if info, err := os.Stat(filepath.Join(dir, name)); err == nil && !info.ModTime().Before(newest) {
				newest, lsn = info.ModTime(), span.Start
			}
		}
	}
	return timeline, lsn
}

// failure quotes the server's first fatal error and the lines before it, which have the cause.
func (l Launcher) failure(what string) error {
	path := filepath.Join(l.Dir, RecoveryLog)
	text, _ := os.ReadFile(path)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	// Each client that connects too early also causes a fatal error.
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, "the database system is") })
	if i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "FATAL") }); i >= 0 {
		lines = lines[:i+1]
	}
	lines = slices.DeleteFunc(lines[max(0, len(lines)-6):], func(line string) bool { return line == "" })
	// The server has exited, so only the wording of its log tells why.
	remedy := "fix the cause and run: " + l.StartLine()
	if excerpt := strings.Join(lines, " "); strings.Contains(excerpt, "already in use") ||
		strings.Contains(excerpt, `.lock" already exists`) {
		remedy = "choose a free port (as with --port) and run: " + l.StartLine() + " -o '-p PORT'"
	}
	return &StartError{fmt.Errorf("%s; its log is %s; the files are restored, so %s", what, path, remedy), lines}
}
