// Package ca keeps a CA directory. It issues, reads and renews credentials, and rotates the keys
// that sign them. The commands are in package accesscmd.
package ca

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/lst/vfs"
)

// The other entries of a CA directory, besides auth.CAFile and auth.TokenKeysFile.
const (
	TokenKeyFile = "token.key"
	NodesDir     = "nodes"
	ClientsDir   = "clients"
)

const (
	DefaultCALife   = 3650 * cli.Day // of a CA
	DefaultCertLife = 365 * cli.Day  // of a node's or a client's certificate
)

// Authority is a CA directory. It holds a cluster's signing keys, and by default the credentials
// that were issued with them.
type Authority struct{ Dir string }

// Path joins names to the CA directory.
func (a *Authority) Path(names ...string) string {
	return filepath.Join(a.Dir, filepath.Join(names...))
}

// Read returns a file of the CA directory. If it is missing, the error says how to get one.
func (a *Authority) Read(name string) ([]byte, error) {
	text, err := input.ReadCredentials(a.Path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cli.Hint(fmt.Errorf("there is no %s in %s", name, cli.Absolute(a.Dir)),
			"--ca selects the CA directory, and 'btrlog cert init' creates one")
	}
	return text, err
}

// lock excludes other commands that change the signing keys.
func (a *Authority) lock() (io.Closer, error) {
	d, err := os.Open(a.Dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(d.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("another command is changing %s: %w", cli.Absolute(a.Dir), err), d.Close())
	}
	return d, nil
}

// Create writes a new CA and a new token key. The directory must be absent or empty.
func (a *Authority) Create(life time.Duration) error {
	if err := os.MkdirAll(a.Dir, 0o700); err != nil {
		return err
	}
	lock, err := a.lock()
	if err != nil {
		return err
	}
	defer lock.Close()
	entries, err := os.ReadDir(a.Dir)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return cli.Hint(fmt.Errorf("directory %s is not empty; nothing was changed", cli.Absolute(a.Dir)),
			cli.OrElse(cli.Exists(a.Path(cli.CAKeyFile)),
				"it already has a CA, which 'btrlog cert rotate' replaces safely",
				"give the CA a directory of its own with --ca"))
	}
	bundle, key, errCA := newCA(life)
	public, private, errToken := auth.NewTokenKey()
	if err := errors.Join(errCA, errToken); err != nil {
		return err
	}
	return WriteFiles(a.Dir, Secret(cli.CAKeyFile, key), Secret(TokenKeyFile, private),
		File{Name: auth.TokenKeysFile, Content: public}, File{Name: auth.CAFile, Content: bundle})
}

// newCA gives each CA its own name, so that people can tell two apart during a rotation.
func newCA(life time.Duration) (certPEM, keyPEM []byte, err error) {
	return auth.NewAuthority(fmt.Sprintf("btrlog CA %08x", uint32(cli.Random64())), time.Now(), life)
}

// Holders returns the credentials directories inside the CA directory.
func (a *Authority) Holders() (dirs []string, err error) {
	candidates := []string{a.Path(cli.AdminDir)}
	for _, parent := range []string{NodesDir, ClientsDir} {
		entries, err := os.ReadDir(a.Path(parent))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, e := range entries {
			candidates = append(candidates, a.Path(parent, e.Name()))
		}
	}
	return slices.DeleteFunc(candidates, func(dir string) bool { return !cli.Exists(dir, auth.CAFile) }), nil
}

// Issue writes a new certificate, its key and the current bundles into dir.
func (a *Authority) Issue(dir string, r auth.Request) (*Credential, error) {
	bundle, err := a.Read(auth.CAFile)
	if err != nil {
		return nil, err
	}
	caKey, err := a.Read(cli.CAKeyFile)
	if err != nil {
		return nil, err
	}
	ca, err := auth.LoadAuthority(bundle, caKey)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", a.Path(cli.CAKeyFile), err)
	}
	cert, key, err := ca.Issue(r, time.Now())
	if err != nil {
		return nil, err
	}
	files := []File{{Name: auth.CAFile, Content: bundle}}
	if r.Serves() {
		keys, err := a.Read(auth.TokenKeysFile)
		if err != nil {
			return nil, err
		}
		files = append(files, File{Name: auth.TokenKeysFile, Content: keys})
	}
	if err := NoteReplaced(dir, auth.Certificate, r.Subject); err != nil {
		return nil, err
	}
	// Write the bundle first. Otherwise the holder could briefly distrust its own certificate.
	files = append(files, Secret(auth.KeyFile, key), File{Name: auth.CertFile, Content: cert})
	if err := WriteFiles(dir, files...); err != nil {
		return nil, err
	}
	c, _, err := ReadCertificate(dir)
	return c, err
}

// Renew replaces the certificate in dir by one with the same identity. A zero life keeps the old
// certificate's life.
func (a *Authority) Renew(dir string, life time.Duration) (*Credential, error) {
	old, chain, err := ReadCertificate(dir)
	if err != nil {
		return nil, err
	}
	trust, err := a.Trust()
	if err != nil {
		return nil, err
	}
	// Without this check, whoever can write to dir could choose the rights of the new certificate.
	// An expired certificate is checked as of its last second.
	at := slices.MinFunc([]time.Time{time.Now(), old.Expires.Add(-time.Second)}, time.Time.Compare)
	id, err := trust.VerifyChain(chain, x509.ExtKeyUsageClientAuth, at)
	if err != nil {
		return nil, cli.Hint(fmt.Errorf("%s was not issued by the CA in %s: %v", old.Path, cli.Absolute(a.Dir), err),
			"check --ca, or issue a new certificate with 'btrlog cert issue --replace'")
	}
	if life == 0 {
		life = old.Expires.Sub(old.Issued)
		for _, ca := range trust.Authorities {
			if ca.NotAfter.Equal(old.Expires) {
				life = max(life, DefaultCertLife) // the CA's expiry had cut it short
			}
		}
	}
	return a.Issue(dir, auth.Request{Subject: id.Subject, Node: id.Node, Grant: id.Grant, Hosts: old.Hosts, Life: life})
}

// Trust loads the CA bundle and the public token keys.
func (a *Authority) Trust() (*auth.Material, error) {
	if _, err := a.Read(auth.CAFile); err != nil {
		return nil, err
	}
	files, err := auth.OpenFiles(a.Dir, "")
	if err != nil {
		return nil, err
	}
	return files.Current(), nil
}

// CheckTarget returns an error if writing a credential to dir would destroy something by accident.
// A token may replace a token, because that is how tokens are renewed.
func (a *Authority) CheckTarget(dir string, kind auth.Kind, replace bool) error {
	refuse := func(what, hint string) error {
		return cli.Hint(fmt.Errorf("%s holds %s; nothing was changed", cli.Absolute(dir), what), hint)
	}
	const elsewhere = "choose another directory with --out"
	switch {
	case cli.Exists(dir, cli.CAKeyFile), cli.Exists(dir, TokenKeyFile):
		return refuse("signing keys, which a node or client must not get", elsewhere)
	case kind == auth.Token && cli.Exists(dir, auth.CertFile):
		return refuse("a certificate, which a token would override", elsewhere)
	case kind == auth.Certificate && cli.Exists(dir, auth.TokenFile):
		return refuse("a token, which would override a certificate", "delete the token, or "+elsewhere)
	case replace:
		return nil
	case cli.Exists(dir, auth.CertFile), cli.Exists(dir, auth.KeyFile):
		return refuse("a certificate or its key", "'btrlog cert renew' renews it, and --replace issues a different one")
	case cli.Exists(dir, auth.CAFile):
		if err := a.checkHolder(dir); err != nil {
			return cli.Hint(err, "check --ca and --out, or overwrite the directory with --replace")
		}
	}
	return nil
}

// checkHolder returns an error unless dir is a credentials directory of this cluster.
func (a *Authority) checkHolder(dir string) error {
	trust, err := a.Trust()
	if err != nil {
		return err
	}
	if cli.Exists(dir, cli.CAKeyFile) {
		return fmt.Errorf("%s is a CA directory, not a credentials directory", cli.Absolute(dir))
	}
	theirs, err := readCertificates(filepath.Join(dir, auth.CAFile))
	if err != nil {
		return err
	}
	for _, c := range theirs {
		if slices.ContainsFunc(trust.Authorities, c.Equal) {
			return nil
		}
	}
	return fmt.Errorf("%s trusts no CA of %s, so it may belong to another cluster", cli.Absolute(dir),
		cli.Absolute(a.Dir))
}

// File is a file for WriteFiles.
type File struct {
	Name    string
	Content []byte
	private bool
}

// Secret returns a file that only its owner may read.
func Secret(name string, content []byte) File { return File{name, content, true} }

// WriteFiles replaces files in dir, in order, and creates dir if necessary. Each file changes
// atomically. All content is durable before the first rename. Otherwise a full disk or a crash
// could leave a new key beside the old certificate, and the old key would be lost.
func WriteFiles(dir string, files ...File) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	staged := make([]string, len(files))
	for i, f := range files {
		temp, err := os.CreateTemp(dir, "."+f.Name+"-*") // mode 0600
		if err != nil {
			return err
		}
		staged[i] = temp.Name()
		defer os.Remove(temp.Name()) // after the rename, there is nothing to remove
		if err := errors.Join(f.fill(temp, dir), temp.Close()); err != nil {
			return fmt.Errorf("writing %s: %w", filepath.Join(dir, f.Name), err)
		}
	}
	for i, f := range files {
		if err := os.Rename(staged[i], filepath.Join(dir, f.Name)); err != nil {
			return err
		}
	}
	return vfs.OS.SyncDir(dir)
}

// fill writes the content to the file temp, and gives temp the owner and mode of the file that it
// replaces. A renewal by root would otherwise lock out the service that reads the file.
func (f File) fill(temp *os.File, dir string) error {
	mode := fs.FileMode(0o644)
	if f.private {
		mode = 0o600
	}
	if old, err := os.Lstat(filepath.Join(dir, f.Name)); err == nil && old.Mode().IsRegular() {
		owner := old.Sys().(*syscall.Stat_t)
		if err := temp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
			return fmt.Errorf("keeping its owner: %w", err)
		}
		if mode = old.Mode().Perm(); f.private && mode&0o007 != 0 {
			mode = 0o600
		}
	}
	_, err := temp.Write(f.Content)
	return errors.Join(err, temp.Chmod(mode), temp.Sync())
}

// AdminRequest describes the certificate in cli.AdminDir.
var AdminRequest = auth.Request{Subject: "admin", Grant: auth.Grant{Ops: auth.Admin}, Life: DefaultCertLife}
