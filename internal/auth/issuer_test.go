package auth

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"maps"
	"testing"
)

func TestOnlyTheMembersInUseDecideAboutAKeyOrAToken(t *testing.T) {
	private, _ := rsa.GenerateKey(rand.Reader, 2048)
	for _, odd := range []object{
		{"x5c": []string{"bm8gY2VydGlmaWNhdGU="}}, {"x5c": "not a list"}, {"x5t": "too short"}, {"x5t#S256": 7},
		{"x5u": "::"}, {"jwk": object{"kty": "new"}}, {"nonce": 1}, {"d": "?"}, {"x": "?"}, {"key_ops": 1},
	} {
		key := object{"kty": "RSA", "kid": "a", "n": base64URL.EncodeToString(private.N.Bytes()), "e": "AQAB"}
		head := object{"alg": "RS256", "kid": "a"}
		maps.Copy(key, odd)
		maps.Copy(head, odd)
		const list = `[{"issuer":"idp","algorithm":"RS256","keys":"jwks","rules":[{"subject":"*","ops":"read"}]}]`
		issuers, err := parseIssuers([]byte(list), func(string) ([]byte, error) {
			return json.Marshal(object{"keys": []object{key}})
		})
		if err != nil {
			t.Errorf("a key with %v: %v", odd, err)
			continue
		}
		claims := goodClaims()
		claims["iss"] = "idp"
		token := byHand(head, claims, signRSA(private))
		if _, err := (&Material{issuers: issuers}).VerifyToken(token, TokenRules{}, noon); err != nil {
			t.Errorf("a token with %v: %v", odd, err)
		}
	}
}
