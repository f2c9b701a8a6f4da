package postgres

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestInitIsIdempotentAndKeepsThePasswordSecret(t *testing.T) {
	// No receiver runs yet, so an ordinary commit would wait forever.
	s := newSite(t, "log_statement = all", "synchronous_standby_names = btrlog")
	first := s.init()
	if !first.CreatedLog || !first.CreatedRole || !first.CreatedSlot {
		t.Fatalf("first call: %+v", first)
	}
	hosts, err := parseHosts(first.DSN)
	pgtest.Check(t, err)
	if strings.Contains(s.db.Log()+first.DSN, hosts[0].config.Password) {
		t.Error("the password is empty, or appears in the server's log or the DSN")
	}
	if info, err := os.Stat(first.PasswordFile); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("password file: %v, %v", info, err)
	}
	s.setHBA(first.HBA...)
	s.receive()

	const verifier = "SELECT rolpassword FROM pg_authid WHERE rolname = 'btrlog'"
	before, epoch := s.db.SQL(verifier), s.status().Receiver.Epoch
	s.admin.PasswordFile += "2"
	s.admin.DSN = first.DSN // The role exists, so no superuser is needed.
	if again := s.init(); again.CreatedLog || again.CreatedRole || again.CreatedSlot || again.PasswordFile != "" {
		t.Errorf("second call: %+v", again)
	}
	if s.db.SQL(verifier) != before || s.status().Receiver.Epoch != epoch {
		t.Error("the second call changed the password or fenced the receiver")
	}
}

func TestInitResumesWithTheSavedPassword(t *testing.T) {
	s := newSite(t)
	s.db.SQL("CREATE ROLE weak LOGIN REPLICATION")
	weak := s.admin
	weak.DSN += " user=weak"
	if _, err := Init(pgtest.Context(t), s.client, weak); !IsDenied(err) {
		t.Fatalf("got %v; want a lack of privileges", err)
	}
	if s.db.SQL("SELECT count(*) FROM pg_replication_slots") != "0" {
		t.Error("the failed call left a slot")
	}
	_, err := ensurePassword(s.admin.PasswordFile, DefaultName) // as if a call was killed after that step
	pgtest.Check(t, err)
	if _, err := ensurePassword(s.admin.PasswordFile, "other"); err == nil {
		t.Error("another role's password file was accepted")
	}
	s.setHBA(s.init().HBA...)
	s.receive()
}

func TestInitChangesNothingIfItRefuses(t *testing.T) {
	s := newSite(t)
	ctx := pgtest.Context(t)
	s.init()
	s.receive()
	s.db.SQL("CREATE ROLE plain LOGIN")
	s.createLog("plain", btrlog.LogOptions{})
	s.createForeignLog()
	const objects = "SELECT (SELECT count(*) FROM pg_roles), count(*) FROM pg_replication_slots"
	before := s.db.SQL(objects)
	for _, c := range []struct{ log, slot, role, want string }{
		{"foreign", "fresh", "fresh", ErrWrongServer.Error()},
		{"plain", "fresh", "fresh", ErrWrongLog.Error()},
		{"fresh", "btrlog", "fresh", "bound to another log"},
		{"fresh", "fresh", "plain", "may not replicate"},
		{"fresh", "fresh", "x'y", "role name"},
	} {
		config := InitConfig{Source: Source{DSN: s.db.DSN(), Log: c.log, Slot: c.slot, Name: c.slot}, Role: c.role,
			PasswordFile: s.admin.PasswordFile + "2"}
		if _, err := Init(ctx, s.client, config); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
		_, fileErr := os.Stat(config.PasswordFile)
		_, logErr := s.client.Info(ctx, "fresh")
		if fileErr == nil || !errors.Is(logErr, btrlog.ErrNotFound) || s.db.SQL(objects) != before {
			t.Fatalf("%+v: something was created", c)
		}
	}
}

func TestOnlyWritersRefuseALogWithRetention(t *testing.T) {
	s := newSite(t)
	s.createLog(s.source.Log, btrlog.LogOptions{Positions: true})
	s.init()
	ctx, age := pgtest.Context(t), time.Hour
	_, err := s.client.UpdateLog(ctx, s.source.Log, btrlog.LogUpdate{RetainAge: &age})
	pgtest.Check(t, err)

	remedy := "btrlog log set --retain 0 --retain-age 0 " + s.source.Log
	if _, err := Init(ctx, s.client, s.admin); err == nil || !strings.Contains(err.Error(), remedy) {
		t.Errorf("Init: got %v", err)
	}
	receiver, err := NewReceiver(s.client, ReceiverConfig{DSN: s.source.DSN, Log: s.source.Log})
	pgtest.Check(t, err)
	if err := receiver.Run(ctx); !errors.Is(err, btrlog.ErrInvalid) || !strings.Contains(err.Error(), remedy) {
		t.Errorf("Run: got %v", err)
	}
	_, err = OpenSnapshot(ctx, s.client, s.source.Log)
	pgtest.Check(t, err)
	s.finds("problem retention")
}

// Another program has opened the log, but has neither appended nor sent a heartbeat.
func TestInitDoesNotFenceTheWriterOfAnEmptyLog(t *testing.T) {
	s := newSite(t)
	s.createLog(s.source.Log, btrlog.LogOptions{Positions: true})
	ctx, other := pgtest.Context(t), s.cluster.Client(func(c *btrlog.Config) { c.Opener = "billing" })
	w, err := other.OpenWriter(ctx, s.source.Log, btrlog.WriterOptions{})
	pgtest.Check(t, err)
	_, err = Init(ctx, s.client, s.admin)
	if !errors.Is(err, ErrWrongLog) || !strings.Contains(err.Error(), "billing") {
		t.Fatalf("got %v; want a refusal that names the writer", err)
	}
	lsn, err := w.AppendAt(ctx, 1, []byte("mine"))
	pgtest.Check(t, errors.Join(err, w.Sync(ctx, lsn)))
}

func TestInitResumesAfterItsOpenFailed(t *testing.T) {
	s := newSite(t)
	s.createLog(s.source.Log, btrlog.LogOptions{Positions: true})
	s.cluster.StopNode(0)
	s.cluster.StopNode(1)
	hasty := s.cluster.Client(func(c *btrlog.Config) { c.Timeout = 500 * time.Millisecond })
	pgtest.Eventually(t, "an unfinished open", func() bool {
		if _, err := Init(t.Context(), hasty, s.admin); err == nil {
			t.Fatal("Init succeeded without a quorum")
		}
		info, err := s.client.Info(pgtest.Context(t), s.source.Log)
		return err == nil && info.Epoch > 0
	})
	s.cluster.StartNode(0)
	s.cluster.StartNode(1)
	s.init()
}

func (s *site) createLog(name string, options btrlog.LogOptions) {
	s.t.Helper()
	_, err := s.client.Create(pgtest.Context(s.t), name, options)
	pgtest.Check(s.t, err)
}

func (s *site) createForeignLog() {
	s.t.Helper()
	s.createLog("foreign", btrlog.LogOptions{Positions: true})
	pgtest.Check(s.t, bind(pgtest.Context(s.t), s.client, "foreign", Identity{1, MinMajor, 1 << 20, 8 << 10}))
}

func TestInitKeepsExistingStandbys(t *testing.T) {
	s := newSite(t, "fsync = on")
	for _, c := range []struct{ value, want, finding string }{
		{"a", "FIRST 2 (btrlog, a)", ""},
		{"ANY 1 (a, b)", "ANY 2 (btrlog, a, b)", "without the receiver"},
		{"*", "FIRST 2 (btrlog, *)", "any replication client"},
	} {
		s.db.Set("synchronous_standby_names", c.value)
		got := s.init()
		text := findingsText(got.Findings)
		if !strings.HasSuffix(got.Setting, "'"+c.want+"'") ||
			!strings.Contains(text, c.finding) || (text == "") != (c.finding == "") {
			t.Errorf("%+v: got %s\n%s", c, got.Setting, text)
		}
	}
}

func TestReceiverDSNKeepsTLSRequirements(t *testing.T) {
	for _, dsn := range []string{
		"host=a,b port=1,2 user=admin password=secret dbname=d sslmode = verify-full channel_binding=require",
		"postgres://admin:secret@a:1,b:2/d?sslmode=verify-full&channel_binding=require",
	} {
		const want = "host=a,b port=1,2 dbname=d user=r passfile='/p q' sslmode=verify-full channel_binding=require"
		if got, err := receiverDSN(dsn, "r", "/p q"); got != want {
			t.Errorf("%s: got %s, %v", dsn, got, err)
		}
	}
}
