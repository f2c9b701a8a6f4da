package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"strings"
	"testing"
	"time"
)

var (
	noon     = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	tokenKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	trusting = &Material{issuers: []Issuer{{Issuer: ownIssuer, Algorithm: edDSA,
		keys: []crypto.PublicKey{tokenKey.Public()}}}}
)

// edHeader is the first part of a token, with its dot.
var edHeader = base64URL.EncodeToString([]byte(`{"alg":"EdDSA"}`)) + "."

type object = map[string]any

func goodClaims() object {
	return object{
		"iss": "btrlog", "sub": "billing", "aud": "btrlog", "jti": "id1", "iat": noon.Unix(), "exp": noon.Unix() + 3600,
		"btrlog": object{"tenant": "acme", "ops": "append"},
	}
}

// byHand builds a token without SignToken, so that it can break every rule.
func byHand(head, claims object, sign func([]byte) []byte) string {
	h, _ := json.Marshal(head)
	c, _ := json.Marshal(claims)
	signed := base64URL.EncodeToString(h) + "." + base64URL.EncodeToString(c)
	return signed + "." + base64URL.EncodeToString(sign([]byte(signed)))
}

func signEd(b []byte) []byte { return ed25519.Sign(tokenKey, b) }

func signRSA(key *rsa.PrivateKey) func([]byte) []byte {
	return func(b []byte) []byte {
		sum := sha256.Sum256(b)
		s, _ := rsa.SignPKCS1v15(nil, key, crypto.SHA256, sum[:])
		return s
	}
}

func changed(change object) string {
	claims := goodClaims()
	maps.Copy(claims, change)
	return byHand(object{"alg": "EdDSA"}, claims, signEd)
}

func refused(t *testing.T, what string, err error, want Reason) {
	t.Helper()
	var r *Refusal
	if !errors.As(err, &r) || r.Reason != want {
		t.Errorf("%s: got %v, want a refusal as %v", what, err, want)
	}
}

func TestTokenRoundTrip(t *testing.T) {
	g := Grant{Tenant: "acme", Prefix: "acme.orders", Ops: Read | Trim, Class: "batch"}
	token, err := SignToken(tokenKey, "billing", "prod", g, noon, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	id, err := trusting.VerifyToken(token, TokenRules{Audience: "prod"}, noon)
	if err != nil || id.Grant != g || id.Subject != "billing" || id.Node || id.ID == "" ||
		!id.Expires.Equal(noon.Add(time.Hour)) {
		t.Fatalf("got %+v, %v", id, err)
	}
	_, err = trusting.VerifyToken(token, TokenRules{Audience: "prod"}, noon.Add(time.Hour))
	refused(t, "at its expiry", err, Expired)
}

func TestBadTokens(t *testing.T) {
	good := changed(nil)
	if _, err := trusting.VerifyToken(good, TokenRules{}, noon); err != nil {
		t.Fatalf("the control: %v", err)
	}
	parts := strings.Split(good, ".")
	admin := strings.Split(changed(object{"btrlog": object{"ops": "admin"}}), ".")
	withPublicKey := func(b []byte) []byte {
		mac := hmac.New(sha256.New, tokenKey.Public().(ed25519.PublicKey))
		mac.Write(b)
		return mac.Sum(nil)
	}
	_, otherKey, _ := ed25519.GenerateKey(nil)
	for name, c := range map[string]struct {
		token string
		want  Reason
	}{
		"algorithm none": {byHand(object{"alg": "none"}, goodClaims(), func([]byte) []byte { return nil }),
			Untrusted},
		"HS256 with the public key": {byHand(object{"alg": "HS256"}, goodClaims(), withPublicKey), Untrusted},
		"another algorithm's name":  {byHand(object{"alg": "ES256"}, goodClaims(), signEd), Untrusted},
		"another key": {
			byHand(object{"alg": "EdDSA"}, goodClaims(), func(b []byte) []byte { return ed25519.Sign(otherKey, b) }),
			Untrusted,
		},
		"critical extension": {byHand(object{"alg": "EdDSA", "crit": []string{"b64"}}, goodClaims(), signEd),
			Malformed},
		"unencoded claims":  {byHand(object{"alg": "EdDSA", "b64": false}, goodClaims(), signEd), Malformed},
		"spare bits":        {good[:len(good)-1] + string(good[len(good)-1]+1), Malformed},
		"exchanged claims":  {parts[0] + "." + admin[1] + "." + parts[2], Untrusted},
		"another audience":  {changed(object{"aud": []string{"staging"}}), Untrusted},
		"no audience":       {changed(object{"aud": []string{}}), Untrusted},
		"null audience":     {changed(object{"aud": nil}), Malformed},
		"another issuer":    {changed(object{"iss": "kubernetes"}), Untrusted},
		"too long a life":   {changed(object{"exp": noon.Unix() + 25*3600}), Untrusted},
		"endless":           {changed(object{"exp": int64(1) << 62}), Malformed},
		"no expiry":         {changed(object{"exp": nil}), Expired},
		"no time of issue":  {changed(object{"iat": nil}), Malformed},
		"from the future":   {changed(object{"iat": noon.Unix() + 600}), Expired},
		"not yet valid":     {changed(object{"nbf": noon.Unix() + 600}), Expired},
		"no grant":          {changed(object{"btrlog": nil}), Malformed},
		"admin of a tenant": {changed(object{"btrlog": object{"tenant": "acme", "ops": "admin"}}), Malformed},
		"foreign prefix": {changed(object{"btrlog": object{"tenant": "a", "prefix": "b.", "ops": "read"}}),
			Malformed},
		"misspelled tenant":  {changed(object{"btrlog": object{"tennant": "acme", "ops": "read"}}), Malformed},
		"newline in subject": {changed(object{"sub": "a\nb"}), Malformed},
		"too long":           {changed(object{"pad": strings.Repeat("x", MaxTokenBytes)}), Malformed},
		"many dots":          {strings.Repeat(".", 4000), Malformed},
		"a second spelling":  {parts[0] + "." + parts[1] + ".\n" + parts[2], Malformed},
	} {
		_, err := trusting.VerifyToken(c.token, TokenRules{}, noon)
		refused(t, name, err, c.want)
		if err != nil && strings.Contains(err.Error(), parts[2]) {
			t.Errorf("%s: the error quotes the signature", name)
		}
	}
}

// The claims have the form of a Kubernetes service account token, and the keys that of its endpoint
// /openid/v1/jwks.
func TestTrustedIssuers(t *testing.T) {
	rsaKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	ecKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	point, _ := ecKey.PublicKey.Bytes()
	b64 := base64URL.EncodeToString
	keys := fmt.Sprintf(`{"keys":[{"use":"sig","kty":"RSA","kid":"a","alg":"RS256","n":%q,"e":"AQAB"},
		{"kty":"EC","crv":"P-256","x":%q,"y":%q},{"kty":"oct","k":"AA"},{"kty":"RSA","n":"?"},{"kty":"new"}]}`,
		b64(rsaKey.N.Bytes()), b64(point[1:33]), b64(point[33:]))
	signers := map[string]func([]byte) []byte{
		"RS256": signRSA(rsaKey),
		"ES256": func(b []byte) []byte {
			sum := sha256.Sum256(b)
			r, s, _ := ecdsa.Sign(rand.Reader, ecKey, sum[:])
			return append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)
		},
	}
	for pinned := range signers {
		issuers, err := parseIssuers(fmt.Appendf(nil, `[{"issuer":"https://k8s","algorithm":%q,"keys":"jwks",
			"rules":[{"subject":"system:serviceaccount:acme:*","tenant":"acme","ops":"append"}]}]`, pinned),
			func(string) ([]byte, error) { return []byte(keys), nil })
		if err != nil {
			t.Fatal(err)
		}
		verify := func(algorithm, subject string) (*Identity, error) {
			return (&Material{issuers: issuers}).VerifyToken(byHand(object{"alg": algorithm, "kid": "a"}, object{
				"iss": "https://k8s", "sub": subject, "aud": []string{"btrlog"}, "kubernetes.io": object{},
				"iat": noon.Unix(), "nbf": noon.Unix(), "exp": noon.Unix() + 48*3600, "btrlog": object{"ops": "admin"},
			}, signers[algorithm]), TokenRules{}, noon)
		}
		for algorithm := range signers {
			id, err := verify(algorithm, "system:serviceaccount:acme:db")
			if algorithm != pinned {
				refused(t, "an algorithm that is not pinned", err, Untrusted)
			} else if err != nil || id.Grant != (Grant{Tenant: "acme", Ops: Append}) || id.ID == "" {
				t.Errorf("%s: got %+v, %v; want the rule's grant, not the token's", pinned, id, err)
			}
		}
		_, err = verify(pinned, "system:serviceaccount:acme2:db")
		refused(t, "a subject without a rule", err, Forbidden)
	}
	for _, bad := range []string{
		`[{"issuer":"btrlog","algorithm":"RS256"}]`, `[{"issuer":"a","algorithm":"HS256"}]`,
		`[{"issuer":"a","algorithm":"RS256","rules":[{"subject":"*","tennant":"acme","ops":"read"}]}]`,
	} {
		if _, err := parseIssuers([]byte(bad), func(string) ([]byte, error) { return []byte(keys), nil }); err == nil {
			t.Errorf("accepted %s", bad)
		}
	}
}

func TestShortRSAKeysAreNotTrusted(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	token := byHand(object{"alg": "RS256"}, goodClaims(), signRSA(key))
	m := &Material{issuers: []Issuer{{Issuer: ownIssuer, Algorithm: "RS256", keys: []crypto.PublicKey{key.Public()}}}}
	_, err = m.VerifyToken(token, TokenRules{}, noon)
	refused(t, "a key of 1,024 bits", err, Untrusted)
}

// The tokens are the worst known inputs for their length.
func TestParsingTakesBoundedMemory(t *testing.T) {
	for _, claims := range []string{
		strings.Repeat("[", 3000), `{"aud":[` + strings.Repeat(`"",`, 990) + `""]}`, strings.Repeat("x", 1<<20),
	} {
		token := edHeader + base64URL.EncodeToString([]byte(claims)) + "."
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 100 {
			_, _ = ParseToken(token)
		}
		runtime.ReadMemStats(&after)
		if n := (after.TotalAlloc - before.TotalAlloc) / 100; n > 32*MaxTokenBytes {
			t.Errorf("%d bytes allocated for %.20q", n, claims)
		}
	}
}

func FuzzToken(f *testing.F) {
	good := changed(nil)
	f.Add(good, false)
	claims, _ := json.Marshal(goodClaims())
	f.Add(string(claims), true)
	keyless := &Material{issuers: []Issuer{{Issuer: ownIssuer, Algorithm: edDSA}}} // fast: it skips the signature
	f.Fuzz(func(t *testing.T, token string, isClaims bool) {
		if isClaims { // the fuzzer rarely gets through base64 by itself
			token = edHeader + base64URL.EncodeToString([]byte(token)) + "."
		}
		if _, err := keyless.VerifyToken(token, TokenRules{}, noon); !errors.As(err, new(*Refusal)) {
			t.Fatalf("%q: %v", token, err)
		}
		if p, err := ParseToken(token); err == nil && p.Claims.Grant != nil && p.Claims.Grant.Check() == nil {
			if g := p.Claims.Grant; g.Tenant != "" && (g.Has(Monitor) || g.Covers(g.Tenant+"x.log")) {
				t.Fatalf("%+v reaches beyond its tenant", g)
			}
		}
	})
}
