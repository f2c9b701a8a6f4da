package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// Exchange is the server's side of one login by SCRAM (RFC 5802), without channel binding.
//
// A library would follow the RFC more strictly than Kafka does, and refuse older versions of
// librdkafka. Those repeat their own nonce in front of the combined one.
type Exchange struct {
	guard     *Guard
	mechanism Mechanism

	// The first message sets the rest.
	name       string
	verifier   Verifier
	header     string // of that message
	nonce      string
	transcript string // the messages so far, as both sides sign them
}

// Scram begins an exchange.
func (g *Guard) Scram(m Mechanism) *Exchange { return &Exchange{guard: g, mechanism: m} }

var (
	errMalformed = errors.New("the message of SCRAM is malformed")
	// errPassword does not tell a stranger which users exist.
	errPassword = errors.New("the user is unknown, or the password is wrong for this mechanism")

	encode   = base64.StdEncoding.EncodeToString
	unescape = strings.NewReplacer("=2C", ",", "=3D", "=").Replace
	// decoyKey gives an unknown user a salt that stays the same.
	decoyKey = []byte(rand.Text())
)

// Step answers a message of the client. It returns the user after the second. An error ends the
// exchange.
func (e *Exchange) Step(message string) (reply string, _ *User, err error) {
	if e.transcript == "" {
		reply, err = e.challenge(message)
		return reply, nil, err
	}
	if reply, err = e.conclude(message); err != nil {
		return "", nil, fmt.Errorf("%.100q: %w", e.name, err)
	}
	user, err := e.guard.byPassword(e.name, e.mechanism, e.verifier)
	return reply, user, err
}

// challenge takes "n,[a=NAME],n=NAME,r=NONCE", which extensions may follow.
func (e *Exchange) challenge(message string) (string, error) {
	fields := strings.Split(message, ",")
	if len(fields) < 4 || fields[0] != "n" && fields[0] != "y" {
		return "", errMalformed
	}
	name, named := strings.CutPrefix(fields[2], "n=")
	nonce, fresh := strings.CutPrefix(fields[3], "r=")
	if !named || !fresh {
		return "", errMalformed
	}
	if fields[1] != "" && fields[1] != "a="+name {
		return "", errors.New("a user cannot act as another")
	}
	e.name = unescape(name)
	e.header = fields[0] + "," + fields[1] + ","
	e.nonce = nonce + rand.Text()
	verifier, known := e.guard.LoginOf(e.name).Clone().Passwords[e.mechanism]
	if !known {
		verifier = Verifier{Salt: decoySalt(e.mechanism, e.name), Iterations: minIterations}
	}
	e.verifier = verifier
	reply := fmt.Sprintf("r=%s,s=%s,i=%d", e.nonce, encode(verifier.Salt), verifier.Iterations)
	e.transcript = strings.TrimPrefix(message, e.header) + "," + reply
	return reply, nil
}

// decoySalt looks like the result of [rand.Text].
func decoySalt(m Mechanism, name string) []byte {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
	salt := m.sign(decoyKey, name)[:len(decoyKey)]
	for i, b := range salt {
		salt[i] = alphabet[b%32]
	}
	return salt
}

// conclude takes "c=HEADER,r=NONCE,p=PROOF", with any extensions before the proof.
func (e *Exchange) conclude(message string) (string, error) {
	signed, proofText, _ := strings.Cut(message, ",p=")
	fields := strings.Split(signed, ",")
	proof, err := base64.StdEncoding.DecodeString(proofText)
	if err != nil || len(fields) < 2 || fields[0] != "c="+encode([]byte(e.header)) ||
		!strings.HasPrefix(fields[1], "r=") || !strings.HasSuffix(fields[1], e.nonce) {
		return "", errMalformed
	}
	m := e.mechanism
	transcript := e.transcript + "," + signed
	clientKey := m.sign(e.verifier.StoredKey, transcript)
	if len(proof) != len(clientKey) {
		return "", errMalformed
	}
	subtle.XORBytes(clientKey, clientKey, proof)
	if !hmac.Equal(m.digest(clientKey), e.verifier.StoredKey) {
		return "", errPassword
	}
	return "v=" + encode(m.sign(e.verifier.ServerKey, transcript)), nil
}
