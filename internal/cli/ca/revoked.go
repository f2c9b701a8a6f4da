package ca

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
)

// revokedDir has an empty file for each revoked certificate, named by its id. The cluster's list
// alone would not do: a rotation must work while the cluster is out of reach, and that list forgets
// expired certificates, which can still be renewed.
const revokedDir = "revoked"

// NoteRevoked records in the CA directory whether the certificate with this id is revoked.
func (a *Authority) NoteRevoked(id string, revoked bool) error {
	if revoked {
		return WriteFiles(a.Path(revokedDir), File{Name: id})
	}
	if err := os.Remove(a.Path(revokedDir, id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// tenantNote begins the name of a file in revokedDir that has a time as text.
const tenantNote = "tenant-"

// NoteRevokedThrough records that a tenant's certificates up to a time are revoked.
func (a *Authority) NoteRevokedThrough(tenant string, through time.Time) error {
	if a.revokedThrough(tenant).After(through) {
		return nil
	}
	text := through.Format(time.RFC3339)
	return WriteFiles(a.Path(revokedDir), File{Name: tenantNote + tenant, Content: []byte(text)})
}

// revokedThrough returns the zero time if there is no note.
func (a *Authority) revokedThrough(tenant string) time.Time {
	text, _ := os.ReadFile(a.Path(revokedDir, tenantNote+tenant))
	through, _ := time.Parse(time.RFC3339, string(text))
	return through
}

// Revoked reports whether the CA directory or the cluster's policy says that a certificate is
// revoked. The policy may be nil. A disabled tenant does not count, because a new certificate does
// not restore its access.
func (a *Authority) Revoked(c *Credential, p *auth.Policy) bool {
	if cli.Exists(a.Path(revokedDir, c.ID)) {
		return true
	}
	if c.Grant != nil && c.Tenant != "" && !c.Issued.After(a.revokedThrough(c.Tenant)) {
		return true
	}
	if p == nil {
		return false
	}
	if _, listed := p.Certificates[c.ID]; listed || c.Grant == nil {
		return listed
	}
	through := p.Tenants[c.Tenant].RevokedThrough
	return !through.IsZero() && !c.Issued.After(through)
}

// LeftOutLine says in one line that a revoked certificate was not renewed.
func (c *Credential) LeftOutLine() string {
	return fmt.Sprintf("left out %s %s, because %s is revoked", c.Role, c.Subject, c.Path)
}
