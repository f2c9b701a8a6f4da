package postgres

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/own/owntest"
)

var (
	disasters    = flag.Int("disasters", 4, "checks of package owntest; 0 means all")
	disasterSeed = flag.Uint64("disaster-seed", 1, "selects those checks")
)

// ownerHost is a server with its receiver. Every host but the first is restored from the log.
type ownerHost struct {
	owntest.Host
	t       *testing.T
	founded *bool // a host has stored the first backup

	server       *pgtest.Server
	stopReceiver func()
	received     context.Context // ends with the receiver, and has its error as the cause
}

func TestPostgreSQLSurvivesEveryDisaster(t *testing.T) {
	t.Parallel()
	sample := owntest.Sample{Checks: *disasters, Seed: *disasterSeed}
	owntest.RunEngine(t, sample, ownerHosts)
}

func ownerHosts(t *testing.T) func(owntest.Host) owntest.Engine {
	var founded bool
	return func(h owntest.Host) owntest.Engine { return &ownerHost{Host: h, t: t, founded: &founded} }
}

func (*ownerHost) Format() own.Format { return Format() }

func (h *ownerHost) Start(ctx context.Context) error {
	if !*h.founded {
		return h.found(ctx)
	}
	if h.server == nil {
		if err := h.restore(ctx); err != nil {
			return err
		}
	}
	if err := h.server.Start(ctx); err != nil {
		return err
	}
	if err := h.server.AwaitPrimary(ctx); err != nil {
		return err
	}
	return h.receive(ctx)
}

func (h *ownerHost) keep(server *pgtest.Server) {
	h.server = server
	h.t.Cleanup(func() { pgtest.Check(h.t, server.Close()) })
}

func (h *ownerHost) found(ctx context.Context) error {
	server, err := pgtest.New(ctx, pgtest.Options{})
	if err != nil {
		return err
	}
	h.keep(server)
	if err := server.Start(ctx); err != nil {
		return err
	}
	if _, err := server.Query(ctx, "CREATE TABLE entries(n int)"); err != nil {
		return err
	}
	config := InitConfig{Source: Source{DSN: server.DSN(), Log: h.Log}, Role: "postgres"}
	initial, err := Init(ctx, h.Client, config)
	if err != nil {
		return err
	}
	age := time.Second // trims wait for the archive
	if _, err := h.Client.UpdateLog(ctx, h.Log, btrlog.LogUpdate{FlushAge: &age}); err != nil {
		return err
	}
	if err := h.receive(ctx); err != nil {
		return err
	}
	if err := server.Configure(initial.Setting); err != nil {
		return err
	}
	if _, err := server.Query(ctx, "SELECT pg_reload_conf()"); err != nil {
		return err
	}
	if err := server.Await(ctx, "SELECT sync_state <> 'async' FROM pg_stat_replication", "t"); err != nil {
		return err
	}
	err = h.backUp(ctx)
	*h.founded = err == nil
	return err
}

// restore runs the command, as the manual does.
func (h *ownerHost) restore(ctx context.Context) error {
	program, err := pgtest.Binary()
	if err != nil {
		return err
	}
	server, err := pgtest.Blank("")
	if err != nil {
		return err
	}
	args := []string{"pg", "restore", server.Dir, "--no-start", "--timeout=1m", "--nodes", h.Nodes, "--log", h.Log}
	if h.KeyFile != "" { // The server's user cannot reach the original.
		path := filepath.Join(server.Home, "keys")
		keys, err := os.ReadFile(h.KeyFile)
		if err := errors.Join(err, os.WriteFile(path, keys, 0o600), pgserver.Chown(path)); err != nil {
			return err
		}
		args = append(args, "--key-file", path)
	}
	if _, err := pgserver.Run(ctx, program, args...); err != nil {
		return errors.Join(err, server.Close())
	}
	h.keep(server)
	return nil
}

// receive starts a receiver that accepts neither a gap nor a fork.
func (h *ownerHost) receive(ctx context.Context) error {
	r, err := NewReceiver(h.Client, ReceiverConfig{
		DSN: h.server.DSN(), Log: h.Log, Logger: pgtest.Logger(h.t, slog.LevelWarn),
	})
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(context.Background())
	received, end := context.WithCancelCause(context.Background())
	go func() { end(r.Run(running)) }()
	h.received = received
	h.stopReceiver = func() {
		stop()
		<-received.Done()
	}
	return h.whileReceiving(ctx, func(ctx context.Context) error {
		return h.server.Await(ctx, receiversCaughtUp, "1")
	})
}

// whileReceiving ends an action when the receiver does, because a commit would wait for ever.
func (h *ownerHost) whileReceiving(ctx context.Context, action func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.received, cancel)()
	if err := action(ctx); err != nil {
		return errors.Join(err, context.Cause(h.received))
	}
	return nil
}

func (h *ownerHost) Kill() {
	if h.server != nil {
		if err := h.server.Kill(); err != nil {
			h.t.Error(err)
		}
	}
	if h.stopReceiver != nil {
		h.stopReceiver()
	}
}

func (h *ownerHost) Add(ctx context.Context, entry int) error {
	return h.whileReceiving(ctx, func(ctx context.Context) error {
		_, err := h.server.Query(ctx, fmt.Sprintf("INSERT INTO entries VALUES(%d)", entry))
		return err
	})
}

func (h *ownerHost) Entries(ctx context.Context) (entries []int, err error) {
	answer, err := h.server.Query(ctx, "SELECT string_agg(n::text, ' ') FROM entries")
	for _, word := range strings.Fields(answer) {
		entry, _ := strconv.Atoi(word) // The suite refuses zero.
		entries = append(entries, entry)
	}
	return entries, err
}

// Checkpoint first writes enough WAL for a new catalog, because a trim cuts only at one.
func (h *ownerHost) Checkpoint(ctx context.Context) error {
	filler := fmt.Sprintf("SELECT pg_logical_emit_message(true, '', repeat('x', %d))", catalogEveryBytes+2<<20)
	err := h.whileReceiving(ctx, func(ctx context.Context) error {
		_, err := h.server.Query(ctx, filler)
		return err
	})
	if err != nil {
		return err
	}
	return h.backUp(ctx)
}

// backUp does what 'btrlog pg backup --keep 1' does. Until the new backup's WAL is archived, Prune
// keeps the older backups and their WAL, and reports no error.
func (h *ownerHost) backUp(ctx context.Context) error {
	return h.whileReceiving(ctx, func(ctx context.Context) error {
		config := BackupConfig{DSN: h.server.DSN(), Log: h.Log, Fast: true, Logger: pgtest.Logger(h.t, slog.LevelWarn)}
		backup, err := TakeBackup(ctx, h.Client, config)
		if err != nil {
			return err
		}
		err = AwaitArchived(ctx, h.Client, h.Log, backup)
		if err != nil {
			return err
		}
		_, err = Prune(ctx, h.Client, h.Log, Retention{Keep: 1})
		return err
	})
}

// On a busy machine, the archive lags by seconds. A checkpoint that did not wait for it would trim
// less than package owntest demands.
func TestACheckpointWaitsForTheArchive(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.Store.Fail(isArchiveWrite)
	h := &ownerHost{Host: owntest.Host{Client: v.client, Log: vaultLog}, t: t, server: v.db.Server, received: v.ctx}

	err := cluster.TimesOut(t, 2*time.Second, cluster.Mentions("archived"), h.backUp)
	v.fails(err, btrlog.ErrUnavailable)
}
