//go:build linux

package dbhost

import (
	"context"
	"errors"
	"strings"
)

// InitPostgres creates a PostgreSQL cluster in Path("data"), with its WAL in the given directory.
func (h *Host) InitPostgres(ctx context.Context, wal string, flags ...string) error {
	_, err := h.Run(ctx, "initdb",
		append([]string{"-D", h.Path("data"), "--waldir", wal, "-U", "postgres", "--no-sync"}, flags...)...)
	return err
}

// StartPostgres starts the server on a Unix socket, and waits until it accepts writes. Each setting
// and each entry of env has the form name=value.
func (h *Host) StartPostgres(ctx context.Context, env []string, settings ...string) error {
	args := []string{"-D", h.Path("data"), "-k", h.dir, "-h", ""}
	// A killed server would leave these segments behind in /dev/shm.
	for _, s := range append(settings, "dynamic_shared_memory_type=mmap") {
		args = append(args, "-c", s)
	}
	cmd := h.Command(ctx, "postgres", args...)
	cmd.Env = append(cmd.Env, env...)
	return h.Serve(ctx, cmd, func() error { return h.IsPrimary(ctx) })
}

// IsPrimary returns an error unless PostgreSQL accepts writes.
func (h *Host) IsPrimary(ctx context.Context) error {
	out, err := h.Psql(ctx, "SELECT pg_is_in_recovery()")
	if err == nil && strings.TrimSpace(out) != "f" {
		return errors.New("PostgreSQL is still in recovery")
	}
	return err
}

// PsqlFlags makes psql print only the values of rows, and stop at an error.
var PsqlFlags = []string{"-XqAt", "-F", " ", "-v", "ON_ERROR_STOP=1"}

// Psql runs SQL statements and returns their rows.
func (h *Host) Psql(ctx context.Context, statements ...string) (string, error) {
	var args []string
	for _, s := range statements {
		args = append(args, "-c", s)
	}
	return h.Run(ctx, "psql", append(args, PsqlFlags...)...)
}
