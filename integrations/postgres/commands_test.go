package postgres

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

func (s *site) spawn(cmd *exec.Cmd) *pgserver.Process {
	s.t.Helper()
	cmd.Stdout = s.t.Output()
	cmd.Stderr = cmd.Stdout
	p, err := pgserver.Spawn(cmd)
	pgtest.Check(s.t, err)
	s.t.Cleanup(func() { pgtest.Check(s.t, p.Kill()) })
	return p
}

// runWithMetrics starts "pg run", and returns the address of its metrics.
func (s *site) runWithMetrics(args ...string) (*pgserver.Process, string) {
	s.t.Helper()
	port, err := pgtest.FreePort()
	pgtest.Check(s.t, err)
	address := fmt.Sprint("127.0.0.1:", port)
	return s.spawn(s.cluster.Command(append([]string{"pg", "run", "--metrics", address}, args...)...)), address
}

// serves waits until a page contains some text.
func (s *site) serves(page, text string) {
	s.t.Helper()
	pgtest.Eventually(s.t, text, func() bool {
		response, err := (&http.Client{Timeout: pgtest.Patience}).Get("http://" + page)
		if err != nil {
			return false
		}
		body, err := io.ReadAll(response.Body)
		return errors.Join(err, response.Body.Close()) == nil && strings.Contains(string(body), text)
	})
}

func TestCommandsThatInitPrintsProtectAServer(t *testing.T) {
	s := newSite(t, "fsync = on")
	out := s.exits(0, "created role", "init", "--log=orders", "--role=wal-keeper", "--slot=wal", "--name=a.b",
		"--nodes", s.cluster.Addresses(), "--passfile", s.admin.PasswordFile, s.db.DSN())
	t.Log("\n" + out)
	steps := regexp.MustCompile(`(?m)^ {5}\w.*`).FindAllString(out, -1)
	if len(steps) != 6 {
		t.Fatalf("got the steps %q", steps)
	}
	shell := func(line string) *pgserver.Process {
		cmd := pgserver.Command(t.Context(), "/bin/sh", "-c", "exec "+line)
		cmd.Env = append(cmd.Env, "BTRLOG_TIMEOUT=1m", "PATH="+filepath.Dir(s.cluster.Command().Path))
		return s.spawn(cmd)
	}
	s.setHBA(steps[:2]...)
	shell(steps[2])
	pgtest.Check(t, shell(steps[3]).Wait())
	s.shows(s.db, settingNames, `"a.b"`)
	pgtest.Check(t, shell(steps[4]).Wait())
	s.db.SQL("CREATE TABLE t ()")
	pgtest.Eventually(t, "doctor to succeed", func() bool { return shell(steps[5]).Wait() == nil })

	// The drill of README.md: the same receiver must protect the restored server.
	s.db.Kill()
	pgtest.Check(t, os.RemoveAll(s.db.Dir))
	s.exits(0, "", "restore", "--log=orders", "--no-start", s.db.Dir)
	s.db.Start().AwaitPrimary()
	s.db.SQL("DROP TABLE t")
	pgtest.Eventually(t, "doctor to succeed again", func() bool { return shell(steps[5]).Wait() == nil })
}

func TestCommandsNeverRelaxSynchronousNames(t *testing.T) {
	s := newSite(t, "synchronous_standby_names = btrlog")
	s.init()
	run := s.spawn(s.cluster.Command("pg", "run", s.db.DSN())) // A superuser could change the setting.
	s.db.Await(receiversCaughtUp, "1")
	s.cluster.StopNode(1)
	s.cluster.StopNode(2)
	committed := make(chan error, 1)
	go func() {
		_, err := s.db.Query(t.Context(), "CREATE TABLE t ()")
		committed <- err
	}()
	const waiting = "SELECT count(*), current_setting('synchronous_standby_names') " +
		"FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	s.db.Await(waiting, "1|btrlog")
	s.exits(8, "", "status", "--timeout=500ms", s.db.DSN())
	pgtest.Check(t, run.Signal(syscall.SIGTERM))
	pgtest.Check(t, run.Wait())
	s.cluster.StartNode(1)
	s.cluster.StartNode(2)
	s.init()
	s.finds("problem standbys: commits are blocked")
	if got := s.db.SQL(waiting); got != "1|btrlog" {
		t.Fatalf("the waiting commits and the setting are %q", got)
	}
	s.receive()
	pgtest.Check(t, <-committed)
}

func TestCommandRunServesManyServers(t *testing.T) {
	const synchronous = "synchronous_standby_names = btrlog"
	s := newSite(t, synchronous)
	second := pgtest.StartDB(t, pgtest.Options{Settings: []string{synchronous}})
	s.init()
	s.exits(0, `"created_slot":true`, "init", "--json", "--log=second", "--role=postgres", second.DSN())
	s.createForeignLog()
	pgtest.Check(t, s.db.WriteFile("servers",
		fmt.Sprintf("# note\nforeign --slot=x --name=x %s\npostgres %[1]s\n\nsecond %s\n", s.db.DSN(), second.DSN())))
	port, err := pgtest.FreePort()
	pgtest.Check(t, err)
	address := fmt.Sprint("127.0.0.1:", port)
	var messages strings.Builder
	cmd := s.cluster.Command("pg", "run", "--json", "--servers", s.db.Dir+"/servers", "--metrics", address)
	cmd.Stderr = &messages
	run, err := pgserver.Spawn(cmd)
	pgtest.Check(t, err)
	for _, sample := range []string{
		`btrlog_pg_state{log="postgres",state="streaming"} 1`, `btrlog_pg_state{log="second",state="streaming"} 1`,
		`btrlog_pg_state{log="foreign",state="stopped"} 1`, `btrlog_pg_problem{log="foreign"} 1`,
		`btrlog_pg_takeovers_total{log="second"} 1`, "btrlog_client_",
	} {
		s.serves(address+"/metrics", sample)
	}
	ready, err := (&http.Client{Timeout: pgtest.Patience}).Get("http://" + address + "/readyz")
	pgtest.Check(t, err)
	body, err := io.ReadAll(ready.Body)
	pgtest.Check(t, errors.Join(err, ready.Body.Close()))
	if ready.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), `log "foreign"`) {
		t.Errorf("with a stopped receiver, /readyz says %s: %s", ready.Status, body)
	}
	s.db.SQL("CREATE TABLE t ()")
	second.SQL("CREATE TABLE t ()")
	pgtest.Check(t, run.Signal(syscall.SIGTERM))
	pgtest.Check(t, run.Wait())
	if !regexp.MustCompile(`"level":"ERROR".*"log":"foreign".*wrong server`).MatchString(messages.String()) {
		t.Errorf("the refusal was not logged:\n%s", &messages)
	}
}

func TestCommandsExitWithTheCodeOfTheError(t *testing.T) {
	s := newSite(t)
	s.createForeignLog()
	s.createLog("plain", btrlog.LogOptions{})
	s.init()
	dsn := s.db.DSN()
	for _, command := range []string{"init", "run"} {
		s.exits(3, "pg_upgrade", command, "--log=foreign", dsn)
		s.exits(4, "not a PostgreSQL log", command, "--log=plain", dsn)
		s.exits(7, "stranger", command, dsn+" user=stranger")
	}
	s.exits(1, "refused", "init", dsn+" port=1")
	s.exits(4, "pg init --log absent", "run", "--log=absent", dsn)
	s.exits(4, "pg init --log absent", "status", "--log=absent", dsn)
	s.exits(0, "wrong server", "status", "--log=foreign", dsn)
	s.exits(9, "fix: set fsync = on", "doctor", dsn)
	s.exits(9, `{"severity":"problem","check":"fsync"`, "doctor", "--json", dsn)

	stale := s.db.Clone().Start()
	s.fillSegments(2)
	s.receive()()
	s.exits(5, "diverged", "run", stale.DSN())
}

func TestCommandsExplainAnIncompleteDSN(t *testing.T) {
	s := newSite(t)
	s.setHBA(s.init().HBA...)
	s.exits(0, "no server was named", "status")
	s.exits(0, "add passfile=FILE", "init", s.db.DSN())
	for extra, want := range map[string]string{
		"passfile=~/absent": "no password was found", "password=wrong": "authentication failed",
		"port=1": "connection refused",
	} {
		_, err := connectPrimary(pgtest.Context(t), s.source.DSN+" sslmode=prefer "+extra, modePhysical)
		text := fmt.Sprint(err)
		t.Log(text)
		if strings.Count(text, want) != 1 || strings.ContainsAny(text, "\n\t") || strings.Contains(text, "TLS") ||
			IsDenied(err) == (extra == "port=1") {
			t.Errorf("%s: got %q, want one line with %q", extra, text, want)
		}
	}
}
