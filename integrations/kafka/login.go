package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// handshake sets up TLS, if the gateway has credentials. A client's certificate counts as a login,
// unless SASL follows. One that is not valid here is ignored, because it may be for other servers.
func (c *conn) handshake(ctx context.Context) error {
	secured, ok := c.socket.(*tls.Conn)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, c.loginBy)
	defer cancel()
	err := secured.HandshakeContext(ctx)
	switch {
	case err == nil:
	case errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Errorf("%w: the client must use TLS", errRefused)
	case errors.Is(err, io.EOF), errors.As(err, new(*net.OpError)), ctx.Err() != nil:
		return err // the client has left, as a probe of the port does
	default:
		return fmt.Errorf("%w: %w; a client that lacks TLS 1.3 needs --allow-tls12", errRefused, err)
	}
	if chain := secured.ConnectionState().PeerCertificates; len(chain) > 0 {
		c.login, c.uncertified = c.gateway.guard.ByCertificate(chain)
	}
	return nil
}

// anonymous reports whether the client has yet to log in.
func (c *conn) anonymous() bool { return c.gateway.guard != nil && c.login == nil }

// recheckLogin runs before each request that needs a login. So an open connection does not outlast
// the expiry or the revocation of its credential.
func (c *conn) recheckLogin() error {
	switch {
	case c.gateway.guard == nil:
		return nil
	case c.login == nil && c.uncertified != nil:
		return fmt.Errorf("%w: %w", errRefused, c.uncertified)
	case c.login == nil:
		return fmt.Errorf("%w: the client must log in by SASL, or show a certificate", errRefused)
	}
	user, err := c.login.Recheck()
	if err != nil {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	c.login = user
	return nil
}

// saslStep answers one message of a login. It returns the user after the last.
type saslStep func(ctx context.Context, message string) (reply string, _ *access.User, _ error)

var mechanisms = []string{"PLAIN", "OAUTHBEARER", string(access.SHA256), string(access.SHA512)}

// beginSASL returns nil for an unknown mechanism.
func beginSASL(guard *access.Guard, mechanism string) saslStep {
	byToken := func(find func(message string) string) saslStep {
		return func(ctx context.Context, message string) (string, *access.User, error) {
			token := strings.TrimSpace(find(message))
			user, err := guard.ByToken(ctx, token)
			if !tenancy.IsToken(token) {
				err = fmt.Errorf("%w; a user's password needs the mechanism %s", err, access.SHA512)
			}
			return "", user, err
		}
	}
	switch m := access.Mechanism(mechanism); m {
	case "PLAIN": // identity, user and password, with zeros between
		return byToken(func(message string) string { return message[strings.LastIndexByte(message, 0)+1:] })
	case "OAUTHBEARER": // a header and pairs of key=value, each ended by the byte 1
		return byToken(func(message string) string {
			_, token, _ := strings.Cut(message, "\x01auth=Bearer ")
			token, _, _ = strings.Cut(token, "\x01")
			return token
		})
	case access.SHA256, access.SHA512:
		exchange := guard.Scram(m)
		return func(_ context.Context, message string) (string, *access.User, error) {
			return exchange.Step(message)
		}
	}
	return nil
}

// saslHandshake answers SASLHandshake, version 1. It notes the mechanism for the login that
// follows. A gateway without credentials has no logins, and refuses.
//
// Version 0 is refused too, because after it the client would send its token outside any request.
func (c *call) saslHandshake(req *kmsg.SASLHandshakeRequest) *kmsg.SASLHandshakeResponse {
	if c.gateway.guard == nil {
		return &kmsg.SASLHandshakeResponse{ErrorCode: kerr.IllegalSaslState.Code}
	}
	r := &kmsg.SASLHandshakeResponse{SupportedMechanisms: mechanisms}
	if req.Version == 0 {
		r.ErrorCode = kerr.UnsupportedVersion.Code
		return r
	}
	c.conn.sasl = beginSASL(c.gateway.guard, req.Mechanism)
	if c.conn.sasl == nil {
		r.ErrorCode = kerr.UnsupportedSaslMechanism.Code
	}
	return r
}

// saslAuthenticate answers SASLAuthenticate, versions 0 to 2. It takes a user's password by SCRAM,
// or a token as the password of any user or as a bearer token. A refusal ends the connection.
//
// From version 1 on, the reply says when a token expires. The client can log in again on the same
// connection before that, but only as the same subject.
func (c *call) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) *kmsg.SASLAuthenticateResponse {
	if c.conn.sasl == nil {
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.IllegalSaslState.Code}
	}
	reply, user, err := c.conn.sasl(c.ctx, string(req.SASLAuthBytes))
	r := &kmsg.SASLAuthenticateResponse{SASLAuthBytes: []byte(reply)}
	if user == nil && err == nil {
		return r
	}
	c.conn.sasl = nil // each attempt needs its own handshake
	old := c.conn.login
	if err == nil && old != nil && old.Kind != tenancy.Certificate && user.Subject != old.Subject {
		err = errors.New("a connection cannot change its subject")
	}
	if err != nil {
		return c.refuseLogin(err)
	}
	c.conn.login = user
	if user.Kind == tenancy.Token {
		r.SessionLifetimeMillis = max(1, time.Until(user.Expires).Milliseconds())
	}
	return r
}

func (c *call) refuseLogin(err error) *kmsg.SASLAuthenticateResponse {
	c.conn.login = nil
	c.conn.loginBy = time.Now().Add(time.Second) // time for the reply to go out
	c.hangUp = true
	c.gateway.counters.refused.Add(1)
	c.gateway.warn("refused a login", fmt.Errorf("%v: %w", c.conn.socket.RemoteAddr(), err))
	if errors.Is(err, access.ErrPending) {
		_ = c.conn.socket.Close() // a client tries again after this, but not after an error code
	}
	return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.SaslAuthenticationFailed.Code, ErrorMessage: new(err.Error())}
}
