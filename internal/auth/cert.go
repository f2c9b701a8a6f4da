package auth

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A certificate states its identity in one URI among its subject alternative names:
//
//	btrlog://node/n1
//	btrlog://client/billing?ops=append,create&tenant=acme&prefix=acme.orders&class=batch
//
// Any CA can therefore issue such a certificate. Host names do not matter, because nodes may change
// addresses.

const uriScheme = "btrlog"

// nodeGrant lets a node monitor the other nodes, read from them to repair its own copies, and open
// logs in order to move them.
var nodeGrant = Grant{Ops: Read | Append | Monitor}

// Authority is a CA that can issue certificates.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// NewAuthority creates a CA, and returns its certificate and private key in PEM form.
func NewAuthority(name string, now time.Time, life time.Duration) (certPEM, keyPEM []byte, err error) {
	return sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-clockSkew), NotAfter: now.Add(life),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
}

// LoadAuthority returns the CA whose private key is keyPEM. The bundle may hold other CAs too.
func LoadAuthority(bundlePEM, keyPEM []byte) (*Authority, error) {
	certs, err := ParseCertificates(bundlePEM)
	if err != nil {
		return nil, err
	}
	for _, c := range certs {
		var pair tls.Certificate
		if pair, err = tls.X509KeyPair(encodePEM("CERTIFICATE", c.Raw), keyPEM); err == nil && c.IsCA {
			return &Authority{c, pair.PrivateKey.(crypto.Signer)}, nil
		}
	}
	return nil, errors.Join(errors.New("the key belongs to no CA in the bundle"), err)
}

// Request describes a certificate to issue.
type Request struct {
	Subject string // the name of the node or client
	Node    bool
	Grant   Grant // of a client
	// Hosts lists a node's DNS names and IP addresses. BtrLog does not check them, but other
	// programs do, such as curl and Prometheus.
	Hosts []string
	// Life is the time until the certificate expires. A certificate never outlives the CA.
	Life time.Duration
}

// GatewayOps is what a gateway needs. It is a client that has Hosts, and clients of its own.
const GatewayOps = Read | Append | Create | Trim | Delete | Monitor

// Serves reports whether the holder accepts connections and checks tokens.
func (r Request) Serves() bool { return r.Node || len(r.Hosts) > 0 }

// Issue returns a new certificate and its private key in PEM form.
func (a *Authority) Issue(r Request, now time.Time) (certPEM, keyPEM []byte, err error) {
	if err := checkSubject(r.Subject); err != nil {
		return nil, nil, err
	}
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: r.Subject}, NotBefore: now.Add(-clockSkew), NotAfter: now.Add(r.Life),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if c.NotAfter.After(a.cert.NotAfter) {
		c.NotAfter = a.cert.NotAfter
	}
	if !c.NotAfter.After(now) {
		return nil, nil, fmt.Errorf("the certificate would be expired: its life is %v, and the CA expires at %s",
			r.Life, stamp(a.cert.NotAfter))
	}
	// NotBefore is backdated, so record the true time of issue separately. Revocation by age
	// depends on it.
	role, query := "node", url.Values{"issued": {strconv.FormatInt(now.Unix(), 10)}}
	if r.Serves() {
		c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if !r.Node {
		if err := r.Grant.Check(); err != nil {
			return nil, nil, err
		}
		role = "client"
		for name, value := range map[string]string{
			"ops": r.Grant.Ops.String(), "tenant": r.Grant.Tenant, "prefix": r.Grant.Prefix, "class": r.Grant.Class,
		} {
			if value != "" {
				query.Set(name, value)
			}
		}
	}
	c.URIs = []*url.URL{{Scheme: uriScheme, Host: role, Path: "/" + r.Subject, RawQuery: query.Encode()}}
	for _, h := range r.Hosts {
		if ip := net.ParseIP(h); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, h)
		}
	}
	return sign(c, a)
}

// sign gives c a new key and signs it. With a nil issuer, c signs itself. The key is P-256, which
// every TLS library supports.
func sign(c *x509.Certificate, issuer *Authority) (certPEM, keyPEM []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	issuer = cmp.Or(issuer, &Authority{c, key})
	der, err := x509.CreateCertificate(rand.Reader, c, issuer.cert, key.Public(), issuer.key) // draws the serial number
	if err != nil {
		return nil, nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	return encodePEM("CERTIFICATE", der), encodePEM("PRIVATE KEY", private), err
}

// NewTokenKey creates a key pair for signing tokens, in PEM form.
func NewTokenKey() (publicPEM, privatePEM []byte, err error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, nil, err
	}
	publicDER, publicErr := x509.MarshalPKIXPublicKey(public)
	privateDER, privateErr := x509.MarshalPKCS8PrivateKey(private)
	return encodePEM("PUBLIC KEY", publicDER), encodePEM("PRIVATE KEY", privateDER), errors.Join(publicErr, privateErr)
}

// ParseTokenKey parses a private key from NewTokenKey.
func ParseTokenKey(text []byte) (ed25519.PrivateKey, error) {
	keys, err := parsePEM(text, "PRIVATE KEY", x509.ParsePKCS8PrivateKey)
	if err != nil {
		return nil, err
	}
	key, ok := keys[0].(ed25519.PrivateKey)
	if !ok {
		return nil, errors.New("it is not an Ed25519 key")
	}
	return key, nil
}

// ParseCertificates parses one or more certificates in PEM form.
func ParseCertificates(text []byte) ([]*x509.Certificate, error) {
	return parsePEM(text, "CERTIFICATE", x509.ParseCertificate)
}

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// parsePEM parses the blocks of one kind. It fails on a truncated block. Otherwise a reload during
// a write could drop a CA from the bundle.
func parsePEM[T any](text []byte, kind string, parse func(der []byte) (T, error)) (all []T, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != kind {
			continue
		}
		one, err := parse(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	if len(all) == 0 || len(all) != bytes.Count(text, []byte("-----BEGIN "+kind+"-----")) {
		return nil, fmt.Errorf("a PEM block of type %s is missing or incomplete", kind)
	}
	return all, nil
}

// IdentityOf returns the identity that a certificate claims, without verifying it. Errors are of
// type *Refusal.
func IdentityOf(c *x509.Certificate) (*Identity, error) {
	var uri *url.URL
	for _, u := range c.URIs {
		if u.Scheme == uriScheme {
			if uri != nil {
				return nil, Refuse(Malformed, "the certificate has more than one %s:// URI", uriScheme)
			}
			uri = u
		}
	}
	if uri == nil {
		return nil, Refuse(Malformed, "the certificate of %q has no %s:// URI; issue one with 'btrlog cert issue'",
			c.Subject.CommonName, uriScheme)
	}
	id := &Identity{
		Subject: strings.TrimPrefix(uri.Path, "/"), Node: uri.Host == "node", Kind: Certificate,
		ID: c.SerialNumber.Text(16), Issued: c.NotBefore, Expires: c.NotAfter,
	}
	if err := id.parseURI(uri); err != nil {
		return nil, Refuse(Malformed, "the certificate's URI %.200q is invalid: %v", uri, err)
	}
	// Some CAs let every certificate serve, so a gateway is known by its rights too.
	id.Gateway = !id.Node && id.Has(Monitor) && id.Has(Append) &&
		slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	return id, nil
}

func (id *Identity) parseURI(uri *url.URL) error {
	query, err := url.ParseQuery(uri.RawQuery)
	if err != nil {
		return err
	}
	for name, values := range query {
		switch value := values[0]; {
		case len(values) > 1 || value == "": // an unset variable in a template must not grant all logs
			err = errors.New("it is empty or appears twice")
		case name == "issued":
			var seconds int64
			seconds, err = strconv.ParseInt(value, 10, 40)
			id.Issued = time.Unix(seconds, 0)
		case name == "ops":
			id.Ops, err = ParseOps(value)
		case name == "tenant":
			id.Tenant = value
		case name == "prefix":
			id.Prefix = value
		case name == "class":
			id.Class = value
		default:
			err = errors.New("it is unknown") // it may be a restriction, so it must not be ignored
		}
		if err != nil {
			return fmt.Errorf("parameter %.40q: %w", name, err)
		}
	}
	if id.Node && id.Grant == (Grant{}) {
		id.Grant = nodeGrant
	} else if uri.Host != "client" {
		return errors.New("the role must be client, or node without a grant")
	}
	return errors.Join(checkSubject(id.Subject), id.Grant.Check())
}

// VerifyChain checks a peer's certificate chain against the CA bundle, and returns the peer's
// identity. The caller must have seen proof that the peer holds the certificate's private key.
// Errors are of type *Refusal.
func (m *Material) VerifyChain(chain []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) (*Identity, error) {
	if len(chain) == 0 {
		return nil, Refuse(NoCredentials, "no certificate was presented")
	}
	id, err := IdentityOf(chain[0])
	if err != nil {
		return nil, err
	}
	if err := id.checkTime(now); err != nil {
		return nil, err
	}
	o := x509.VerifyOptions{
		Roots: m.roots, Intermediates: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	paths, err := chain[0].Verify(o)
	if err != nil {
		return nil, Refuse(Untrusted, "the certificate of %q is not valid under %s: %v", id.Subject, CAFile, err)
	}
	for _, c := range paths[0] {
		if c.NotAfter.Before(id.Expires) {
			id.Expires = c.NotAfter
		}
	}
	return id, nil
}
