package authtest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

// IssuerKey is the id of a signing key of another issuer. The key is derived from the id.
type IssuerKey string

var encode = base64.RawURLEncoding.EncodeToString

func (k IssuerKey) private() ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(k))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Token returns a token of the issuer that is valid for a day.
func (k IssuerKey) Token(issuer string) string {
	now := time.Now()
	claims, err := json.Marshal(auth.Claims{Issuer: issuer, Subject: "app", IssuedAt: now.Unix(),
		Audience: []string{auth.DefaultAudience}, Expires: now.Add(24 * time.Hour).Unix()})
	check(err)
	signed := encode(fmt.Appendf(nil, `{"alg":"EdDSA","kid":%q}`, k)) + "." + encode(claims)
	return signed + "." + encode(ed25519.Sign(k.private(), []byte(signed)))
}

// KeySet returns the public keys as a JWK set.
func KeySet(keys ...IssuerKey) []byte {
	list := []map[string]string{}
	for _, k := range keys {
		list = append(list, map[string]string{"kty": "OKP", "crv": "Ed25519", "kid": string(k),
			"x": encode(k.private().Public().(ed25519.PublicKey))})
	}
	set, err := json.Marshal(map[string]any{"keys": list})
	check(err)
	return set
}

// Trust makes a node's directory give the issuer's tokens the rights of tenant acme. The file of
// saved keys may be "".
func Trust(dir, issuer, keys string) {
	Write(dir, auth.IssuersFile, fmt.Appendf(nil, `[{"issuer": %q, "algorithm": "EdDSA", "keys": %q,
		"rules": [{"subject": "app", "tenant": "acme", "ops": "append,create"}]}]`, issuer, keys))
}
