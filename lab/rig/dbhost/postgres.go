//go:build linux

package dbhost

import (
	"context"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// Postgres returns the host's PostgreSQL, which has its data in Path("data") and a Unix socket.
func (h *Host) Postgres() *pgserver.Server { return &pgserver.Server{Home: h.dir, Dir: h.Path("data")} }

// InitPostgres creates the data directory, with the WAL in the given directory.
func (h *Host) InitPostgres(ctx context.Context, wal string) error {
	return h.Postgres().Init(ctx, "--waldir", wal)
}

// StartPostgres makes PostgreSQL the host's server, and waits until it accepts writes. Each setting
// and each entry of env has the form name=value.
func (h *Host) StartPostgres(ctx context.Context, env []string, settings ...string) error {
	server := h.Postgres()
	server.Env = env
	// A killed server would leave these segments behind in /dev/shm.
	cmd := server.Postmaster(ctx, append(settings, "dynamic_shared_memory_type=mmap")...)
	return h.Serve(ctx, cmd, func() error { return h.IsPrimary(ctx) })
}

// IsPrimary is that of Postgres, for at most Patience.
func (h *Host) IsPrimary(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	return h.Postgres().IsPrimary(ctx)
}

// Psql is that of Postgres, for at most Patience.
func (h *Host) Psql(ctx context.Context, statements ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	return h.Postgres().Psql(ctx, statements...)
}
