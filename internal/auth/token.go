package auth

import (
	"bytes"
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

var base64URL = base64.RawURLEncoding.Strict()

type header struct {
	Algorithm string          `json:"alg"`
	Type      string          `json:"typ,omitempty"`
	Critical  json.RawMessage `json:"crit,omitempty"`
	KeyID     any             `json:"kid,omitempty"`
}

// Claims is the payload of a token. Times are in Unix seconds.
type Claims struct {
	Issuer    string   `json:"iss"`
	Subject   string   `json:"sub"`
	Audience  Audience `json:"aud"`
	ID        string   `json:"jti,omitempty"`
	IssuedAt  int64    `json:"iat"`
	NotBefore int64    `json:"nbf,omitempty"`
	Expires   int64    `json:"exp"`
	// Grant is honored only in tokens that the cluster itself issued. For tokens from other
	// issuers, a Rule supplies the grant.
	Grant *Grant `json:"btrlog,omitempty"`
}

// UnmarshalJSON ignores unknown claims, but rejects unknown fields in the grant. An unknown field
// there may be a restriction, and ignoring it would grant too much.
func (c *Claims) UnmarshalJSON(text []byte) error {
	var grant json.RawMessage
	var issued, notBefore, expires float64 // RFC 7519 allows fractions
	err := decodeMembers(text, map[string]any{"iss": &c.Issuer, "sub": &c.Subject, "aud": &c.Audience, "jti": &c.ID,
		"iat": &issued, "nbf": &notBefore, "exp": &expires, "btrlog": &grant})
	// Each time is rounded so that the token gains nothing.
	whole := func(seconds float64) int64 { return int64(max(-1<<53, min(seconds, 1<<53))) }
	c.IssuedAt, c.NotBefore, c.Expires =
		whole(math.Floor(issued)), whole(math.Ceil(notBefore)), whole(math.Floor(expires))
	if err != nil || grant == nil {
		return err
	}
	return input.JSON(grant, &c.Grant)
}

// UnmarshalJSON compares names exactly.
func (h *header) UnmarshalJSON(text []byte) error {
	return decodeMembers(text, map[string]any{"alg": &h.Algorithm, "typ": &h.Type, "crit": &h.Critical,
		"kid": &h.KeyID})
}

// decodeMembers decodes the named members of an object. Decoding into a struct would ignore case,
// and so let somebody's private claim "Sub" replace "sub" (RFC 7519, section 7.3).
// A named member that is there twice is an error, because readers differ in which one they take.
func decodeMembers(text []byte, into map[string]any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	if first, err := d.Token(); err != nil || first != json.Delim('{') {
		return errors.New("it is not a JSON object")
	}
	seen := map[string]bool{}
	var skipped json.RawMessage
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return err
		}
		name, _ := token.(string) // in an object, the decoder returns nothing else here
		v, named := into[name]
		switch {
		case !named:
			v = &skipped
		case seen[name]:
			return fmt.Errorf("%s: it is there twice", name)
		default:
			seen[name] = true
		}
		if err := d.Decode(v); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// Audience is the claim "aud", which is either a string or a list of strings.
type Audience []string

// UnmarshalJSON accepts both forms.
func (a *Audience) UnmarshalJSON(text []byte) error {
	var one string
	if json.Unmarshal(text, &one) == nil {
		*a = Audience{one}
		return nil
	}
	return json.Unmarshal(text, (*[]string)(a))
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
	head, _ := json.Marshal(header{Algorithm: edDSA, Type: "JWT"}) // plain structs always encode
	body, _ := json.Marshal(Claims{
		Issuer: ownIssuer, Subject: subject, Audience: Audience{audience}, ID: strings.ToLower(rand.Text()),
		IssuedAt: now.Unix(), Expires: now.Add(life).Unix(), Grant: &g,
	})
	signed := base64URL.EncodeToString(head) + "." + base64URL.EncodeToString(body)
	token := signed + "." + base64URL.EncodeToString(ed25519.Sign(key, []byte(signed)))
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
	Algorithm string
	Claims    Claims

	keyID     string
	signed    string
	signature []byte
}

// ParseToken decodes a token. Errors are of type *Refusal, and never quote the token.
func ParseToken(token string) (*ParsedToken, error) {
	if len(token) > MaxTokenBytes || strings.Count(token, ".") != 2 || strings.ContainsAny(token, "\r\n") {
		return nil, Refuse(Malformed, "the token is not a JWT of at most %d bytes", MaxTokenBytes)
	}
	parts := strings.Split(token, ".")
	t := &ParsedToken{signed: token[:strings.LastIndexByte(token, '.')]}
	var h header
	for i, into := range []any{&h, &t.Claims} {
		text, err := base64URL.DecodeString(parts[i])
		if err == nil {
			err = json.Unmarshal(text, into)
		}
		if err != nil {
			return nil, Refuse(Malformed, "part %d of the token cannot be decoded: %.100v", i+1, err)
		}
	}
	var err error
	if t.signature, err = base64URL.DecodeString(parts[2]); err != nil || h.Critical != nil {
		return nil, Refuse(Malformed, "the token has a malformed signature or an unknown critical extension")
	}
	t.Algorithm, t.keyID = h.Algorithm, keyID(h.KeyID)
	return t, nil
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

// algorithms maps each supported JWS algorithm (RFC 7518, RFC 8037) to the function that verifies
// its signatures.
var algorithms = map[string]func(key crypto.PublicKey, signed, signature []byte) bool{
	edDSA: func(key crypto.PublicKey, signed, signature []byte) bool {
		k, ok := key.(ed25519.PublicKey)
		return ok && len(k) == ed25519.PublicKeySize && ed25519.Verify(k, signed, signature)
	},
	"RS256": func(key crypto.PublicKey, signed, signature []byte) bool {
		k, ok := key.(*rsa.PublicKey)
		sum := sha256.Sum256(signed)
		return ok && k.N.BitLen() >= 2048 && rsa.VerifyPKCS1v15(k, crypto.SHA256, sum[:], signature) == nil
	},
	"ES256": func(key crypto.PublicKey, signed, signature []byte) bool {
		k, ok := key.(*ecdsa.PublicKey)
		sum := sha256.Sum256(signed)
		return ok && k.Curve == elliptic.P256() && len(signature) == 64 &&
			ecdsa.Verify(k, sum[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:]))
	},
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
	if t.Algorithm != issuer.Algorithm || !slices.ContainsFunc(issuer.keys, func(k crypto.PublicKey) bool {
		return algorithms[issuer.Algorithm](k, []byte(t.signed), t.signature)
	}) {
		if t.Algorithm == issuer.Algorithm && m.discovers(c.Issuer) &&
			(t.keyID == "" || !slices.Contains(issuer.keyIDs, t.keyID)) {
			return nil, &UnknownKey{c.Issuer, t.keyID}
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
