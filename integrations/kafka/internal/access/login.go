package access

import (
	"bytes"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"hash"
	"maps"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/btrlog/btrlog/internal/tenancy"
)

// Login is what the catalog stores of a user with a password. A stored one never changes.
type Login struct {
	Grant     *tenancy.Grant         `json:"grant,omitempty"` // nil until rights are granted
	Passwords map[Mechanism]Verifier `json:"passwords"`
}

// Clone returns a copy that may be changed. That of nil has no passwords.
func (l *Login) Clone() *Login {
	c := &Login{Passwords: map[Mechanism]Verifier{}}
	if l != nil {
		c.Grant = l.Grant
		maps.Copy(c.Passwords, l.Passwords)
	}
	return c
}

// CheckUserName refuses a name that could not be stored, or shown in a message.
func CheckUserName(name string) error {
	if name == "" || len(name) > 255 || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return errors.New("a user's name has 1 to 255 bytes, and no control characters")
	}
	return nil
}

// Mechanism is a kind of SCRAM, by its name in SASL.
type Mechanism string

// The mechanisms.
const (
	SHA256 Mechanism = "SCRAM-SHA-256"
	SHA512 Mechanism = "SCRAM-SHA-512"
)

// Mechanisms lists them in the order of their numbers in Kafka's protocol, which begin with 1.
var Mechanisms = []Mechanism{SHA256, SHA512}

func (m Mechanism) hash() hash.Hash {
	if m == SHA512 {
		return sha512.New()
	}
	return sha256.New()
}

func (m Mechanism) digest(data []byte) []byte {
	h := m.hash()
	h.Write(data)
	return h.Sum(nil)
}

func (m Mechanism) sign(key []byte, text string) []byte {
	h := hmac.New(m.hash, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// minIterations and maxIterations are Kafka's limits too.
const minIterations, maxIterations = 4096, 16384

// Verifier can check a password, but does not let anybody log in. Its fields are those of RFC 5802.
type Verifier struct {
	Salt       []byte `json:"salt"`
	Iterations int32  `json:"iterations"`
	StoredKey  []byte `json:"stored_key"`
	ServerKey  []byte `json:"server_key"`
	// Set is in whole seconds, like the time of issue of other credentials.
	Set time.Time `json:"set"`
}

func (v Verifier) equal(o Verifier) bool {
	return bytes.Equal(v.StoredKey, o.StoredKey) && v.Set.Equal(o.Set)
}

// FromSalted returns the verifier of a password that a client has salted and hashed.
func (m Mechanism) FromSalted(salted, salt []byte, iterations int32) (Verifier, error) {
	switch {
	case iterations < minIterations || iterations > maxIterations:
		return Verifier{}, fmt.Errorf("the iterations must be between %d and %d", minIterations, maxIterations)
	case len(salt) == 0 || len(salt) > 256 || len(salted) != m.hash().Size():
		return Verifier{}, errors.New("the salt or the salted password has a wrong length")
	}
	return Verifier{
		Salt:       bytes.Clone(salt),
		Iterations: iterations,
		StoredKey:  m.digest(m.sign(salted, "Client Key")),
		ServerKey:  m.sign(salted, "Server Key"),
		Set:        time.Now().UTC().Truncate(time.Second),
	}, nil
}

// FromPassword returns a verifier with a new salt. Like Kafka, it does not normalise the password.
func (m Mechanism) FromPassword(password string) (Verifier, error) {
	salt := []byte(rand.Text())
	salted, err := pbkdf2.Key(m.hash, password, salt, minIterations, m.hash().Size())
	if err != nil {
		return Verifier{}, err
	}
	return m.FromSalted(salted, salt, minIterations)
}
