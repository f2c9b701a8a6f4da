package auth

import (
	"bytes"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Discovery says that an issuer's keys are fetched by OpenID Connect Discovery. DiscoveryFile holds
// a JSON list of them. It is a file of its own, because release 0.2.0 refuses unknown fields in
// IssuersFile.
type Discovery struct {
	// Issuer is the URL of an issuer in IssuersFile.
	Issuer string `json:"issuer"`
	// CAFile holds the CAs of the issuer's servers, and replaces those of the system.
	CAFile string `json:"ca_file"`
	// TokenFile holds a bearer token for the requests. Both files are optional, and are read for
	// each fetch. A relative path is resolved against the credentials directory.
	TokenFile string `json:"token_file"`
}

// CheckURL returns an error unless keys may be fetched from the URL. It must use HTTPS, unless both
// it and the issuer are on loopback.
func (d Discovery) CheckURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil ||
		u.Scheme != "https" && (u.Scheme != "http" || !onLoopback(text) || !onLoopback(d.Issuer)) {
		return fmt.Errorf("%.200q must be an https URL without a user; http is allowed only on loopback", text)
	}
	return nil
}

func onLoopback(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname()) // the zero address is no loopback address
	return ip.IsLoopback() || u.Hostname() == "localhost"
}

func parseDiscovery(text []byte, dir string) (all []Discovery, err error) {
	if err := input.JSON(text, &all); err != nil {
		return nil, err
	}
	for i := range all {
		d := &all[i]
		if err := d.CheckURL(d.Issuer); err != nil {
			return nil, fmt.Errorf("issuer %w", err)
		}
		if strings.ContainsAny(d.Issuer, "?#") ||
			slices.ContainsFunc(all[:i], func(o Discovery) bool { return o.Issuer == d.Issuer }) {
			return nil, fmt.Errorf("issuer %q has a query or a fragment, or is listed twice", d.Issuer)
		}
		for _, path := range []*string{&d.CAFile, &d.TokenFile} {
			if *path != "" && !filepath.IsAbs(*path) {
				*path = filepath.Join(dir, *path)
			}
		}
	}
	return all, nil
}

// checkDiscovery returns an error unless every issuer has a source of keys, and every source an
// issuer.
func (m *Material) checkDiscovery() error {
	for _, d := range m.Discovery {
		if m.issuer(d.Issuer) == nil {
			return fmt.Errorf("%s: issuer %q is not in %s", DiscoveryFile, d.Issuer, IssuersFile)
		}
	}
	for _, s := range m.issuers {
		if len(s.keys) == 0 && !m.discovers(s.Issuer) {
			return fmt.Errorf("%s: issuer %q has no keys; name their file, or list the issuer in %s",
				IssuersFile, s.Issuer, DiscoveryFile)
		}
	}
	return nil
}

func (m *Material) issuer(name string) *Issuer {
	if i := slices.IndexFunc(m.issuers, func(s Issuer) bool { return s.Issuer == name }); i >= 0 {
		return &m.issuers[i]
	}
	return nil
}

func (m *Material) discovers(issuer string) bool {
	return slices.ContainsFunc(m.Discovery, func(d Discovery) bool { return d.Issuer == issuer })
}

// WithKeys returns a copy in which a fetched JWK set replaces an issuer's keys. That includes its
// saved ones, or a key that the issuer has withdrawn would stay valid.
func (m *Material) WithKeys(issuer string, set []byte) (*Material, error) {
	keys, ids, err := parseKeySet(set)
	if err != nil {
		return nil, fmt.Errorf("the key set is unusable: %w", err)
	}
	if !m.discovers(issuer) {
		return nil, fmt.Errorf("issuer %q is not in %s", issuer, DiscoveryFile)
	}
	next := *m
	next.issuers = slices.Clone(m.issuers)
	s := next.issuer(issuer)
	s.keys = keys
	s.keyIDs = ids
	return &next, nil
}

// TrustKeys makes the current and all later versions use a fetched JWK set, as by
// Material.WithKeys. After an error, the previous keys stay.
func (f *Files) TrustKeys(issuer string, set []byte) error {
	f.reloading.Lock()
	defer f.reloading.Unlock()
	if old, ok := f.fetched[issuer]; ok && bytes.Equal(old, set) {
		return nil // a new version would make the node verify all its sessions again
	}
	m, err := f.current.Load().WithKeys(issuer, set)
	if err == nil {
		f.fetched[issuer] = set
		f.current.Store(m)
	}
	return err
}

// UnknownKey refuses a token whose key may be newer than the last fetch. It wraps a *Refusal.
type UnknownKey struct{ Issuer, KeyID string }

func (e *UnknownKey) Error() string { return e.Unwrap().Error() }

// Unwrap returns the *Refusal.
func (e *UnknownKey) Unwrap() error {
	return Refuse(Untrusted, "the token's key %.100q is not among the known keys of issuer %q", e.KeyID, e.Issuer)
}
