//go:build linux

package main

import (
	"context"
	"os/exec"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const guide = "integrations/mount/README.md"

// database runs the recipe of integrations/mount/README.md for one server.
type database interface {
	// create starts a new, empty database with its log on the mount.
	create(context.Context) error
	// connect opens a session that ends with the context.
	connect(context.Context) (ledger.Session, error)
	// save writes a backup into site.backup while clients are writing.
	save(context.Context) error
	// deleteLogs makes the server delete the log files that it no longer needs itself.
	deleteLogs(context.Context) error
	// restore starts the server on a new host, from the backup and the mount.
	restore(context.Context) error
	// rows returns all IDs and values in the form that ledger.Lost takes.
	rows(context.Context) (string, error)
}

type kind struct {
	name       string
	version    []string // the command that prints it
	largeBytes int
	clients    int    // 0 for a random number
	flags      string // of the mount
	new        func(*site) database
}

// walOnly takes a small value for --keep, so that the mount trims its log.
func walOnly(name, server string, largeBytes int, keep string, new func(*site) database) kind {
	return kind{name, []string{server, "--version"}, largeBytes, 0, "--keep=" + keep, new}
}

var kinds = append([]kind{
	walOnly("postgresql", "postgres", 20<<10, "32MiB", func(s *site) database { return postgres{s} }),
	walOnly("mariadb", "mariadbd", 20<<10, "12MiB", func(s *site) database { return mariadb{s} }),
	walOnly("redis", "redis-server", 20<<10, "1MiB", func(s *site) database { return redis{s} }),
	// Larger values make etcd fill a WAL file of 64 MB within twenty rounds.
	walOnly("etcd", "etcd", 100<<10, "1MiB", func(s *site) database { return etcd{s} }),
}, wholeKinds...)

// newShell connects through a database's own command-line client, which ends with the command's
// context. The request is as for [ledger.Shell.Writer].
func newShell(cmd *exec.Cmd, request string) (ledger.Session, error) {
	client, err := process.Options{Pipes: true}.Start(cmd)
	return ledger.Session{Put: ledger.Shell{Process: client}.Writer(request), Close: client.Kill}, err
}

// page is a recipe from the documentation.
type page struct {
	*site
	text string
	err  error
	// prelude defines shell functions that give the recipe's programs the drill's settings. The
	// function for a server must use exec, so that the host notices when the server ends.
	prelude string
}

// script returns a step of the recipe, with the paths of this host.
func (p page) script(step string) ([]string, error) {
	if p.err != nil {
		return nil, p.err
	}
	text, err := recipe.Step(p.text, step)
	text = strings.NewReplacer("/mnt/log", p.Path("log"), "/srv/db", p.Path("data"), "/srv/etcd", p.Path("data"),
		"/backup", p.backup).Replace(text)
	return []string{"-e", "-o", "pipefail", "-c", p.prelude + "\n" + text}, err
}

// run runs a step on the host as the database's user.
func (p page) run(ctx context.Context, step string) error {
	args, err := p.script(step)
	if err == nil {
		_, err = p.Run(ctx, "bash", args...)
	}
	return err
}

// serve runs a step that ends by starting the server, and waits until ready returns nil.
func (p page) serve(ctx context.Context, step string, ready func() error) error {
	args, err := p.script(step)
	if err != nil {
		return err
	}
	return p.Serve(ctx, p.Command(ctx, "bash", args...), ready)
}
