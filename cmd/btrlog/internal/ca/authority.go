package main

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

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/lst/vfs"
)

// The entries of a CA directory, besides auth.CAFile and auth.TokenKeysFile.
const (
	caKeyFile    = "ca.key"
	tokenKeyFile = "token.key"
	adminDir     = "admin"
	nodesDir     = "nodes"
	clientsDir   = "clients"
)

const (
	day             = 24 * time.Hour
	defaultCALife   = 3650 * day
	defaultCertLife = 365 * day
)

// authority is a CA directory. It holds a cluster's signing keys, and by default the credentials
// that were issued with them.
type authority struct{ dir string }

// flag defines --ca. The caller makes it a setting.
func (a *authority) flag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&a.dir, "ca", "./btrlog-ca",
		"the CA `directory`, which holds the cluster's signing keys (environment: "+variable("ca")+")")
}

func (a *authority) path(names ...string) string {
	return filepath.Join(a.dir, filepath.Join(names...))
}

func (a *authority) read(name string) ([]byte, error) {
	text, err := auth.ReadFile(a.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &hinted{fmt.Errorf("there is no %s in %s", name, absolute(a.dir)),
			"--ca selects the CA directory, and 'btrlog cert init' creates one"}
	}
	return text, err
}

// lock excludes other commands that change the signing keys.
func (a *authority) lock() (io.Closer, error) {
	d, err := os.Open(a.dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(d.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("another command is changing %s: %w", absolute(a.dir), err), d.Close())
	}
	return d, nil
}

// create writes a new CA and a new token key. The directory must be absent or empty.
func (a *authority) create(life time.Duration) error {
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return err
	}
	lock, err := a.lock()
	if err != nil {
		return err
	}
	defer lock.Close()
	entries, err := os.ReadDir(a.dir)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return &hinted{fmt.Errorf("directory %s is not empty; nothing was changed", absolute(a.dir)),
			orElse(exists(a.path(caKeyFile)), "it already has a CA, which 'btrlog cert rotate' replaces safely",
				"give the CA a directory of its own with --ca")}
	}
	bundle, key, errCA := newCA(life)
	public, private, errToken := auth.NewTokenKey()
	if err := errors.Join(errCA, errToken); err != nil {
		return err
	}
	return writeFiles(a.dir, secret(caKeyFile, key), secret(tokenKeyFile, private),
		credentialFile{name: auth.TokenKeysFile, content: public}, credentialFile{name: auth.CAFile, content: bundle})
}

// newCA gives each CA its own name, so that people can tell two apart during a rotation.
func newCA(life time.Duration) (certPEM, keyPEM []byte, err error) {
	return auth.NewAuthority(fmt.Sprintf("btrlog CA %08x", uint32(random64())), time.Now(), life)
}

// holders returns the credentials directories inside the CA directory.
func (a *authority) holders() (dirs []string, err error) {
	candidates := []string{a.path(adminDir)}
	for _, parent := range []string{nodesDir, clientsDir} {
		entries, err := os.ReadDir(a.path(parent))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, e := range entries {
			candidates = append(candidates, a.path(parent, e.Name()))
		}
	}
	return slices.DeleteFunc(candidates, func(dir string) bool { return !exists(dir, auth.CAFile) }), nil
}

// issue writes a new certificate, its key and the current bundles into dir.
func (a *authority) issue(dir string, r auth.Request) (*credential, error) {
	bundle, err := a.read(auth.CAFile)
	if err != nil {
		return nil, err
	}
	caKey, err := a.read(caKeyFile)
	if err != nil {
		return nil, err
	}
	ca, err := auth.LoadAuthority(bundle, caKey)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", a.path(caKeyFile), err)
	}
	cert, key, err := ca.Issue(r, time.Now())
	if err != nil {
		return nil, err
	}
	files := []credentialFile{{name: auth.CAFile, content: bundle}}
	if r.Node {
		keys, err := a.read(auth.TokenKeysFile)
		if err != nil {
			return nil, err
		}
		files = append(files, credentialFile{name: auth.TokenKeysFile, content: keys})
	}
	// Write the bundle first. Otherwise the holder could briefly distrust its own certificate.
	files = append(files, secret(auth.KeyFile, key), credentialFile{name: auth.CertFile, content: cert})
	if err := writeFiles(dir, files...); err != nil {
		return nil, err
	}
	c, _, err := readCertificate(dir)
	return c, err
}

// renew replaces the certificate in dir by one with the same identity. A zero life keeps the old
// certificate's life.
func (a *authority) renew(dir string, life time.Duration) (*credential, error) {
	old, chain, err := readCertificate(dir)
	if err != nil {
		return nil, err
	}
	trust, err := a.trust()
	if err != nil {
		return nil, err
	}
	// Without this check, whoever can write to dir could choose the rights of the new certificate.
	// An expired certificate is checked as of its last second.
	at := slices.MinFunc([]time.Time{time.Now(), old.Expires.Add(-time.Second)}, time.Time.Compare)
	id, err := trust.VerifyChain(chain, x509.ExtKeyUsageClientAuth, at)
	if err != nil {
		return nil, &hinted{fmt.Errorf("%s was not issued by the CA in %s: %v", old.Path, absolute(a.dir), err),
			"check --ca, or issue a new certificate with 'btrlog cert issue --replace'"}
	}
	if life == 0 {
		life = old.Expires.Sub(old.Issued)
		for _, ca := range trust.Authorities {
			if ca.NotAfter.Equal(old.Expires) {
				life = max(life, defaultCertLife) // the CA's expiry had cut it short
			}
		}
	}
	return a.issue(dir, auth.Request{Subject: id.Subject, Node: id.Node, Grant: id.Grant, Hosts: old.Hosts, Life: life})
}

// trust loads the CA bundle and the public token keys.
func (a *authority) trust() (*auth.Material, error) {
	if _, err := a.read(auth.CAFile); err != nil {
		return nil, err
	}
	files, err := auth.OpenFiles(a.dir, "")
	if err != nil {
		return nil, err
	}
	return files.Current(), nil
}

// checkTarget returns an error if writing a credential to dir would destroy something by accident.
// A token may replace a token, because that is how tokens are renewed.
func (a *authority) checkTarget(dir string, kind auth.Kind, replace bool) error {
	refuse := func(what, hint string) error {
		return &hinted{fmt.Errorf("%s holds %s; nothing was changed", absolute(dir), what), hint}
	}
	const elsewhere = "choose another directory with --out"
	switch {
	case exists(dir, caKeyFile), exists(dir, tokenKeyFile):
		return refuse("signing keys, which a node or client must not get", elsewhere)
	case kind == auth.Token && exists(dir, auth.CertFile):
		return refuse("a certificate, which a token would override", elsewhere)
	case kind == auth.Certificate && exists(dir, auth.TokenFile):
		return refuse("a token, which would override a certificate", "delete the token, or "+elsewhere)
	case replace:
		return nil
	case exists(dir, auth.CertFile), exists(dir, auth.KeyFile):
		return refuse("a certificate or its key", "'btrlog cert renew' renews it, and --replace issues a different one")
	case exists(dir, auth.CAFile):
		if err := a.checkHolder(dir); err != nil {
			return &hinted{err, "check --ca and --out, or overwrite the directory with --replace"}
		}
	}
	return nil
}

// checkHolder returns an error unless dir is a credentials directory of this cluster.
func (a *authority) checkHolder(dir string) error {
	trust, err := a.trust()
	if err != nil {
		return err
	}
	if exists(dir, caKeyFile) {
		return fmt.Errorf("%s is a CA directory, not a credentials directory", absolute(dir))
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
	return fmt.Errorf("%s trusts no CA of %s, so it may belong to another cluster", absolute(dir), absolute(a.dir))
}

// exists reports whether the joined path exists.
func exists(parts ...string) bool {
	_, err := os.Stat(filepath.Join(parts...))
	return err == nil
}

// credentialFile is a file for writeFiles.
type credentialFile struct {
	name    string
	content []byte
	private bool
}

func secret(name string, content []byte) credentialFile { return credentialFile{name, content, true} }

// writeFiles replaces files in dir, in order, and creates dir if necessary. Each file changes
// atomically. All content is durable before the first rename. Otherwise a full disk or a crash
// could leave a new key beside the old certificate, and the old key would be lost.
func writeFiles(dir string, files ...credentialFile) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	staged := make([]string, len(files))
	for i, f := range files {
		temp, err := os.CreateTemp(dir, "."+f.name+"-*") // mode 0600
		if err != nil {
			return err
		}
		staged[i] = temp.Name()
		defer os.Remove(temp.Name()) // after the rename, there is nothing to remove
		if err := errors.Join(f.fill(temp, dir), temp.Close()); err != nil {
			return fmt.Errorf("writing %s: %w", filepath.Join(dir, f.name), err)
		}
	}
	for i, f := range files {
		if err := os.Rename(staged[i], filepath.Join(dir, f.name)); err != nil {
			return err
		}
	}
	return vfs.OS.SyncDir(dir)
}

// fill writes the content to the file temp, and gives temp the owner and mode of the file that it
// replaces. A renewal by root would otherwise lock out the service that reads the file.
func (f credentialFile) fill(temp *os.File, dir string) error {
	mode := fs.FileMode(0o644)
	if f.private {
		mode = 0o600
	}
	if old, err := os.Lstat(filepath.Join(dir, f.name)); err == nil && old.Mode().IsRegular() {
		owner := old.Sys().(*syscall.Stat_t)
		if err := temp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
			return fmt.Errorf("keeping its owner: %w", err)
		}
		if mode = old.Mode().Perm(); f.private && mode&0o007 != 0 {
			mode = 0o600
		}
	}
	_, err := temp.Write(f.content)
	return errors.Join(err, temp.Chmod(mode), temp.Sync())
}
