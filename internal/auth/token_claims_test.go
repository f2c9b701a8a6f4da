package auth

import (
	"strings"
	"testing"
)

func TestATokenHasOnlyOneReading(t *testing.T) {
	encode := func(text string) string { return base64URL.EncodeToString([]byte(text)) }
	for claims, refusal := range map[string]string{
		`{"sub": "a", "Sub": "private", "x": 1}`:                 "",
		`{"sub": "a", "sub": "b"}`:                               "duplicate",
		`{"sub": "a", "\u0073ub": "b"}`:                          "duplicate",
		`{"sub": "a", "btrlog": {"tenant": "a", "Tenant": "b"}}`: "repeats",
		`{"sub": "a"} {"sub": "b"}`:                              "cannot be decoded",
	} {
		token, err := ParseToken(encode(`{"alg": "EdDSA"}`) + "." + encode(claims) + "." + encode("signature"))
		if refusal == "" && (err != nil || token.Claims.Subject != "a") {
			t.Errorf("%s gives %+v, %v; want the subject a", claims, token, err)
		}
		if refusal != "" && (err == nil || !strings.Contains(err.Error(), refusal)) {
			t.Errorf("%s gives %v; want a refusal with %q", claims, err, refusal)
		}
	}
}
