// Package authtest creates real credentials for tests and benchmarks.
package authtest

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

// CA is a certificate authority together with a token key. Its methods panic on failure, which
// only a full or read-only disk can cause.
type CA struct {
	// Bundle and TokenKeys are written into each directory. To simulate a rotation, append another
	// CA's bundle and token keys to them.
	Bundle, TokenKeys []byte

	authority *auth.Authority
	tokenKey  ed25519.PrivateKey

	// Life is that of the certificates which it issues from now on.
	Life time.Duration
}

// New returns a new CA that is valid for a day.
func New() *CA {
	bundle, key, err := auth.NewAuthority("test", time.Now(), 24*time.Hour)
	check(err)
	authority, err := auth.LoadAuthority(bundle, key)
	check(err)
	public, private, err := auth.NewTokenKey()
	check(err)
	tokenKey, err := auth.ParseTokenKey(private)
	check(err)
	return &CA{bundle, public, authority, tokenKey, 12 * time.Hour}
}

// Node writes the credentials of a node into dir, and returns dir.
func (c *CA) Node(dir, name string) string {
	Write(dir, auth.TokenKeysFile, c.TokenKeys)
	return c.issue(dir, auth.Request{Subject: name, Node: true, Hosts: []string{"127.0.0.1"}})
}

// Client writes the CA bundle and a client's certificate into dir, and returns dir.
func (c *CA) Client(dir, subject string, g auth.Grant) string {
	return c.issue(dir, auth.Request{Subject: subject, Grant: g})
}

func (c *CA) issue(dir string, r auth.Request) string {
	r.Life = c.Life
	cert, key, err := c.authority.Issue(r, time.Now())
	check(err)
	Write(dir, auth.CAFile, c.Bundle)
	Write(dir, auth.KeyFile, key)
	Write(dir, auth.CertFile, cert)
	return dir
}

// Token writes the CA bundle and a token into dir, and returns dir.
func (c *CA) Token(dir, subject string, g auth.Grant, life time.Duration) string {
	token, err := auth.SignToken(c.tokenKey, subject, auth.DefaultAudience, g, time.Now(), life)
	check(err)
	Write(dir, auth.CAFile, c.Bundle)
	Write(dir, auth.TokenFile, []byte(token))
	return dir
}

// Write writes one file in place, like a careless operator would. It creates dir if necessary.
func Write(dir, name string, content []byte) {
	check(os.MkdirAll(dir, 0o700))
	check(os.WriteFile(filepath.Join(dir, name), content, 0o600))
}

func check(err error) {
	if err != nil {
		panic("authtest: " + err.Error())
	}
}
