package auth

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/input"
)

// The files of a credentials directory. The first three names are those of a Kubernetes TLS
// secret, so a mounted secret works as it is.
const (
	CAFile    = "ca.crt"  // the trusted CAs; required
	CertFile  = "tls.crt" // the holder's certificate, followed by any intermediates
	KeyFile   = "tls.key"
	TokenFile = "token" // a client's token, which takes precedence over a certificate

	TokenKeysFile = "token.pub"      // for nodes: the public keys of the cluster's own tokens
	IssuersFile   = "issuers.json"   // for nodes: other trusted issuers
	DiscoveryFile = "discovery.json" // for nodes: the issuers whose keys are fetched
)

// reloadEvery is how often Files.Current looks for changes.
const reloadEvery = time.Second

// Material is one consistent version of a credentials directory. It is immutable.
type Material struct {
	// Authorities lists the trusted CAs.
	Authorities []*x509.Certificate
	// Certificate is nil if the directory has none.
	Certificate *tls.Certificate
	// Token is empty if there is none.
	Token string
	// Discovery lists the issuers whose keys are fetched.
	Discovery []Discovery

	roots   *x509.CertPool
	issuers []Issuer
	content map[string][]byte // of every file that was read; nil for a missing one
}

// Files is a credentials directory that is reloaded when it changes. It starts no goroutine, and is
// safe for concurrent use.
type Files struct {
	dir, tokenFile string
	current        atomic.Pointer[Material]
	accept         func(*Material) error // may be nil

	reloading sync.Mutex
	checked   time.Time         // guarded by reloading
	fetched   map[string][]byte // JWK sets by issuer; guarded by reloading

	mu      sync.Mutex
	problem error
	since   time.Time
}

// OpenFiles loads a credentials directory. If tokenFile is not "", that file must exist, and it is
// read instead of the directory's TokenFile.
func OpenFiles(dir, tokenFile string) (*Files, error) { return openFiles(dir, tokenFile, nil) }

// OpenNodeFiles is like OpenFiles, but accepts only a certificate of the named node, both at first
// and on every reload. With any other certificate, the node would be cut off from its clients.
func OpenNodeFiles(dir, node string) (*Files, error) {
	return openFiles(dir, "", func(m *Material) error {
		advice := fmt.Sprintf("'btrlog cert issue --node %s' makes a directory for this node", node)
		switch {
		case m.Certificate == nil:
			return fmt.Errorf("%s is missing; %s", CertFile, advice)
		case m.Token != "":
			return fmt.Errorf("a node cannot use a token; remove the file %q", TokenFile)
		}
		id, err := IdentityOf(m.Certificate.Leaf)
		if err == nil && (!id.Node || id.Subject != node) {
			err = fmt.Errorf("the certificate belongs to %q, not to node %s; %s", id.Subject, node, advice)
		}
		return err
	})
}

func openFiles(dir, tokenFile string, accept func(*Material) error) (*Files, error) {
	var err error
	f := &Files{checked: time.Now(), accept: accept, fetched: map[string][]byte{}}
	if f.dir, err = filepath.Abs(dir); err == nil && tokenFile != "" { // the process may change its directory
		f.tokenFile, err = filepath.Abs(tokenFile)
	}
	if err != nil {
		return nil, err
	}
	m, err := f.load()
	f.current.Store(m)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Dir returns the absolute path of the directory.
func (f *Files) Dir() string { return f.dir }

// Current returns the latest valid version. The pointer changes only if the content does. About
// once a second, a call to Current rereads the files. If the files are half written or do not match
// each other, Current keeps the previous version, so the files may be replaced in any order.
func (f *Files) Current() *Material {
	if f.reloading.TryLock() {
		if time.Since(f.checked) >= reloadEvery {
			f.reload()
		}
		f.reloading.Unlock()
	}
	return f.current.Load()
}

// Reload is like Current, but always reads the files.
func (f *Files) Reload() *Material {
	f.reloading.Lock()
	defer f.reloading.Unlock()
	f.reload()
	return f.current.Load()
}

func (f *Files) reload() {
	f.checked = time.Now()
	var err error
	if old := f.current.Load(); old.changed() {
		var m *Material
		if m, err = f.load(); err == nil && !maps.EqualFunc(m.content, old.content, bytes.Equal) {
			f.current.Store(m)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.problem == nil {
		f.since = f.checked
	}
	f.problem = err
}

// Problem explains why the files on disk are not in use. It ignores the first few seconds of a
// problem, because the files may just be in the middle of a rotation.
func (f *Files) Problem() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.since) < 3*reloadEvery {
		return nil
	}
	return f.problem
}

func (m *Material) changed() bool {
	for path, old := range m.content {
		if text, err := readFile(path); !bytes.Equal(text, old) || err != nil && !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}

func readFile(path string) ([]byte, error) {
	text, err := input.ReadCredentials(path)
	if err == nil && len(bytes.TrimSpace(text)) == 0 {
		err = fmt.Errorf("%s is empty", path)
	}
	return text, err
}

// TokenIn returns the token in the text of a token file. It may be quoted, wrapped into lines, or
// follow the word Bearer.
func TokenIn(text []byte) string {
	token := strings.TrimPrefix(input.Unquote(string(text)), "Bearer ")
	return strings.Join(strings.Fields(token), "")
}

func (f *Files) load() (*Material, error) {
	m := &Material{roots: x509.NewCertPool(), content: map[string][]byte{}}
	read := func(path string) (text []byte, err error) {
		if !filepath.IsAbs(path) {
			path = filepath.Join(f.dir, path)
		}
		m.content[path], err = readFile(path)
		return m.content[path], err
	}
	tokenFile := TokenFile
	if f.tokenFile != "" {
		tokenFile = f.tokenFile
	}
	for _, file := range []struct {
		name     string
		required bool
		parse    func(text []byte) error
	}{
		{CAFile, true, m.parseAuthorities},
		{CertFile, false, func(text []byte) error {
			key, err := read(KeyFile)
			if err != nil {
				return err
			}
			pair, err := tls.X509KeyPair(text, key)
			m.Certificate = &pair
			return err
		}},
		{tokenFile, f.tokenFile != "", func(text []byte) error {
			m.Token = TokenIn(text)
			_, err := ParseToken(m.Token)
			return err
		}},
		{TokenKeysFile, false, func(text []byte) error {
			keys, err := parsePublicKeys(text)
			m.issuers = append(m.issuers, Issuer{Issuer: ownIssuer, Algorithm: edDSA, keys: keys})
			return err
		}},
		{IssuersFile, false, func(text []byte) error {
			more, err := parseIssuers(text, read)
			m.issuers = append(m.issuers, more...)
			return err
		}},
		{DiscoveryFile, false, func(text []byte) (err error) {
			m.Discovery, err = parseDiscovery(text, f.dir)
			return err
		}},
	} {
		text, err := read(file.name)
		if errors.Is(err, fs.ErrNotExist) && !file.required {
			continue
		}
		if err == nil {
			err = file.parse(text)
		}
		if err != nil {
			// A mistake in a local file must not look like a *Refusal, so do not wrap the error.
			return nil, fmt.Errorf("credentials in %s: %s: %v", f.dir, file.name, err)
		}
	}
	return f.complete(m, tokenFile)
}

// complete checks a newly read version as a whole, and adds the fetched keys.
func (f *Files) complete(m *Material, tokenFile string) (*Material, error) {
	if err := m.checkDiscovery(); err != nil {
		return nil, fmt.Errorf("credentials in %s: %v", f.dir, err)
	}
	// A rotation may remove a file for a moment. Without this check, the holder would then present
	// no credential, or one with a different identity.
	if old := f.current.Load(); old != nil &&
		(old.Certificate != nil && m.Certificate == nil || old.Token != "" && m.Token == "") {
		return nil, fmt.Errorf("credentials in %s: %s or %s has vanished", f.dir, CertFile, tokenFile)
	}
	if f.accept != nil {
		if err := f.accept(m); err != nil {
			return nil, fmt.Errorf("credentials in %s: %v", f.dir, err)
		}
	}
	for issuer, set := range f.fetched {
		if next, err := m.WithKeys(issuer, set); err == nil { // or the issuer is not listed any more
			m = next
		}
	}
	return m, nil
}

func (m *Material) parseAuthorities(text []byte) (err error) {
	m.Authorities, err = ParseCertificates(text)
	for _, c := range m.Authorities {
		m.roots.AddCert(c)
	}
	return err
}

// Expiry is the validity period of one credential.
type Expiry struct {
	What        string // "certificate", "token" or "ca"
	From, Until time.Time
}

// Soon reports whether it is time to warn that the credential will expire. That is the case when
// the remaining time is less than a fifth of the credential's lifetime and also less than 30 days.
// Automatic renewal usually happens before that point.
func (e Expiry) Soon(now time.Time) bool {
	return e.Until.Sub(now) < min(e.Until.Sub(e.From)/5, 30*24*time.Hour)
}

// Expiries lists the validity periods of the certificate, the token and the longest-lived CA.
func (m *Material) Expiries() []Expiry {
	all := []Expiry{{What: "ca"}}
	for _, c := range m.Authorities {
		if c.NotAfter.After(all[0].Until) {
			all[0].From, all[0].Until = c.NotBefore, c.NotAfter
		}
	}
	if c := m.Certificate; c != nil {
		from := c.Leaf.NotBefore
		if id, err := IdentityOf(c.Leaf); err == nil {
			from = id.Issued
		}
		all = append(all, Expiry{string(Certificate), from, c.Leaf.NotAfter})
	}
	if t, err := ParseToken(m.Token); err == nil {
		all = append(all, Expiry{string(Token), time.Unix(t.Claims.IssuedAt, 0), time.Unix(t.Claims.Expires, 0)})
	}
	return all
}
