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

func (c *call) saslHandshake(req *kmsg.SASLHandshakeRequest) *kmsg.SASLHandshakeResponse {
	r := &kmsg.SASLHandshakeResponse{SupportedMechanisms: []string{"PLAIN", "OAUTHBEARER"}}
	switch {
	case c.guard == nil:
		return &kmsg.SASLHandshakeResponse{ErrorCode: kerr.IllegalSaslState.Code}
	case req.Version == 0:
		r.ErrorCode = kerr.UnsupportedVersion.Code
	case !slices.Contains(r.SupportedMechanisms, req.Mechanism):
		r.ErrorCode = kerr.UnsupportedSaslMechanism.Code
	default:
		c.mechanism = req.Mechanism
	}
	return r
}

// saslAuthenticate takes a token as the password of any user, or as a bearer token.
func (c *call) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) *kmsg.SASLAuthenticateResponse {
	token := string(req.SASLAuthBytes)
	switch c.mechanism {
	case "PLAIN":
		token = token[strings.LastIndexByte(token, 0)+1:]
	case "OAUTHBEARER":
		_, token, _ = strings.Cut(token, "\x01auth=Bearer ")
		token, _, _ = strings.Cut(token, "\x01")
	default:
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.IllegalSaslState.Code}
	}
	user, err := c.guard.Login(strings.TrimSpace(token))
	if err == nil && c.login != nil && user.Subject != c.login.Subject {
		user, err = nil, errors.New("a connection cannot change its subject")
	}
	if c.login, c.mechanism, c.loginBy = user, "", time.Now().Add(time.Second); err != nil {
		c.hangUp = true
		c.counters.refused.Add(1)
		c.warn("refused a login", fmt.Errorf("%v: %w", c.socket.RemoteAddr(), err))
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.SaslAuthenticationFailed.Code,
			ErrorMessage: new(err.Error())}
	}
	return &kmsg.SASLAuthenticateResponse{SessionLifetimeMillis: max(1, time.Until(user.Expires).Milliseconds())}
}
