package auth

import (
	"crypto/x509"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestGrantCovers(t *testing.T) {
	tenant, prefix := Grant{Tenant: "acme", Ops: Append}, Grant{Prefix: "pg-", Ops: Delete}
	for _, c := range []struct {
		g    Grant
		ops  Ops
		log  string
		want bool
	}{
		{tenant, Append, "acme.orders", true},
		{tenant, Read, "acme.orders.eu", true},
		{tenant, Trim, "acme.orders", false},
		{tenant, Append, "acme", false},
		{tenant, Append, "acme2.orders", false},
		{tenant, Append, "other.acme.orders", false},
		{tenant, Append, "", false},
		{prefix, Append | Delete, "pg-1", true},
		{prefix, Read, "pg-1", false},
		{prefix, Delete, "pg", false},
		{Grant{Ops: Admin}, Delete, "any", true},
		{Grant{Ops: Monitor}, Read, "any", false},
	} {
		if c.g.Allows(c.ops, c.log) != c.want {
			t.Errorf("%v: %v on %q is %t", c.g, c.ops, c.log, !c.want)
		}
	}
}

func TestPolicyAdmits(t *testing.T) {
	p := Policy{
		Tenants:      map[string]Tenant{"off": {Disabled: true}, "reset": {RevokedThrough: noon}},
		Tokens:       map[string]Revocation{"t1": {}},
		Certificates: map[string]Revocation{"c1": {}},
	}
	for _, c := range []struct {
		kind       Kind
		id, tenant string
		issued     time.Duration
		revoked    bool
	}{
		{Token, "t1", "", 0, true}, {Certificate, "c1", "", 0, true}, {Token, "c1", "", 0, false},
		{Token, "x", "off", time.Second, true}, {Token, "x", "reset", 0, true},
		{Token, "x", "reset", time.Second, false},
	} {
		id := &Identity{Grant: Grant{Tenant: c.tenant}, Kind: c.kind, ID: c.id, Issued: noon.Add(c.issued),
			Expires: noon.Add(time.Hour)}
		if err := p.Admits(id, noon.Add(time.Minute)); (err != nil) != c.revoked {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

type testCA struct {
	*Authority
	bundle []byte
}

func newCA(t *testing.T, life time.Duration) testCA {
	bundle, key, err := NewAuthority("test", noon, life)
	if err != nil {
		t.Fatal(err)
	}
	a, err := LoadAuthority(bundle, key)
	if err != nil {
		t.Fatal(err)
	}
	return testCA{a, bundle}
}

func (ca testCA) issue(t *testing.T, r Request) (chain []*x509.Certificate, cert, key []byte) {
	cert, key, err := ca.Issue(r, noon)
	if err == nil {
		chain, err = ParseCertificates(cert)
	}
	if err != nil {
		t.Fatal(err)
	}
	return chain, cert, key
}

func trust(t *testing.T, bundle []byte) *Material {
	m := &Material{roots: x509.NewCertPool()}
	if err := m.parseAuthorities(bundle); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestCertificates(t *testing.T) {
	ca, other := newCA(t, 10*time.Hour), newCA(t, time.Hour)
	g := Grant{Tenant: "acme", Prefix: "acme.o", Ops: Create | Append, Class: "batch"}
	client, _, _ := ca.issue(t, Request{Subject: "team a/b?ops=admin", Grant: g, Life: 24 * time.Hour})
	node, _, _ := ca.issue(t, Request{Subject: "n1", Node: true, Life: time.Hour})
	m := trust(t, slices.Concat(other.bundle, ca.bundle))

	id, err := m.VerifyChain(client, x509.ExtKeyUsageClientAuth, noon)
	if err != nil || id.Grant != g || id.Node || id.Subject != "team a/b?ops=admin" || !id.Issued.Equal(noon) ||
		!id.Expires.Equal(noon.Add(10*time.Hour)) {
		t.Errorf("the client: %+v, %v; it must not outlive its CA", id, err)
	}
	if id, err = m.VerifyChain(node, x509.ExtKeyUsageServerAuth, noon); err != nil || !id.Node || id.Has(Trim) {
		t.Errorf("the node: %+v, %v", id, err)
	}
	_, err = m.VerifyChain(client, x509.ExtKeyUsageServerAuth, noon)
	refused(t, "a client as a server", err, Untrusted)
	_, err = m.VerifyChain(node, x509.ExtKeyUsageClientAuth, noon.Add(time.Hour))
	refused(t, "an expired certificate", err, Expired)
	_, err = trust(t, other.bundle).VerifyChain(append(node, ca.cert), x509.ExtKeyUsageClientAuth, noon)
	refused(t, "a chain that brings its own CA", err, Untrusted)
	_, err = m.VerifyChain([]*x509.Certificate{ca.cert}, x509.ExtKeyUsageClientAuth, noon)
	refused(t, "the CA itself", err, Malformed)
}

func withURIs(uris ...string) *x509.Certificate {
	c := &x509.Certificate{SerialNumber: big.NewInt(1)}
	for _, text := range uris {
		if u, err := url.Parse(text); err == nil {
			c.URIs = append(c.URIs, u)
		}
	}
	return c
}

func TestBadCertificateURIs(t *testing.T) {
	if _, err := IdentityOf(withURIs("spiffe://mesh/a", "btrlog://client/a?ops=read")); err != nil {
		t.Fatalf("the control: %v", err)
	}
	for _, uris := range [][]string{
		{}, {"btrlog://client/a"}, {"btrlog://client/?ops=read"}, {"btrlog://admin/a?ops=read"},
		{"btrlog://node/n1?ops=admin"}, {"btrlog://client/a?ops=read&tennant=acme"},
		{"btrlog://client/a?ops=read&ops=admin"}, {"btrlog://client/a?ops=read&tenant="},
		{"btrlog://client/a?ops=read", "btrlog://node/n1"},
	} {
		_, err := IdentityOf(withURIs(uris...))
		refused(t, "URIs "+filepath.Join(uris...), err, Malformed)
	}
}

func FuzzCertificateURI(f *testing.F) {
	f.Add("btrlog://client/a?ops=read,trim&tenant=acme&prefix=acme.x&class=b&issued=1")
	f.Add("btrlog://node/n1")
	f.Fuzz(func(t *testing.T, uri string) {
		if id, err := IdentityOf(withURIs(uri)); err == nil && (id.Check() != nil || id.Node && id.Grant != nodeGrant) {
			t.Fatalf("%q gives %+v", uri, id)
		}
	})
}

// Files may be replaced in any order and in place. Each broken state keeps the last valid version.
func TestFilesReload(t *testing.T) {
	dir, ca := t.TempDir(), newCA(t, time.Hour)
	write := func(name string, text []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := OpenFiles(dir, ""); err == nil {
		t.Fatal("opened an empty directory")
	}
	request := Request{Subject: "n1", Node: true, Life: time.Hour}
	_, cert, key := ca.issue(t, request)
	write(CAFile, ca.bundle)
	write(CertFile, cert)
	write(KeyFile, key)
	f, err := OpenFiles(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	first := f.Current()
	chain, cert, key := ca.issue(t, request)
	both := slices.Concat(ca.bundle, newCA(t, time.Hour).bundle)
	for _, step := range []struct {
		what string
		do   func()
	}{
		{"no change", func() {}},
		{"a missing certificate", func() { os.Remove(filepath.Join(dir, CertFile)) }},
		{"an empty certificate", func() { write(CertFile, nil) }},
		{"a certificate without its key", func() { write(CertFile, cert) }},
		{"half of a second CA", func() { write(KeyFile, key); write(CAFile, both[:len(both)-100]) }},
	} {
		if step.do(); f.Reload() != first {
			t.Fatalf("%s replaced the credentials", step.what)
		}
	}
	if f.since = f.since.Add(-time.Minute); f.Problem() == nil {
		t.Error("a lasting problem is not reported")
	}
	write(CAFile, both)
	if m := f.Reload(); !m.Certificate.Leaf.Equal(chain[0]) || len(m.Authorities) != 2 || f.Problem() != nil {
		t.Errorf("after the rotation: %d CAs, problem %v", len(m.Authorities), f.Problem())
	}
}

func TestExpirySoon(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		life, left time.Duration
		soon       bool
	}{{time.Hour, 13 * time.Minute, false}, {time.Hour, 11 * time.Minute, true}, {365 * day, 31 * day, false},
		{365 * day, 29 * day, true}, {day, -day, true}} {
		if e := (Expiry{From: noon.Add(c.left - c.life), Until: noon.Add(c.left)}); e.Soon(noon) != c.soon {
			t.Errorf("%+v", c)
		}
	}
}
