package kafka

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// saslHandshake answers SASLHandshake, version 1. It notes the mechanism for the login that
// follows. A gateway without credentials has no logins, and refuses.
//
// Version 0 is refused too, because after it the client would send its token outside any request.
func (c *call) saslHandshake(req *kmsg.SASLHandshakeRequest) *kmsg.SASLHandshakeResponse {
	r := &kmsg.SASLHandshakeResponse{SupportedMechanisms: []string{"PLAIN", "OAUTHBEARER"}}
	switch {
	case c.gateway.guard == nil:
		return &kmsg.SASLHandshakeResponse{ErrorCode: kerr.IllegalSaslState.Code}
	case req.Version == 0:
		r.ErrorCode = kerr.UnsupportedVersion.Code
	case !slices.Contains(r.SupportedMechanisms, req.Mechanism):
		r.ErrorCode = kerr.UnsupportedSaslMechanism.Code
	default:
		c.conn.mechanism = req.Mechanism
	}
	return r
}

// saslAuthenticate answers SASLAuthenticate, versions 0 to 2. It takes a token as the password of
// any user, or as a bearer token. A refused token ends the connection.
//
// From version 1 on, the reply says when the token expires. The client can log in again on the
// same connection before that, but only as the same subject.
func (c *call) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) *kmsg.SASLAuthenticateResponse {
	token := string(req.SASLAuthBytes)
	switch c.conn.mechanism {
	case "PLAIN": // identity, user and password, with zeros between
		token = token[strings.LastIndexByte(token, 0)+1:]
	case "OAUTHBEARER": // a header and pairs of key=value, each ended by the byte 1
		_, token, _ = strings.Cut(token, "\x01auth=Bearer ")
		token, _, _ = strings.Cut(token, "\x01")
	default:
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.IllegalSaslState.Code}
	}
	user, err := c.gateway.guard.Login(strings.TrimSpace(token))
	if err == nil && c.conn.login != nil && user.Subject != c.conn.login.Subject {
		err = errors.New("a connection cannot change its subject")
	}
	c.conn.mechanism = "" // each attempt needs its own handshake
	if err != nil {
		c.conn.login = nil
		c.conn.loginBy = time.Now().Add(time.Second) // time for the reply to go out
		c.hangUp = true
		c.gateway.counters.refused.Add(1)
		c.gateway.warn("refused a login", fmt.Errorf("%v: %w", c.conn.socket.RemoteAddr(), err))
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.SaslAuthenticationFailed.Code,
			ErrorMessage: new(err.Error())}
	}
	c.conn.login = user
	return &kmsg.SASLAuthenticateResponse{SessionLifetimeMillis: max(1, time.Until(user.Expires).Milliseconds())}
}
