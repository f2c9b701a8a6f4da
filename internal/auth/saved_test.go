package auth

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// RFC 7519, section 2.
func TestClaimTimesMayHaveFractions(t *testing.T) {
	at := float64(noon.Unix())
	id, err := trusting.VerifyToken(changed(object{"iat": at - 0.5, "nbf": at - 0.5, "exp": at + 60.9}),
		TokenRules{}, noon)
	if err != nil || !id.Issued.Equal(noon.Add(-time.Second)) || !id.Expires.Equal(noon.Add(time.Minute)) {
		t.Fatalf("got %+v, %v", id, err)
	}
	_, err = trusting.VerifyToken(changed(object{"nbf": at + clockSkew.Seconds() + 0.5}), TokenRules{}, noon)
	refused(t, "half a second early", err, Expired)
	for _, claim := range []string{"iat", "nbf", "exp"} {
		_, err = trusting.VerifyToken(changed(object{claim: 1e300}), TokenRules{}, noon)
		refused(t, "a huge "+claim, err, Malformed)
	}
}

// RFC 7519, section 7.3.
func TestNamesInTokensAreCaseSensitive(t *testing.T) {
	parse := func(head, claims string) *ParsedToken {
		token, err := ParseToken(base64URL.EncodeToString([]byte(head)) + "." +
			base64URL.EncodeToString([]byte(claims)) + ".AAAA")
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	got := parse(`{"alg":"RS256","ALG":"none","Crit":1}`,
		`{"sub":"a","Sub":"b","aud":"x","AUD":"btrlog","exp":1,"Exp":"never","BTRLOG":{"ops":"admin"}}`)
	if c := got.Claims; got.header.Algorithm != "RS256" || c.Subject != "a" || c.Audience[0] != "x" ||
		c.Expires != 1 || c.Grant != nil {
		t.Errorf("got %+v", got)
	}
	if got := parse(`{"alg":"EdDSA"}`, `{"Sub":"b"}`); got.Claims.Subject != "" {
		t.Errorf("the subject is %q", got.Claims.Subject)
	}
}

func TestCredentialsAsPeopleSaveThem(t *testing.T) {
	ca := newCA(t, time.Hour)
	_, cert, key := ca.issue(t, Request{Subject: "n1", Node: true, Life: time.Hour})
	der, err := x509.MarshalPKIXPublicKey(tokenKey.Public().(ed25519.PublicKey))
	if err != nil {
		t.Fatal(err)
	}
	token := changed(nil)
	public := string(encodePEM("PUBLIC KEY", der))
	const issuers = `[
{"issuer": "k8s", "algorithm": "EdDSA", "keys": "k8s.pem", "rules": [{"subject": "a", "ops": "Read, append"}]}
]
`
	open := func(save func(string) string, other map[string]string) (*Files, error) {
		dir := t.TempDir()
		for name, text := range map[string]string{
			CAFile: string(ca.bundle), CertFile: string(cert), KeyFile: string(key), TokenFile: token + "\n",
			TokenKeysFile: public, "k8s.pem": public, IssuersFile: issuers,
		} {
			if other[name] != "" {
				text = other[name]
			}
			if err := os.WriteFile(filepath.Join(dir, name), []byte(save(text)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return OpenFiles(dir, "")
	}
	for name, save := range map[string]func(string) string{
		"BOM":      func(s string) string { return "\ufeff" + s },
		"CR":       strings.NewReplacer("\n", "\r").Replace,
		"indented": func(s string) string { return "  " + strings.ReplaceAll(s, "\n", " \r\n\t") },
		"UTF-16": func(s string) string {
			raw, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+s))) // it is of fixed size
			return string(raw)
		},
	} {
		f, err := open(save, nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		m := f.Current()
		if m.Token != token || m.Certificate == nil || len(m.issuers) != 2 || m.issuers[1].Rules[0].Ops != Read|Append {
			t.Errorf("%s: got %+v", name, m)
		}
		if m.changed() {
			t.Errorf("%s: the files seem to have changed", name)
		}
	}
	for _, text := range []string{`"` + token + `"`, "Bearer " + token, token[:76] + "\n" + token[76:]} {
		if f, err := open(strings.Clone, map[string]string{TokenFile: text}); err != nil || f.Current().Token != token {
			t.Errorf("the token file %.20q: %v", text, err)
		}
	}
	if _, err := open(strings.Clone, map[string]string{KeyFile: string(key) + "\x00"}); err != nil {
		t.Errorf("a key that ends with a zero byte: %v", err)
	}
	_, err = open(strings.Clone, map[string]string{TokenFile: strings.Join(strings.Split(token, ""), "\x00")})
	if err == nil || !strings.Contains(err.Error(), "UTF-16 without a byte order mark") {
		t.Errorf("a token in UTF-16 without a mark: %v", err)
	}
	_, err = open(strings.Clone, map[string]string{IssuersFile: issuers + issuers})
	if err == nil || !strings.Contains(err.Error(), "issuers.json: line 4: there is text after") {
		t.Errorf("two lists of issuers: %v", err)
	}
}
