package postgres

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// writeCertificate writes a self-signed certificate that has only a common name, as the recipe in
// PostgreSQL's manual does.
func writeCertificate(t *testing.T, dir, name string) (certificate, key string) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	pgtest.Check(t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	pgtest.Check(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	pgtest.Check(t, err)
	certificate = filepath.Join(dir, "server.crt")
	key = filepath.Join(dir, "server.key")
	for path, block := range map[string]*pem.Block{
		certificate: {Type: "CERTIFICATE", Bytes: der}, key: {Type: "PRIVATE KEY", Bytes: secret},
	} {
		pgtest.Check(t, os.WriteFile(path, pem.EncodeToMemory(block), 0o600))
		pgtest.Check(t, pgserver.Chown(path))
	}
	return certificate, key
}

// TestDSNsWorkAsInPsql gives psql and this package the same connection strings.
func TestDSNsWorkAsInPsql(t *testing.T) {
	t.Parallel()
	db := pgtest.NewDB(t, pgtest.Options{Settings: []string{"ssl = on", "ssl_max_protocol_version = 'TLSv1.2'"}})
	certificate, _ := writeCertificate(t, db.Dir, "db.example")
	pgtest.Check(t, db.WriteFile("pg_hba.conf", "host all postgres all trust\nhost all old all password\n"+
		"host all all all scram-sha-256\n"))
	db.Start().SQL(`CREATE ROLE spaced LOGIN PASSWORD ' a:b\ '`, "CREATE ROLE wide LOGIN PASSWORD 'Ⅸ\u00adﬁ'",
		"SET password_encryption = md5", "CREATE ROLE old LOGIN PASSWORD 'Ⅸ'",
		"ALTER ROLE ALL SET idle_session_timeout = '1h'")
	pgtest.Check(t, db.WriteFile("pass words",
		"# comment\r\n*:*:*:spaced: a\\:b\\\\ :ignored\r\n*:*:*:wide:Ⅸ\u00adﬁ\n*:*:*:old:Ⅸ"))
	passfile := filepath.Join(db.Dir, "pass words")
	plain := fmt.Sprintf("%s passfile = '%s' ", db.DSN(), passfile)
	secure := plain + "hostaddr=127.0.0.1 sslmode=verify-full sslrootcert=" + certificate
	for dsn, failure := range map[string]string{
		plain + "keepalives=1 keepalives_idle=30 keepalives_interval=5 keepalives_count=3 tcp_user_timeout=9000": "",
		plain + "gssencmode=disable sslcompression=0 fallback_application_name=x client_encoding=auto":           "",
		plain + "user=spaced": "", plain + "user=wide": "", plain + "user=old": "",
		fmt.Sprintf("postgres://spaced@127.0.0.1:%d/postgres?keepalives=1&passfile=%s", db.Port,
			strings.ReplaceAll(passfile, " ", "%20")): "",
		fmt.Sprintf("hostaddr=127.0.0.1 port=%d user=postgres", db.Port): "",
		secure + " host=db.example ssl_min_protocol_version=TLSv1.2":     "",
		secure + " host=db.example ssl_min_protocol_version=TLSv1.3":     "protocol version",
		secure + " host=other.example":                                   "certificate",
		plain + "ssl_min_protocol_version=new":                           "ssl_min_protocol_version",
		plain + "gssencmode=require":                                     "gssencmode",
	} {
		if _, err := pgserver.Run(t.Context(), "psql", "-Xw", dsn, "-c", ""); (err == nil) != (failure == "") {
			t.Errorf("%s: psql gets %v", dsn, err)
		}
		c, err := connectPrimary(pgtest.Context(t), dsn, modeSQL)
		if err == nil {
			row, err := c.queryRow(t.Context(), 1, "SHOW idle_session_timeout")
			c.close()
			if err != nil || row[0] != "0" {
				t.Errorf("%s: the idle timeout is %q, %v", dsn, row, err)
			}
		}
		if (err == nil) != (failure == "") || err != nil && !strings.Contains(err.Error(), failure) {
			t.Errorf("%s: got %v, want %q", dsn, err, failure)
		}
	}
	if _, err := parseHosts(plain + "sslcrl=/revoked"); err == nil || !strings.Contains(err.Error(), "sslcrl") {
		t.Errorf("a list of revoked certificates: got %v", err)
	}
}
