package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// member is Patroni and its server.
type member struct {
	*pgtest.Server
	patroni *drill.Program
	config  string
}

// cluster is etcd and all members that have used it.
type cluster struct {
	*demo
	etcdAddress string
	programs    []*drill.Program // etcd and others that are no member
	members     []*member
}

func loopback() (string, error) {
	port, err := pgtest.FreePort()
	return fmt.Sprint("127.0.0.1:", port), err
}

func (c *cluster) startEtcd(ctx context.Context) (err error) {
	peer, err := loopback()
	if err != nil {
		return err
	}
	if c.etcdAddress, err = loopback(); err != nil {
		return err
	}
	dir, err := pgtest.MkdirTemp("")
	if err != nil {
		return err
	}
	clients := "http://" + c.etcdAddress
	peers := "http://" + peer
	return c.startProgram("etcd", func() *exec.Cmd {
		return c.site.Command(ctx, c.etcd, "--name", "e", "--data-dir", dir, "--listen-client-urls", clients,
			"--advertise-client-urls", clients, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
			"--initial-cluster", "e="+peers)
	})
}

func (c *cluster) startProgram(name string, command func() *exec.Cmd) error {
	p := drill.NewProgram(name, command)
	c.programs = append(c.programs, p)
	return p.Start()
}

// newMember writes the kit's configuration for this machine, with further pairs of an old and a new
// text. The port is that of another member, or zero for a free one.
func (c *cluster) newMember(ctx context.Context, name string, port int, changes ...string) (*member, error) {
	kit, errKit := os.ReadFile(c.kit)
	api, errPort := loopback()
	server, err := pgtest.Blank(c.dir)
	if err := errors.Join(errKit, errPort, err); err != nil {
		return nil, err
	}
	if port != 0 {
		server.Port = port
	}
	m := &member{Server: server, config: filepath.Join(server.Home, "patroni.yml")}
	text := strings.NewReplacer(append(changes,
		"name: db1", "name: "+name, "10.0.0.11:8008", api, "10.0.0.5:2379", c.etcdAddress,
		"10.0.0.11:5432", fmt.Sprint("127.0.0.1:", m.Port),
		"10.0.0.11 port=5432", fmt.Sprint("127.0.0.1 port=", m.Port),
		"/var/lib/postgresql/orders", m.Dir, "/var/lib/postgresql/patroni", m.Home+"/patroni",
		"/var/lib/postgresql/btrlog", c.site.Dir+"/btrlog",
		"host all all 10.0.0.0/24", "host all postgres 127.0.0.1/32 trust\n        - host all all 127.0.0.1/32",
		"10.0.0.0/24", "127.0.0.1/32",
		"  pgpass:", "  parameters: {unix_socket_directories: '', shared_buffers: 16MB}\n  pgpass:",
	)...).Replace(string(kit)) + "watchdog: {mode: 'off'}\n"
	m.patroni = drill.NewProgram("Patroni "+name, func() *exec.Cmd { return c.site.Command(ctx, c.patroni, m.config) })
	c.members = append(c.members, m)
	return m, os.WriteFile(m.config, []byte(text), 0o644)
}

// await repeats a query until it returns the wanted result.
func (m *member) await(ctx context.Context, sql, want string) error {
	return pgtest.Poll(ctx, fmt.Sprintf("%s: %q to return %q", m.patroni.Name, sql, want), func() (bool, error) {
		got, err := m.Query(ctx, sql)
		return err == nil && got == want, m.patroni.Check()
	})
}

func (m *member) awaitPrimary(ctx context.Context) error {
	return m.await(ctx, "SELECT pg_is_in_recovery()", "f")
}

// awaitSays waits until Patroni has logged a text.
func (m *member) awaitSays(ctx context.Context, text string) error {
	return pgtest.Poll(ctx, fmt.Sprintf("%s to log %q", m.patroni.Name, text), func() (bool, error) {
		return strings.Contains(m.patroni.Output(), text), m.patroni.Check()
	})
}

// awaitCopyOf waits until the member is a standby with everything that the primary has.
func (m *member) awaitCopyOf(ctx context.Context, primary *member) error {
	end, err := primary.Query(ctx, "SELECT pg_logical_emit_message(true, '', '')")
	if err != nil {
		return err
	}
	return m.await(ctx, "SELECT pg_last_wal_replay_lsn() > '"+end+"' FROM pg_stat_wal_receiver", "t")
}

// kill acts like the loss of the member's host.
func (m *member) kill() error {
	var err error
	if m.patroni.Process != nil {
		err = m.patroni.Process.Kill()
	}
	return errors.Join(err, drill.Kill(m.patroni), m.KillDetached())
}

func (c *cluster) close(failure error) error {
	for _, m := range c.members {
		if failure != nil && !errors.Is(failure, context.Canceled) {
			drill.PrintEnd(m.patroni.Name, m.patroni.Output())
		}
	}
	for _, m := range c.members {
		failure = errors.Join(failure, m.kill())
	}
	return errors.Join(failure, drill.Kill(c.programs...))
}
