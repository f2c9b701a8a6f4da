package postgres

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// certify writes a self-signed certificate and its key to the data directory.
func (b *testbed) certify(name string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	b.check(err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	public, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	b.check(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	b.check(err)
	b.check(b.db.WriteFile(name+".crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: public}))))
	b.check(b.db.WriteFile(name+".key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))))
}

func TestTLSWithChannelBindingAndClientCertificate(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.certify("server")
	b.certify("plain")
	b.check(b.db.Configure("ssl_ca_file = 'plain.crt'"))
	b.check(b.db.WriteFile("pg_hba.conf", "host all,replication postgres 127.0.0.1/32 trust\n"+
		"hostssl postgres,replication plain 127.0.0.1/32 scram-sha-256 clientcert=verify-full\n"))
	b.check(b.db.WriteFile("pgpass", "127.0.0.1:*:replication:plain:secret\n"))
	b.db.Set("ssl", "on")
	dsn := b.db.DSN() + b.plainRole() + fmt.Sprintf(" sslmode=verify-full channel_binding=require "+
		"sslrootcert=%s/server.crt sslcert=%[1]s/plain.crt sslkey=%[1]s/plain.key passfile=%[1]s/pgpass", b.db.Dir)

	b.refuses(ReceiverConfig{DSN: dsn + " password=wrong"}, nil, "password authentication failed")
	b.refuses(ReceiverConfig{DSN: b.db.DSN() + " user=plain"}, nil, "pg_hba.conf")
	b.run(b.client, ReceiverConfig{DSN: dsn + " sslrootcert=" + b.db.Dir + "/plain.crt"}).awaitProblem("x509").stop()
	// An impostor would ask for no password.
	b.run(b.client, ReceiverConfig{DSN: dsn + " user=postgres"}).awaitProblem("binding").stop()

	b.run(b.client, ReceiverConfig{DSN: dsn}).awaitState(Streaming)
	b.write(b.db, 2<<20)
	b.verify(b.db)
	b.db.Stop()
	b.verify(b.db.Start())
}

func TestLoginFailureEndsOnlyNewReceiver(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	config := ReceiverConfig{DSN: b.db.DSN() + b.plainRole()}
	b.db.SQL("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC") // The receiver waits for its binding.
	r := b.run(b.client, config).awaitProblem("cannot tell whether the server is bound")
	b.db.SQL("SET synchronous_commit = local", "GRANT CONNECT ON DATABASE postgres TO plain")
	r.awaitState(Streaming)
	b.db.SQL("ALTER ROLE plain NOREPLICATION", b.sender("pg_terminate_backend(pid)"))
	r.awaitProblem(stateNoPrivilege)
	b.run(b.client, config).awaitFailure(0, nil, stateNoPrivilege)
	b.db.SQL("ALTER ROLE plain REPLICATION")
	b.verify(b.db)
}

func TestPrimaryIsFoundAmongDeadHungAndStandbyHosts(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	hung := pgtest.NewLink(t, b.db.Port)
	hung.Cut()
	dsn := pgtest.DSN(pgtest.BlankDB(t).Port, hung.Port, b.standby().Port, b.db.Port) + " connect_timeout=3600"
	for _, attributes := range []string{"any", "primary", "read-write"} {
		r := b.run(b.client, ReceiverConfig{DSN: dsn + " target_session_attrs=" + attributes})
		b.verify(b.db)
		b.equal("the server", r.Stats().Server, fmt.Sprint("127.0.0.1:", b.db.Port))
		r.stop()
	}
}

func TestPasswordFileAppliesToEachHost(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pgpass")
	pgtest.Check(t, os.WriteFile(file, []byte("a:1:*:u:one\nb:2:replication:u:two\nc:3:postgres:u:three\n"), 0o600))
	t.Setenv("PGPASSFILE", file)
	for dsn, want := range map[string][]string{
		"host=a,b,c,d port=1,2,3,4 user=u":           {"one", "two", "three", ""},
		"postgres://u@a:1,b:2,c:3":                   {"one", "two", "three"},
		"postgresql://u@b:2,c:3/app?sslmode=require": {"two", ""},
		"host=a,b port=1,2 user=u password=given":    {"given", "given"},
	} {
		hosts, err := parseHosts(dsn)
		pgtest.Check(t, err)
		var got []string
		for _, h := range hosts {
			got = append(got, h.config.Password)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the passwords are %q, want %q", dsn, got, want)
		}
	}
}

// stallingConn delays the return of one write until the driver reads in the background. A busy
// machine has the same effect.
type stallingConn struct {
	net.Conn
	reads atomic.Int64
}

func (c *stallingConn) Read(p []byte) (int, error) {
	c.reads.Add(1)
	return c.Conn.Read(p)
}

func (c *stallingConn) Write(p []byte) (int, error) {
	before := c.reads.Load()
	n, err := c.Conn.Write(p)
	if err == nil && strings.Contains(string(p), "wal_block_size") {
		err = pgtest.Poll(context.Background(), "background reads", func() (bool, error) {
			return c.reads.Load() > before, nil
		})
	}
	return n, err
}

func TestStreamStartsAfterSlowWrite(t *testing.T) {
	t.Parallel()
	b := &testbed{T: t}
	hosts, err := parseHosts(b.newServer().Start().DSN())
	b.check(err)
	hosts[0].config.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
		c, err := net.Dial(network, address)
		return &stallingConn{Conn: c}, err
	}
	c, err := hosts[0].connect(b.ctx(), modePhysical, toolName)
	b.check(err)
	server, err := c.identify(b.ctx())
	b.check(err)
	stream, err := c.startStream(b.ctx(), "", 1, server.flushed-1)
	b.check(err)
	defer stream.close()
	_, err = stream.receive()
	b.check(err)
}

// disguise returns the port of a proxy that replaces the major version which a server reports. The
// tests thus need no installation of an unsupported version.
func disguise(t *testing.T, port int, major string) int {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	pgtest.Check(t, err)
	var work sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); work.Wait() })
	work.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
			if err != nil {
				_ = client.Close()
				continue
			}
			work.Go(func() { _, _ = io.Copy(server, client); _ = server.Close() })
			work.Go(func() { copyWithMajor(client, server, major); _ = client.Close() })
		}
	})
	return listener.Addr().(*net.TCPAddr).Port
}

func copyWithMajor(client io.Writer, server io.Reader, major string) {
	for header := make([]byte, 5); ; {
		if _, err := io.ReadFull(server, header); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(server, body); err != nil {
			return
		}
		if version, ok := bytes.CutPrefix(body, []byte("server_version\x00")); ok && header[0] == 'S' {
			copy(version, major)
		}
		if _, err := client.Write(slices.Concat(header, body)); err != nil {
			return
		}
	}
}

func TestServerOlderThan15IsRefused(t *testing.T) {
	s := newSite(t)
	as := func(major string) string { return pgtest.DSN(disguise(t, s.db.Port, major)) }
	const reason = "version 15 or later is required"
	s.exits(3, reason, "init", as("14"))
	if slots := s.db.SQL("SELECT count(*) FROM pg_replication_slots"); slots != "0" {
		t.Fatalf("the refused init left %s slots", slots)
	}
	s.exits(0, "", "init", "--passfile", s.admin.PasswordFile, as("15"))
	s.exits(3, reason, "run", as("14"))
	s.exits(3, reason, "backup", as("14"))
}
