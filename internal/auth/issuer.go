package auth

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Issuer is a trusted source of tokens, such as a Kubernetes cluster. IssuersFile holds a JSON list
// of them.
type Issuer struct {
	// Issuer must equal the claim "iss".
	Issuer string `json:"issuer"`
	// Algorithm is RS256, ES256 or EdDSA.
	Algorithm string `json:"algorithm"`
	// Keys is the path of the issuer's public keys, as a JWK set or in PEM form. A relative path is
	// resolved against the credentials directory. It is optional with a Discovery.
	Keys string `json:"keys"`
	// Rules maps subjects to grants. The first match wins.
	Rules []Rule `json:"rules"`

	keys   []crypto.PublicKey
	keyIDs []string // of fetched keys
}

// Rule gives a grant to the tokens of some subjects.
type Rule struct {
	// Subject must equal the claim "sub". A final '*' matches any suffix.
	Subject string `json:"subject"`
	Grant
}

func (s *Issuer) grant(c *Claims) (Grant, error) {
	if s.Issuer == ownIssuer {
		if c.Grant == nil {
			return Grant{}, Refuse(Malformed, "the token has no claim \"btrlog\"")
		}
		if err := c.Grant.Check(); err != nil {
			return Grant{}, Refuse(Malformed, "the token's grant is invalid: %v", err)
		}
		return *c.Grant, nil
	}
	for _, r := range s.Rules {
		if start, wild := strings.CutSuffix(r.Subject, "*"); r.Subject == c.Subject ||
			wild && strings.HasPrefix(c.Subject, start) {
			return r.Grant, nil
		}
	}
	return Grant{}, Refuse(Forbidden, "no rule in the node's %s matches subject %q", IssuersFile, c.Subject)
}

// parseIssuers parses IssuersFile, and loads each issuer's keys with the given function.
func parseIssuers(text []byte, read func(name string) ([]byte, error)) ([]Issuer, error) {
	var issuers []Issuer
	if err := input.JSON(text, &issuers); err != nil { // a misspelled "tenant" would grant all logs
		return nil, err
	}
	for i := range issuers {
		s := &issuers[i]
		if s.Issuer == "" || s.Issuer == ownIssuer ||
			slices.ContainsFunc(issuers[:i], func(o Issuer) bool { return o.Issuer == s.Issuer }) {
			return nil, fmt.Errorf("issuer %q is empty, reserved or listed twice", s.Issuer)
		}
		if !slices.Contains(algorithms, jose.SignatureAlgorithm(s.Algorithm)) {
			return nil, fmt.Errorf("issuer %q: algorithm %q is not RS256, ES256 or EdDSA", s.Issuer, s.Algorithm)
		}
		for _, r := range s.Rules {
			if err := errors.Join(checkSubject(r.Subject), r.Grant.Check()); err != nil {
				return nil, fmt.Errorf("issuer %q, subject %q: %w", s.Issuer, r.Subject, err)
			}
		}
		if s.Keys == "" {
			continue // see Material.checkDiscovery
		}
		keys, err := read(s.Keys)
		if err == nil {
			s.keys, err = parsePublicKeys(keys)
		}
		if err != nil {
			return nil, fmt.Errorf("issuer %q, keys %q: %w", s.Issuer, s.Keys, err)
		}
	}
	return issuers, nil
}

// parsePublicKeys parses a JWK set (RFC 7517) or a series of PEM blocks.
func parsePublicKeys(text []byte) (keys []crypto.PublicKey, err error) {
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		return parsePEM(text, "PUBLIC KEY", func(der []byte) (crypto.PublicKey, error) {
			return x509.ParsePKIXPublicKey(der)
		})
	}
	keys, _, err = parseKeySet(text)
	return keys, err
}

// parseKeySet returns the usable keys of a JWK set, and their ids.
func parseKeySet(text []byte) (keys []crypto.PublicKey, ids []string, err error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, nil, err
	}
	for _, member := range set.Keys {
		// RFC 7517 says to ignore a key that is malformed or unsupported, so each is decoded alone.
		if k, err := parseKey(member); err == nil && (k.Use == "" || k.Use == "sig") && isSupported(k.Key) {
			keys, ids = append(keys, k.Key), append(ids, k.KeyID)
		}
	}
	if len(keys) == 0 {
		return nil, nil, errors.New("it holds no RSA, P-256 or Ed25519 signing key")
	}
	return keys, ids, nil
}

// publicMembers has the members that make up the public key, for each type of JWK.
var publicMembers = map[string][]string{"RSA": {"n", "e"}, "EC": {"crv", "x", "y"}, "OKP": {"crv", "x"}}

// parseKey shows the library only the members that a node uses. It would refuse the whole key for a
// flaw in any other, such as a certificate with a negative serial number.
func parseKey(text []byte) (k jose.JSONWebKey, _ error) {
	var members map[string]any
	if err := json.Unmarshal(text, &members); err != nil {
		return k, err
	}
	kind, _ := members["kty"].(string)
	maps.DeleteFunc(members, func(name string, value any) bool {
		_, isText := value.(string)
		describes := name == "kty" || name == "use" || name == "kid" && isText
		return !describes && !slices.Contains(publicMembers[kind], name)
	})
	used, err := json.Marshal(members)
	if err == nil {
		err = k.UnmarshalJSON(used)
	}
	return k, err
}

func isSupported(key crypto.PublicKey) bool {
	switch key := key.(type) {
	case *rsa.PublicKey, ed25519.PublicKey:
		return true
	case *ecdsa.PublicKey:
		return key.Curve == elliptic.P256()
	}
	return false
}
