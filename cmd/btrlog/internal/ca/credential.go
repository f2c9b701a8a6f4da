package main

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
)

// The roles of a credential.
const (
	roleCA     = "ca"
	roleNode   = "node"
	roleClient = "client"
)

// credential describes a certificate or a token, and is its JSON form. It holds no secret.
type credential struct {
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

func (c *credential) setVerified(err error) {
	ok := err == nil
	if c.Verified = &ok; !ok {
		c.Problem = oneLine(err.Error())
	}
}

func (c *credential) issuedLine() string {
	rights := ""
	if c.Grant != nil {
		rights = ": " + c.Grant.String()
	}
	return fmt.Sprintf("issued %s to %s %s%s; valid until %s, id %s",
		c.Path, c.Role, c.Subject, rights, stamp(c.Expires), c.ID)
}

func (c *credential) print(w io.Writer) error {
	return table(w, func(w io.Writer) {
		row := func(key, value string) {
			if value != "" {
				fmt.Fprintf(w, "%s\t%s\n", key, printable(value))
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
		row("issued", stamp(c.Issued))
		soon := auth.Expiry{From: c.Issued, Until: c.Expires}.Soon(time.Now())
		row("expires", stamp(c.Expires)+", "+fromNow(c.Expires)+orElse(soon, "; renew it", ""))
		switch {
		case c.Verified == nil && c.Problem != "":
			row("verifies", "unknown: "+c.Problem)
		case c.Verified != nil:
			row("verifies", orElse(*c.Verified, "yes", "no: "+c.Problem))
		}
	})
}

// printable quotes text that could control a terminal or break a table. Use it for text that a
// stranger may have written.
func printable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// printCredentials prints the details of each credential. It fails if one does not verify.
func printCredentials(w io.Writer, asJSON bool, all []*credential) (err error) {
	var invalid []string
	for i, c := range all {
		if c.Verified != nil && !*c.Verified {
			invalid = append(invalid, c.Path)
		}
		if asJSON {
			err = printJSON(w, c)
		} else if _, err = io.WriteString(w, orElse(i > 0, "\n", "")); err == nil {
			err = c.print(w)
		}
		if err != nil {
			return err
		}
	}
	if len(invalid) > 0 {
		return fmt.Errorf("not valid: %s", strings.Join(invalid, ", "))
	}
	return nil
}

// fileIn returns path, or the named file inside it if path is a directory.
func fileIn(path, name string) string {
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		return filepath.Join(path, name)
	}
	return path
}

// readCredentialFile reads a small file. The path "-" means stdin, if stdin is not nil.
func readCredentialFile(path string, stdin io.Reader) ([]byte, error) {
	if path != "-" || stdin == nil {
		return auth.ReadFile(path)
	}
	raw, err := io.ReadAll(io.LimitReader(stdin, input.MaxFileBytes)) // more is cut short, and then fails to parse
	if err != nil {
		return nil, err
	}
	return input.Text(raw)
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

var errIsCA = errors.New("it is the certificate of a CA")

// readCertificate reads a holder's certificate from a file or a credentials directory. It does not
// verify the certificate.
func readCertificate(path string) (*credential, []*x509.Certificate, error) {
	path = fileIn(path, auth.CertFile)
	chain, err := readCertificates(path)
	if err != nil {
		return nil, nil, err
	}
	leaf := chain[0]
	if leaf.IsCA {
		return nil, nil, &hinted{fmt.Errorf("%s: %w", path, errIsCA), "'btrlog cert rotate' replaces a CA"}
	}
	id, err := auth.IdentityOf(leaf)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %v", path, err)
	}
	c := &credential{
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

// readAuthorities reads a CA bundle from a file or a directory.
func readAuthorities(path string) (all []*credential, err error) {
	path = fileIn(path, auth.CAFile)
	certs, err := readCertificates(path)
	for _, c := range certs {
		all = append(all, &credential{
			Path: path, Kind: auth.Certificate, Role: roleCA, Subject: c.Subject.CommonName,
			Issuer: c.Issuer.CommonName, ID: c.SerialNumber.Text(16), Issued: c.NotBefore, Expires: c.NotAfter,
		})
	}
	return all, err
}

func certShow() *cobra.Command {
	var a authority
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show [PATH ...]",
		Short: "Show a certificate's holder, rights, id and expiry",
		Long: `Show each certificate's holder, rights, id and expiry, and whether it verifies. PATH is
a credentials directory or a PEM file. For a directory, the output also lists the trusted
CAs. Without PATH, the command shows all certificates in the CA directory.

A certificate is verified against the ca.crt beside it, and must match the tls.key there.
If you give --ca, or no ca.crt is beside it, the certificate is verified against the CA
directory. The command exits with code 1 if a certificate does not verify. It does not
connect to the cluster, so it cannot see revocations; use 'btrlog cert revoke --list' for
those.`,
		Example: `  btrlog cert show /etc/btrlog/node
  btrlog cert show --json | jq -r '[.expires, .path] | @tsv' | sort`,
	}
	a.flag(cmd)
	configurable(cmd.Flags(), "")
	jsonFlag(cmd, &asJSON, "one line of JSON per certificate")
	cmd.RunE = func(cmd *cobra.Command, paths []string) (err error) {
		everything := len(paths) == 0
		if everything {
			if _, err := a.trust(); err != nil {
				return err
			}
			if paths, err = a.holders(); err != nil {
				return err
			}
			paths = slices.DeleteFunc(paths, func(dir string) bool { return !exists(dir, auth.CertFile) })
			paths = slices.Insert(paths, 0, a.dir)
		}
		var all []*credential
		for _, path := range paths {
			isDir, hasOwn := exists(path, auth.CAFile), exists(path, auth.CertFile)
			if hasOwn || !isDir {
				c, chain, err := readCertificate(path)
				if isDir = isDir || errors.Is(err, errIsCA); err == nil {
					a.verify(c, chain, sourceOf(cmd, "ca").rank == fromFlag)
					all = append(all, c)
				} else if !errors.Is(err, errIsCA) {
					return err
				}
			}
			if isDir && !(everything && hasOwn) {
				cas, err := readAuthorities(path)
				if err != nil {
					return err
				}
				all = append(all, cas...)
			}
		}
		return printCredentials(cmd.OutOrStdout(), asJSON, all)
	}
	return cmd
}

// verify checks a certificate against the bundle beside it. It uses the CA directory instead if
// there is no such bundle, or if the argument chosen is true.
func (a *authority) verify(c *credential, chain []*x509.Certificate, chosen bool) {
	judge := a
	if beside := filepath.Dir(c.Path); !chosen && exists(beside, auth.CAFile) {
		judge = &authority{beside}
	} else if !chosen && !exists(a.dir, auth.CAFile) {
		c.Problem = "there is no " + auth.CAFile + " to check it with; give --ca"
		return
	}
	trust, err := judge.trust() // in a credentials directory, this also matches the key
	if err == nil {
		usage := x509.ExtKeyUsageClientAuth
		if c.Role == roleNode {
			usage = x509.ExtKeyUsageServerAuth
		}
		_, err = trust.VerifyChain(chain, usage, time.Now())
	}
	c.setVerified(err)
}
