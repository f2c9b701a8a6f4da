// Package drill runs a PostgreSQL server, its receivers and three log nodes as separate processes.
// The demo and the benchmarks share it. It uses BtrLog only through the command line, as an
// operator does.
package drill

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Site is a server whose commits wait for BtrLog.
type Site struct {
	Dir       string // contains the nodes and the object store
	Server    *pgtest.Server
	Nodes     []*Program
	Receivers []*Program
	// Ports, if not empty, are those of all servers that may become the primary.
	Ports []int
	// Env lets btrlog find the nodes.
	Env []string

	binary string
	nodes  process.Group
}

// Start returns once the server is protected. One receiver streams, and the others stand by.
func Start(ctx context.Context, server pgtest.Options, receivers int) (*Site, error) {
	s, err := StartNodes(ctx, server.Parent)
	if err != nil {
		return nil, err
	}
	if s.Server, err = StartServer(ctx, server); err == nil {
		err = s.Protect(ctx, receivers)
	}
	if err != nil {
		return nil, s.Close(err)
	}
	return s, nil
}

// StartNodes returns a site without a server. Set Server, and then call Protect or Receive.
func StartNodes(ctx context.Context, parent string) (_ *Site, err error) {
	s := &Site{}
	if s.binary, err = pgtest.Binary(); err != nil {
		return nil, err
	}
	if s.Dir, err = pgtest.MkdirTemp(parent); err != nil {
		return nil, err
	}
	s.Env = []string{"BTRLOG_STORE=file://" + s.Store(), "HOME=" + s.Dir}
	if err = os.Symlink(s.binary, filepath.Join(s.Dir, "btrlog")); err == nil {
		err = s.startNodes(ctx)
	}
	if err != nil {
		return nil, s.Close(err)
	}
	return s, nil
}

// StartServer starts an unprotected server that has the table for Clients.
func StartServer(ctx context.Context, o pgtest.Options) (*pgtest.Server, error) {
	server, err := pgtest.New(ctx, o)
	if err != nil {
		return nil, err
	}
	if err = server.Start(ctx); err == nil {
		_, err = server.Query(ctx, CreateTable)
	}
	if err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return server, nil
}

func (s *Site) startNodes(ctx context.Context) error {
	s.nodes = process.Group{Program: s.binary, Dir: s.Dir, Configure: func(i int, n *process.Node) {
		n.ID, n.Options.Merge = string(rune('a'+i)), true
		n.Prepare = func(cmd *exec.Cmd) {
			like := s.Btrlog(ctx)
			cmd.Dir, cmd.Env, cmd.SysProcAttr = like.Dir, append(like.Env, process.AcceptUnsafe), like.SysProcAttr
		}
	}}
	for range 3 {
		n, err := s.nodes.Add()
		if err != nil {
			return err
		}
		node := &Program{Name: "node " + n.ID, launch: func() (*process.Process, error) {
			err := n.Launch()
			return n.Process, err
		}}
		s.Nodes = append(s.Nodes, node)
		if err := node.Start(); err != nil {
			return err
		}
	}
	return s.AwaitNodes(ctx)
}

// AwaitNodes waits until each node is ready, except for those that were killed.
func (s *Site) AwaitNodes(ctx context.Context) error {
	for i, node := range s.Nodes {
		if node.Process == nil {
			continue
		}
		if err := s.nodes.Nodes[i].Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Protect starts receivers, and makes the server's commits wait for them.
func (s *Site) Protect(ctx context.Context, receivers int) error {
	if err := s.Receive(ctx, receivers); err != nil {
		return err
	}
	_, err := s.Run(ctx, "pg", "protect", s.Server.DSN())
	return err
}

// Receive runs "btrlog pg init", and starts receivers.
func (s *Site) Receive(ctx context.Context, receivers int) error {
	s.Server.Env = s.Env
	if _, err := s.Run(ctx, "pg", "init", "--passfile", s.passfile(), s.Server.DSN()); err != nil {
		return err
	}
	for i := range receivers {
		receiver := NewProgram(fmt.Sprint("receiver ", i+1), func() *exec.Cmd {
			return s.Btrlog(ctx, "pg", "run", s.DSN())
		})
		s.Receivers = append(s.Receivers, receiver)
		if err := receiver.Start(); err != nil {
			return err
		}
		if _, err := s.Active(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Synchronize sets synchronous_standby_names and waits for the given number of standbys.
func Synchronize(ctx context.Context, server *pgtest.Server, names string, standbys int) error {
	if err := server.Set(ctx, "synchronous_standby_names", names); err != nil {
		return err
	}
	// Commits start to wait for standbys only when the checkpointer enables that. A checkpoint
	// proves that the checkpointer has seen the setting.
	if _, err := server.Query(ctx, "CHECKPOINT"); err != nil {
		return err
	}
	return server.Await(ctx, "SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')",
		fmt.Sprint(standbys))
}

// Active waits until one receiver streams and all others stand by. It returns the streaming
// receiver's index.
func (s *Site) Active(ctx context.Context) (active int, err error) {
	err = pgtest.Poll(ctx, "one receiver to stream and the others to stand by", func() (bool, error) {
		streaming, standing := 0, 0
		for i, receiver := range s.Receivers {
			output := receiver.Output()
			if order := strings.LastIndex(output, "streaming") - strings.LastIndex(output, "standing by"); order > 0 {
				active = i
				streaming++
			} else if order < 0 {
				standing++
			}
		}
		return streaming == 1 && standing == len(s.Receivers)-1, s.Check()
	})
	return active, err
}

// Store returns the directory of the object store.
func (s *Site) Store() string { return filepath.Join(s.Dir, "store") }

// DSN returns the connection string for the role that "btrlog pg init" created.
func (s *Site) DSN() string {
	ports := s.Ports
	if len(ports) == 0 {
		ports = []int{s.Server.Port}
	}
	return pgtest.DSN(ports...) + " user=btrlog passfile=" + s.passfile()
}

func (s *Site) passfile() string { return filepath.Join(s.Dir, "btrlog.pgpass") }

// Programs returns the receivers and the nodes.
func (s *Site) Programs() []*Program { return slices.Concat(s.Receivers, s.Nodes) }

// Check returns an error if a receiver or a node has exited by itself.
func (s *Site) Check() (err error) {
	for _, p := range s.Programs() {
		err = errors.Join(err, p.Check())
	}
	return err
}

// Btrlog prepares btrlog to run as the servers' user.
func (s *Site) Btrlog(ctx context.Context, args ...string) *exec.Cmd {
	return s.Command(ctx, s.binary, args...)
}

// Command is like pgserver.Command for a program that may call btrlog.
func (s *Site) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := pgserver.Command(ctx, program, args...)
	// The caller's settings could point to a real cluster.
	cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool {
		return strings.HasPrefix(v, "BTRLOG_") || strings.HasPrefix(v, "PATRONI_") || strings.HasPrefix(v, "ETCD_")
	})
	for i, v := range cmd.Env {
		if path, ok := strings.CutPrefix(v, "PATH="); ok {
			cmd.Env[i] = "PATH=" + s.Dir + ":" + path
		}
	}
	cmd.Env = append(cmd.Env, s.Env...)
	return cmd
}

// Run runs btrlog to its end and returns its output.
func (s *Site) Run(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, pgtest.Patience)
	defer cancel()
	out, err := s.Btrlog(ctx, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("btrlog %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}

// Close kills all processes and deletes their files. If the failure argument is not nil, Close
// first prints what the processes logged last. The returned error includes that failure.
func (s *Site) Close(failure error) error {
	if failure != nil && !errors.Is(failure, context.Canceled) {
		if s.Server != nil {
			PrintEnd("the server", s.Server.Log())
		}
		for _, p := range s.Programs() {
			PrintEnd(p.Name, p.Output())
		}
	}
	defer s.nodes.Close()
	if s.Server != nil {
		failure = errors.Join(failure, s.Server.Close())
	}
	return errors.Join(failure, Kill(s.Programs()...), os.RemoveAll(s.Dir))
}

// PrintEnd prints the last lines of a program's output.
func PrintEnd(name, output string) {
	lines := slices.Collect(strings.Lines(output))
	fmt.Fprintf(os.Stderr, "--- %s\n%s", name, strings.Join(lines[max(0, len(lines)-20):], ""))
}

// Describe names PostgreSQL's version and the file system that contains dir.
func Describe(ctx context.Context, dir string) (string, error) {
	version, err := pgserver.Run(ctx, "postgres", "--version")
	if err != nil {
		return "", err
	}
	device, err := exec.CommandContext(ctx, "findmnt", "-nfro", "FSTYPE,SOURCE", "-T", dir).Output()
	if err != nil {
		return "", fmt.Errorf("find the file system of %s: %w", dir, err)
	}
	return fmt.Sprintf("PostgreSQL %s; files in %s (%s)",
		strings.TrimSpace(strings.TrimPrefix(version, "postgres (PostgreSQL)")),
		dir, strings.Join(strings.Fields(string(device)), " on ")), nil
}
