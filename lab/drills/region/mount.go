package region

import (
	"context"
	"path/filepath"

	"github.com/btrlog/btrlog/lab/rig/ledger"
)

const mountLog = "volume"

// mount is plain SQLite on an encrypted mount with checkpoints. The mirrors never get its keys.
type mount struct{ *site }

func (rig *Rig) keyFile() string { return filepath.Join(rig.dir, "volume.keys") }

func (m *mount) database() string { return m.Path("log", "data.db") }

// serve does not force its way, as an operator's command would not.
func (m *mount) serve(ctx context.Context, log string, flags ...string) error {
	flags = append(flags, "--key-file", m.region.keyFile(), "--force=false")
	return m.Mount(ctx, m.region.btrlog, log, m.region.Nodes.Addresses(), flags...)
}

func (m *mount) create(ctx context.Context) error {
	if err := m.region.Does("key", "new", m.region.keyFile())(ctx); err != nil {
		return err
	}
	err := m.region.Does("log", "create", "--kind", "mount", "--key-file", m.region.keyFile(), mountLog)(ctx)
	if err != nil {
		return err
	}
	if err := m.serve(ctx, mountLog, append([]string{"--checkpoints"}, m.region.mountFlags...)...); err != nil {
		return err
	}
	if _, err := m.region.finish(ctx, sqliteShell(m.database(), sqliteCreate)); err != nil {
		return err
	}
	return m.confirm(ctx)
}

func (m *mount) resume(ctx context.Context, _ arrival) (string, error) {
	if err := m.serve(ctx, mountLog); err != nil {
		return "", err
	}
	return m.sqliteRows(ctx, m.database())
}

func (m *mount) connect(context.Context) (ledger.Put, error) {
	return m.startWriter(sqliteShell("-cmd", "PRAGMA synchronous = FULL", m.database()), sqliteInsert)
}

func (m *mount) confirm(ctx context.Context) error {
	return m.region.Does("mount", "--checkpoint-now", m.Path("log"))(ctx)
}

// readCopy mounts a new log, because SQLite must write to recover its file.
func (m *mount) readCopy(ctx context.Context) (string, error) {
	log := filepath.Base(m.Path())
	if err := m.region.Does("log", "copy", "--key-file", m.region.keyFile(), mountLog, log)(ctx); err != nil {
		return "", err
	}
	if err := m.serve(ctx, log); err != nil {
		return "", err
	}
	rows, err := m.sqliteRows(ctx, m.database())
	if err != nil {
		return "", err
	}
	if err := m.destroy(); err != nil {
		return "", err
	}
	return rows, m.region.Does("log", "delete", "--yes", log)(ctx)
}
