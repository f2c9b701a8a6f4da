package test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/own/owntest"
)

var disasters = flag.Int("disasters", 4, "checks of package owntest for each engine; 0 means all")

func runEngine(t *testing.T, setUp func(*testing.T) func(owntest.Host) owntest.Engine) {
	t.Parallel()
	owntest.RunEngine(t, owntest.Sample{Checks: *disasters, Seed: *seed}, setUp)
}

// dialogue is a host's process, which answers each line with "ok VALUE" or anything else.
type dialogue struct {
	owntest.Host
	process *process.Process
}

func (d *dialogue) start(cmd *exec.Cmd) (err error) {
	d.process, err = process.Options{Pipes: true}.Start(cmd)
	return err
}

func (d *dialogue) Kill() { d.process.Kill() }

func (d *dialogue) ask(ctx context.Context, format string, a ...any) (string, error) {
	defer context.AfterFunc(ctx, d.process.Kill)()
	_, _ = fmt.Fprintf(d.process.In, format+"\n", a...) // the read notices a process that has ended
	line, _ := d.process.Out.ReadString('\n')
	if value, ok := strings.CutPrefix(line, "ok"); ok {
		return strings.TrimSpace(value), nil
	}
	message := line + d.process.Stderr()
	if strings.Contains(message, btrlog.ErrWrongKind.Error()) {
		return "", fmt.Errorf("%w: %s", btrlog.ErrWrongKind, message)
	}
	return "", errors.New(message)
}

func (d *dialogue) do(ctx context.Context, format string, a ...any) error {
	_, err := d.ask(ctx, format, a...)
	return err
}

func (d *dialogue) list(ctx context.Context, command string) (entries []int, err error) {
	answer, err := d.ask(ctx, "%s", command)
	for _, word := range strings.Fields(answer) {
		entry, _ := strconv.Atoi(word) // The suite refuses zero.
		entries = append(entries, entry)
	}
	return entries, err
}

// hurry shortens a log's flush age, for which a trim would otherwise wait.
func (d *dialogue) hurry(ctx context.Context) error {
	age := time.Second
	_, err := d.Client.UpdateLog(ctx, d.Log, btrlog.LogUpdate{FlushAge: &age})
	return err
}

func mentions(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }

type sqliteEngine struct {
	dialogue
	t    *testing.T
	file string
}

func TestSQLiteSurvivesEveryDisaster(t *testing.T) { runEngine(t, sqliteHosts) }

func sqliteHosts(t *testing.T) func(owntest.Host) owntest.Engine {
	return func(h owntest.Host) owntest.Engine {
		return &sqliteEngine{dialogue: dialogue{Host: h}, t: t, file: t.TempDir() + "/db"}
	}
}

func (e *sqliteEngine) Start(ctx context.Context) error {
	if err := e.start(sqlCommand("newest")); err != nil {
		return err
	}
	uri := "file:" + e.file + "?vfs=btrlog&create=true&timeout=1m&nodes=" + e.Nodes + "&log=" + e.Log
	if e.KeyFile != "" {
		uri += "&key_file=" + e.KeyFile
	}
	err := e.do(ctx, "0 .open %s", uri)
	if err == nil {
		err = e.do(ctx, "0 PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS entries(n); "+
			"CREATE TABLE IF NOT EXISTS ballast(b)")
	}
	if mentions(err, "commits that the log has lost") { // The next start restores the database from the log.
		e.file = e.t.TempDir() + "/db"
	}
	return err
}

func (e *sqliteEngine) Add(ctx context.Context, entry int) error {
	return e.do(ctx, "0 INSERT INTO entries VALUES(%d)", entry)
}

func (e *sqliteEngine) Entries(ctx context.Context) ([]int, error) {
	return e.list(ctx, "0 SELECT ifnull(group_concat(n, ' '), '') FROM entries, pragma_integrity_check "+
		"WHERE integrity_check = 'ok'")
}

// Checkpoint writes until the log has trimmed itself.
func (e *sqliteEngine) Checkpoint(ctx context.Context) error {
	if err := e.hurry(ctx); err != nil {
		return err
	}
	reader, err := e.Client.OpenReader(ctx, e.Log)
	if err != nil {
		return err
	}
	goal, err := reader.Tail(ctx)
	for i := 0; i < 50 && err == nil; i++ {
		err = e.do(ctx, "0 REPLACE INTO ballast(rowid, b) VALUES(1, randomblob(150000))")
	}
	if err != nil {
		return err
	}
	return wait.Poll(ctx, "a trim", func() (bool, error) {
		info, err := e.Client.Info(ctx, e.Log)
		for _, h := range info.Holds {
			goal = min(goal, h.From)
		}
		return info.TrimBefore >= goal, err
	})
}

type rocksEngine struct {
	dialogue
	t     *testing.T
	dir   string
	saved *[]string // the checkpoints of all hosts, from the oldest
}

func TestRocksDBSurvivesEveryDisaster(t *testing.T) { runEngine(t, rocksHosts) }

func rocksHosts(t *testing.T) func(owntest.Host) owntest.Engine {
	var saved []string
	return func(h owntest.Host) owntest.Engine {
		return &rocksEngine{dialogue: dialogue{Host: h}, t: t, saved: &saved}
	}
}

func (e *rocksEngine) uri() string {
	uri := "btrlog://" + e.Nodes + "/" + e.Log
	if e.KeyFile != "" {
		uri += "?key_file:" + e.KeyFile
	}
	return uri
}

func (e *rocksEngine) Start(ctx context.Context) error {
	saved := *e.saved
	restores := e.dir == ""
	if restores {
		e.dir = e.t.TempDir() + "/db"
		if len(saved) > 0 {
			if err := os.CopyFS(e.dir, os.DirFS(saved[len(saved)-1])); err != nil {
				return err
			}
		}
	}
	if len(saved) == 0 {
		_, err := e.Client.As(btrlog.Mark{Kind: "rocksdb"}).Create(ctx, e.Log, btrlog.LogOptions{})
		if err != nil && !errors.Is(err, btrlog.ErrExists) {
			return err
		}
	}
	if err := e.start(rig.Command("rocksdb_host", e.uri(), e.dir, "open", "serve")); err != nil {
		return err
	}
	err := e.do(ctx, "list")
	if mentions(err, "another host has opened") {
		e.dir = ""
	}
	if mentions(err, "has lost") { // The next start takes a checkpoint that is older than this directory.
		e.dir = ""
		if restores {
			*e.saved = saved[:len(saved)-1]
		}
	}
	if err == nil && len(saved) == 0 { // The log alone cannot restore a database.
		err = e.save(ctx)
	}
	return err
}

func (e *rocksEngine) save(ctx context.Context) error {
	dir := filepath.Join(e.t.TempDir(), "checkpoint")
	if err := e.do(ctx, "checkpoint %s", dir); err != nil {
		return err
	}
	*e.saved = append(*e.saved, dir)
	return nil
}

func (e *rocksEngine) Add(ctx context.Context, entry int) error { return e.do(ctx, "add %d", entry) }

func (e *rocksEngine) Entries(ctx context.Context) ([]int, error) { return e.list(ctx, "list") }

func (e *rocksEngine) Checkpoint(ctx context.Context) error {
	if err := e.hurry(ctx); err != nil {
		return err
	}
	// A new start begins a new manifest, before which the log can be trimmed.
	e.Kill()
	if err := e.Start(ctx); err != nil {
		return err
	}
	if err := e.save(ctx); err != nil {
		return err
	}
	saved := *e.saved
	trim := exec.CommandContext(ctx, rig.Built("rocksdb/btrlog-rocksdb-trim"), e.uri(), saved[len(saved)-1])
	if output, err := trim.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

type slateEngine struct {
	dialogue
	store string // SlateDB's own, which no disaster touches
}

func TestSlateDBSurvivesEveryDisaster(t *testing.T) { runEngine(t, slateHosts) }

func slateHosts(t *testing.T) func(owntest.Host) owntest.Engine {
	store := t.TempDir()
	return func(h owntest.Host) owntest.Engine { return &slateEngine{dialogue: dialogue{Host: h}, store: store} }
}

func (e *slateEngine) FirstLog() string { return e.Log + ".db" }

func (e *slateEngine) EntryLog(context.Context) (string, error) { return e.FirstLog(), nil }

func (e *slateEngine) Start(ctx context.Context) error {
	if err := e.start(rig.Command("slatedb_host", e.Nodes, e.store, "serve", e.Log+".", e.KeyFile)); err != nil {
		return err
	}
	return e.do(ctx, "list")
}

func (e *slateEngine) Add(ctx context.Context, entry int) error { return e.do(ctx, "add %d", entry) }

func (e *slateEngine) Entries(ctx context.Context) ([]int, error) { return e.list(ctx, "list") }

func (e *slateEngine) Checkpoint(ctx context.Context) error { return e.do(ctx, "checkpoint") }
