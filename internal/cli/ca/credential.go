package ca

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

// The roles of a credential.
const (
	roleCA     = "ca"
	roleNode   = "node"
	roleClient = "client"
)

// Credential describes a certificate or a token, and is its JSON form. It holds no secret.
type Credential struct {
	Path        string    `json:"path,omitempty"`
	Kind        auth.Kind `json:"kind"`
	Role        string    `json:"role"`
	Subject     string    `json:"subject"`
	*auth.Grant           // nil for a CA or a node, or if the node's rules decide
	Hosts       []string  `json:"hosts,omitempty"`
	Audience    []string  `json:"audience,omitempty"`
	Issuer      string    `json:"issuer"`
	ID          string    `json:"id"`
	Issued      time.Time `json:"issued"`
	Expires     time.Time `json:"expires"`
	// Verified is nil if no key was available to check the signature. Problem explains why Verified
	// is false or nil.
	Verified *bool  `json:"verified,omitempty"`
	Problem  string `json:"problem,omitempty"`
}

// SetVerified records the result of checking the credential.
func (c *Credential) SetVerified(err error) {
	ok := err == nil
	if c.Verified = &ok; !ok {
		c.Problem = cli.OneLine(err.Error())
	}
}

// IssuedLine describes a new credential in one line.
func (c *Credential) IssuedLine() string {
	rights := ""
	if c.Grant != nil {
		rights = ": " + c.Grant.String()
	}
	return fmt.Sprintf("issued %s to %s %s%s; valid until %s, id %s",
		c.Path, c.Role, c.Subject, rights, cli.Stamp(c.Expires), c.ID)
}

// Print writes the details as a table.
func (c *Credential) Print(w io.Writer) error {
	return cli.Table(w, func(w io.Writer) {
		row := func(key, value string) {
			if value != "" {
				fmt.Fprintf(w, "%s\t%s\n", key, cli.Printable(value))
			}
		}
		row(string(c.Kind), c.Path)
		row(c.Role, c.Subject)
		switch {
		case c.Grant != nil:
			row("rights", c.Grant.String())
			row("tenant", c.Tenant)
			row("class", c.Class)
		case c.Role == roleClient:
			row("rights", "decided by the nodes' "+auth.IssuersFile)
		}
		row("hosts", strings.Join(c.Hosts, ", "))
		row("audience", strings.Join(c.Audience, ", "))
		row("issuer", c.Issuer)
		row("id", c.ID)
		row("issued", cli.Stamp(c.Issued))
		soon := auth.Expiry{From: c.Issued, Until: c.Expires}.Soon(time.Now())
		row("expires", cli.Stamp(c.Expires)+", "+cli.FromNow(c.Expires)+cli.OrElse(soon, "; renew it", ""))
		switch {
		case c.Verified == nil && c.Problem != "":
			row("verifies", "unknown: "+c.Problem)
		case c.Verified != nil:
			row("verifies", cli.OrElse(*c.Verified, "yes", "no: "+c.Problem))
		}
	})
}

// readCredentialFile reads a small file. The path "-" means stdin, if stdin is not nil.
func readCredentialFile(path string, stdin io.Reader) ([]byte, error) {
	if path != "-" || stdin == nil {
		return input.ReadCredentials(path)
	}
	raw, err := io.ReadAll(io.LimitReader(stdin, input.MaxFileBytes)) // more is cut short, and then fails to parse
	if err != nil {
		return nil, err
	}
	text, err := input.Text(raw)
	return text, errors.Join(err, input.NoZeros(text))
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := readCredentialFile(path, nil)
	if err != nil {
		return nil, err
	}
	certs, err := auth.ParseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return certs, nil
}

// ErrIsCA means that a CA's certificate was found in place of a holder's.
var ErrIsCA = errors.New("it is the certificate of a CA")

// ReadCertificate reads a holder's certificate from a file or a credentials directory. It does not
// verify the certificate.
func ReadCertificate(path string) (*Credential, []*x509.Certificate, error) {
	path = cli.FileIn(path, auth.CertFile)
	chain, err := readCertificates(path)
	if err != nil {
		return nil, nil, err
	}
	leaf := chain[0]
	if leaf.IsCA {
		return nil, nil, cli.Hint(fmt.Errorf("%s: %w", path, ErrIsCA), "'btrlog cert rotate' replaces a CA")
	}
	id, err := auth.IdentityOf(leaf)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %v", path, err)
	}
	c := &Credential{
		Path: path, Kind: auth.Certificate, Role: roleNode, Subject: id.Subject, Hosts: slices.Clone(leaf.DNSNames),
		Issuer: leaf.Issuer.CommonName, ID: id.ID, Issued: id.Issued.UTC(), Expires: id.Expires.UTC(),
	}
	for _, ip := range leaf.IPAddresses {
		c.Hosts = append(c.Hosts, ip.String())
	}
	if !id.Node {
		c.Role, c.Grant = roleClient, &id.Grant
	}
	return c, chain, nil
}

// ReadAuthorities reads a CA bundle from a file or a directory.
func ReadAuthorities(path string) (all []*Credential, err error) {
	path = cli.FileIn(path, auth.CAFile)
	certs, err := readCertificates(path)
	for _, c := range certs {
		all = append(all, &Credential{
			Path: path, Kind: auth.Certificate, Role: roleCA, Subject: c.Subject.CommonName,
			Issuer: c.Issuer.CommonName, ID: c.SerialNumber.Text(16), Issued: c.NotBefore, Expires: c.NotAfter,
		})
	}
	return all, err
}

// Verify checks a certificate against the bundle beside it. It uses the CA directory instead if
// there is no such bundle, or if the argument chosen is true.
func (a *Authority) Verify(c *Credential, chain []*x509.Certificate, chosen bool) {
	judge := a
	if beside := filepath.Dir(c.Path); !chosen && cli.Exists(beside, auth.CAFile) {
		judge = &Authority{beside}
	} else if !chosen && !cli.Exists(a.Dir, auth.CAFile) {
		c.Problem = "there is no " + auth.CAFile + " to check it with; give --ca"
		return
	}
	trust, err := judge.Trust() // in a credentials directory, this also matches the key
	if err == nil {
		usage := x509.ExtKeyUsageClientAuth
		if c.Role == roleNode {
			usage = x509.ExtKeyUsageServerAuth
		}
		_, err = trust.VerifyChain(chain, usage, time.Now())
	}
	c.SetVerified(err)
}

// DescribeToken returns what a token claims, without verifying it.
func DescribeToken(token string) (*Credential, error) {
	t, err := auth.ParseToken(token)
	if err != nil {
		return nil, err
	}
	const year9999 = 253370764800 // JSON cannot express much later times
	at := func(seconds int64) time.Time { return time.Unix(min(max(seconds, 0), year9999), 0).UTC() }
	claims := &t.Claims
	return &Credential{
		Kind: auth.Token, Role: roleClient, Subject: claims.Subject, Grant: claims.Grant, Audience: claims.Audience,
		Issuer: claims.Issuer, ID: t.ID(), Issued: at(claims.IssuedAt), Expires: at(claims.Expires),
	}, nil
}

// ReadToken reads a token from a file, a credentials directory, or stdin if path is "-". It does
// not verify the token.
func ReadToken(path string, stdin io.Reader) (c *Credential, token string, err error) {
	path = cli.FileIn(path, auth.TokenFile)
	text, err := readCredentialFile(path, stdin)
	if err != nil {
		return nil, "", err
	}
	path, token = cli.OrElse(path == "-", "standard input", path), auth.TokenIn(text)
	if token == "" {
		return nil, "", fmt.Errorf("%s is empty", path)
	}
	if c, err = DescribeToken(token); err != nil {
		return nil, "", fmt.Errorf("%s: %v", path, err)
	}
	c.Path = path
	return c, token, nil
}
