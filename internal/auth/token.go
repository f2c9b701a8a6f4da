package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	josejson "github.com/go-jose/go-jose/v4/json"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/btrlog/btrlog/internal/base/input"
)

// A token is a signed JWT (RFC 7519). The verifier's configuration chooses the algorithm and the
// keys. The token's header never chooses them, which rules out attacks that use the algorithm
// "none" or the confusion of key types.

const (
	// MaxTokenBytes is the maximum length of a token. The length is checked before anything is
	// parsed.
	MaxTokenBytes = 4 << 10
	// DefaultAudience is the audience of a cluster that has not chosen its own.
	DefaultAudience = "btrlog"
	// DefaultTokenLife is the longest token lifetime that a node accepts by default.
	DefaultTokenLife = 24 * time.Hour

	ownIssuer = "btrlog"
	edDSA     = "EdDSA"
)

// algorithms lists the supported JWS algorithms (RFC 7518, RFC 8037).
var algorithms = []jose.SignatureAlgorithm{jose.RS256, jose.ES256, jose.EdDSA}

var base64URL = base64.RawURLEncoding.Strict()

// Claims is the payload of a token. Times are in Unix seconds.
type Claims struct {
	Issuer    string       `json:"iss"`
	Subject   string       `json:"sub"`
	Audience  jwt.Audience `json:"aud"`
	ID        string       `json:"jti,omitempty"`
	IssuedAt  int64        `json:"iat"`
	NotBefore int64        `json:"nbf,omitempty"`
	Expires   int64        `json:"exp"`
	// Grant is honored only in tokens that the cluster itself issued. For tokens from other
	// issuers, a Rule supplies the grant.
	Grant *Grant `json:"btrlog,omitempty"`
}

// parseClaims ignores unknown claims, but rejects unknown fields in the grant. An unknown field
// there may be a restriction, and ignoring it would grant too much.
func parseClaims(payload []byte) (Claims, error) {
	var raw struct {
		jwt.Claims
		IssuedAt  float64         `json:"iat"` // RFC 7519 allows fractions
		NotBefore float64         `json:"nbf"`
		Expires   float64         `json:"exp"`
		Grant     json.RawMessage `json:"btrlog"`
	}
	// Unlike encoding/json, this decoder refuses a repeated name, and does not let somebody's
	// private claim "Sub" replace "sub" (RFC 7519, section 7.3).
	if err := josejson.Unmarshal(payload, &raw); err != nil {
		return Claims{}, err
	}

	// Each time is rounded so that the token gains nothing.
	whole := func(seconds float64) int64 { return int64(max(-1<<53, min(seconds, 1<<53))) }
	c := Claims{
		Issuer: raw.Issuer, Subject: raw.Subject, Audience: raw.Audience, ID: raw.ID,
		IssuedAt:  whole(math.Floor(raw.IssuedAt)),
		NotBefore: whole(math.Ceil(raw.NotBefore)),
		Expires:   whole(math.Floor(raw.Expires)),
	}
	if raw.Grant == nil {
		return c, nil
	}
	err := input.JSON(raw.Grant, &c.Grant)
	return c, err
}

// SignToken returns a token with a new random id. The token becomes valid at the given time and
// lasts for the given duration.
func SignToken(
	key ed25519.PrivateKey, subject, audience string, g Grant, now time.Time, life time.Duration,
) (string, error) {
	if err := errors.Join(checkSubject(subject), g.Check()); err != nil {
		return "", err
	}
	if life < time.Second {
		return "", fmt.Errorf("a life of %v is too short; at least 1s is needed", life)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key},
		new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return "", err
	}
	token, err := jwt.Signed(signer).Claims(Claims{
		Issuer: ownIssuer, Subject: subject, Audience: jwt.Audience{audience}, ID: strings.ToLower(rand.Text()),
		IssuedAt: now.Unix(), Expires: now.Add(life).Unix(), Grant: &g,
	}).Serialize()
	if err != nil {
		return "", err
	}
	if len(token) > MaxTokenBytes {
		return "", fmt.Errorf("the token would have %d bytes; the limit is %d", len(token), MaxTokenBytes)
	}
	return token, nil
}

func checkSubject(s string) error {
	if s == "" || len(s) > 256 || strings.ContainsFunc(s, func(c rune) bool { return c < ' ' || c > '~' }) {
		return fmt.Errorf("subject %.40q must have 1 to 256 printable ASCII characters", s)
	}
	return nil
}

// ParsedToken is a token that has been decoded but not verified. Do not trust its fields.
type ParsedToken struct {
	Claims Claims

	header    header
	signed    string // the text that the signature covers
	signature []byte
}

// header has the members of a token's header that decide anything. The library's parser would also
// refuse a token for a flaw in a certificate or a key that the header carries along.
type header struct {
	Algorithm string `json:"alg"`
	KeyID     string `json:"kid"`
	Critical  any    `json:"crit"`
	Unencoded any    `json:"b64"` // RFC 7797, which a JWT must not use
}

// ParseToken decodes a token. Errors are of type *Refusal, and never quote the token.
func ParseToken(token string) (*ParsedToken, error) {
	parts, ok := decodeParts(token)
	if !ok {
		return nil, Refuse(Malformed, "the token is not a JWT of at most %d bytes", MaxTokenBytes)
	}
	t := &ParsedToken{signed: token[:strings.LastIndexByte(token, '.')], signature: parts[2]}
	err := josejson.Unmarshal(parts[0], &t.header)
	switch {
	case err != nil:
		return nil, Refuse(Malformed, "part 1 of the token cannot be decoded: %.100v", err)
	case !slices.Contains(algorithms, jose.SignatureAlgorithm(t.header.Algorithm)):
		return nil, Refuse(Untrusted, "the token's algorithm %.20q is not RS256, ES256 or EdDSA", t.header.Algorithm)
	case t.header.Critical != nil || t.header.Unencoded != nil:
		return nil, Refuse(Malformed, "the token has an unknown critical extension")
	}
	if t.Claims, err = parseClaims(parts[1]); err != nil {
		return nil, Refuse(Malformed, "part 2 of the token cannot be decoded: %.100v", err)
	}
	return t, nil
}

// decodeParts accepts only canonical base64. In another spelling, a revoked token would have
// another ID.
func decodeParts(token string) (parts [][]byte, ok bool) {
	if len(token) > MaxTokenBytes || strings.Count(token, ".") != 2 || strings.ContainsAny(token, "\r\n") {
		return nil, false
	}
	for text := range strings.SplitSeq(token, ".") {
		part, err := base64URL.DecodeString(text)
		if err != nil {
			return nil, false
		}
		parts = append(parts, part)
	}
	return parts, true
}

// ID returns the id by which the token can be revoked. A token without a jti claim is identified by
// a hash of its content.
func (t *ParsedToken) ID() string {
	if t.Claims.ID != "" {
		return t.Claims.ID
	}
	sum := sha256.Sum256([]byte(t.signed))
	return hex.EncodeToString(sum[:16])
}

// signedBy reports whether the key has signed the token, and is long enough to be trusted.
func (t *ParsedToken) signedBy(key crypto.PublicKey) bool {
	algorithm, sum := jose.SignatureAlgorithm(t.header.Algorithm), sha256.Sum256([]byte(t.signed))
	switch key := key.(type) {
	case *rsa.PublicKey:
		return algorithm == jose.RS256 && key.N.BitLen() >= 2048 &&
			rsa.VerifyPKCS1v15(key, crypto.SHA256, sum[:], t.signature) == nil
	case *ecdsa.PublicKey:
		const half = 32 // the signature is two numbers of this many bytes
		if algorithm != jose.ES256 || key.Curve != elliptic.P256() || len(t.signature) != 2*half {
			return false
		}
		r, s := new(big.Int).SetBytes(t.signature[:half]), new(big.Int).SetBytes(t.signature[half:])
		return ecdsa.Verify(key, sum[:], r, s)
	case ed25519.PublicKey:
		return algorithm == jose.EdDSA && len(key) == ed25519.PublicKeySize &&
			ed25519.Verify(key, []byte(t.signed), t.signature)
	}
	return false
}

// TokenRules holds the conditions under which a node accepts a token. A zero field selects its
// default.
type TokenRules struct {
	// Audience must be among a token's audiences.
	Audience string
	// MaxLife limits the lifetime of the cluster's own tokens, measured from issue to expiry. Other
	// issuers choose the lifetime of their tokens themselves.
	MaxLife time.Duration
}

// VerifyToken checks a token's signature, audience and times. Errors are or wrap a *Refusal.
// Verification takes about 0.1 ms, so callers cache the result.
func (m *Material) VerifyToken(token string, want TokenRules, now time.Time) (*Identity, error) {
	t, err := ParseToken(token)
	if err != nil {
		return nil, err
	}
	c := &t.Claims
	issuer := m.issuer(c.Issuer)
	if issuer == nil {
		return nil, Refuse(Untrusted, "the node does not trust tokens of issuer %.100q", c.Issuer)
	}
	if pinned := t.header.Algorithm == issuer.Algorithm; !pinned || !slices.ContainsFunc(issuer.keys, t.signedBy) {
		keyID := t.header.KeyID
		if pinned && m.discovers(c.Issuer) && (keyID == "" || !slices.Contains(issuer.keyIDs, keyID)) {
			return nil, &UnknownKey{c.Issuer, keyID}
		}
		return nil, Refuse(Untrusted, "the token is not signed with a key that the node trusts")
	}
	if want.Audience == "" {
		want.Audience = DefaultAudience
	}
	if want.MaxLife == 0 {
		want.MaxLife = DefaultTokenLife
	}
	if !slices.Contains(c.Audience, want.Audience) {
		return nil, Refuse(Untrusted, "the token is for audience %q, not for %q", c.Audience, want.Audience)
	}
	const year10000 = 253402300800
	if checkSubject(c.Subject) != nil || c.IssuedAt <= 0 || max(c.IssuedAt, c.NotBefore, c.Expires) >= year10000 {
		return nil, Refuse(Malformed, "the token lacks a valid sub, iat or exp claim")
	}
	id := &Identity{
		Subject: c.Subject, Kind: Token, ID: t.ID(),
		Issued: time.Unix(c.IssuedAt, 0), Expires: time.Unix(max(0, c.Expires), 0),
	}
	if c.NotBefore > now.Add(clockSkew).Unix() {
		return nil, Refuse(Expired, "the token is not valid before %s", stamp(time.Unix(c.NotBefore, 0)))
	}
	if life := id.Expires.Sub(id.Issued); c.Issuer == ownIssuer && life > want.MaxLife {
		return nil, Refuse(Untrusted, "the token is valid for %v, but the node accepts at most %v; "+
			"issue a shorter one, or use a certificate", life, want.MaxLife)
	}
	if id.Grant, err = issuer.grant(c); err != nil {
		return nil, err
	}
	return id, id.checkTime(now)
}
