// Package login is the server's side of the start of a PostgreSQL connection: TLS, the startup
// message, and SCRAM-SHA-256 with optional channel binding.
package login

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"
)

const (
	mechanism     = "SCRAM-SHA-256"
	withBinding   = "SCRAM-SHA-256-PLUS"
	stateRejected = "28000"
	statePassword = "28P01"
	// maxMessageBytes limits a message from the client, which sends only commands and status.
	maxMessageBytes = 16 << 10
)

// Config says who may log in.
type Config struct {
	// Certificate, if not nil, is called for each connection, and TLS is then required.
	Certificate func() (*tls.Certificate, error)
	// Users, if not nil, is called for each connection. If it is nil, everybody is admitted.
	Users func() (Users, error)
}

// Conn is a client's connection. One goroutine may receive while another sends.
type Conn struct {
	*pgproto3.Backend
	Socket net.Conn
	// Parameters are those of the startup message.
	Parameters map[string]string

	certificate *tls.Certificate // nil without TLS
}

// Fatal returns an error for Conn.Refuse that ends the connection.
func Fatal(state, format string, args ...any) error {
	return &pgconn.PgError{Severity: "FATAL", Code: state, Message: fmt.Sprintf(format, args...)}
}

// Refuse sends a *pgconn.PgError to the client. It does nothing for another error.
func (c *Conn) Refuse(err error) {
	if e := (*pgconn.PgError)(nil); errors.As(err, &e) {
		c.Send(&pgproto3.ErrorResponse{Severity: e.Severity, SeverityUnlocalized: e.Severity, Code: e.Code,
			Message: e.Message})
		_ = c.Flush() // The next read fails too.
	}
}

func (c *Conn) use(socket net.Conn) {
	c.Socket = socket
	c.Backend = pgproto3.NewBackend(socket, socket)
	c.SetMaxBodyLen(maxMessageBytes)
}

// Accept authenticates a client. The caller sets the socket's deadline, and goes on with the
// server's parameters. A rejected client has been told why.
func Accept(socket net.Conn, config Config) (*Conn, error) {
	c := new(Conn)
	c.use(socket)
	err := c.start(config)
	if err == nil && config.Users != nil {
		err = c.authenticate(config)
	}
	if err != nil {
		c.Refuse(err)
		return nil, err
	}
	c.Send(&pgproto3.AuthenticationOk{})
	return c, nil
}

func (c *Conn) start(config Config) error {
	for range 3 { // A client may ask for GSSAPI and TLS first.
		message, err := c.ReceiveStartupMessage()
		if err != nil {
			return err
		}
		_, wantsTLS := message.(*pgproto3.SSLRequest)
		switch m := message.(type) {
		case *pgproto3.StartupMessage:
			return c.negotiate(m, config)
		case *pgproto3.CancelRequest:
			return errors.New("there is no query to cancel")
		}
		if wantsTLS && config.Certificate != nil && c.certificate == nil {
			err = c.secure(config)
		} else {
			_, err = c.Socket.Write([]byte{'N'})
		}
		if err != nil {
			return err
		}
	}
	return errors.New("the client sent no startup message")
}

// secure starts TLS. The new Backend drops whatever the client has sent in the clear.
func (c *Conn) secure(config Config) (err error) {
	if c.certificate, err = config.Certificate(); err != nil {
		return err
	}
	if _, err := c.Socket.Write([]byte{'S'}); err != nil {
		return err
	}
	c.use(tls.Server(c.Socket, &tls.Config{Certificates: []tls.Certificate{*c.certificate},
		MinVersion: tls.VersionTLS12, SessionTicketsDisabled: true}))
	return nil
}

func (c *Conn) negotiate(m *pgproto3.StartupMessage, config Config) error {
	c.Parameters = m.Parameters
	offer := pgproto3.NegotiateProtocolVersion{NewestMinorProtocol: pgproto3.ProtocolVersion30}
	for name := range m.Parameters {
		if strings.HasPrefix(name, "_pq_.") {
			offer.UnrecognizedOptions = append(offer.UnrecognizedOptions, name)
		}
	}
	if m.ProtocolVersion != pgproto3.ProtocolVersion30 || len(offer.UnrecognizedOptions) > 0 {
		c.Send(&offer)
	}
	if config.Certificate != nil && c.certificate == nil {
		return Fatal(stateRejected, "this server requires TLS; add sslmode=verify-full to the connection string")
	}
	return nil
}

// decoy makes the salt of an unknown user stable, so that it does not reveal which users exist.
var decoy = rand.Text()

func (c *Conn) authenticate(config Config) error {
	users, err := config.Users()
	if err != nil {
		return errors.Join(Fatal(stateRejected, "the server cannot read its list of users"), err)
	}
	name := c.Parameters["user"]
	credentials, known := users[name]
	if !known {
		credentials = scram.StoredCredentials{KeyFactors: factorsFor(name), StoredKey: make([]byte, sha256.Size),
			ServerKey: make([]byte, sha256.Size)}
	}
	// PostgreSQL's clients leave the name in the SCRAM messages empty.
	server, err := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) { return credentials, nil })
	if err != nil {
		return err
	}
	talk := server.NewConversation()
	mechanisms := []string{mechanism}
	if binding, err := c.binding(); err == nil {
		talk = server.NewConversationWithChannelBinding(binding)
		mechanisms = []string{withBinding, mechanism}
	}
	failed := Fatal(statePassword, "password authentication failed for user %q", name)
	message, err := c.ask(&pgproto3.AuthenticationSASL{AuthMechanisms: mechanisms}, pgproto3.AuthTypeSASL)
	if err != nil {
		return err
	}
	first, ok := message.(*pgproto3.SASLInitialResponse)
	if !ok || !slices.Contains(mechanisms, first.AuthMechanism) {
		return failed
	}
	challenge, err := talk.Step(string(first.Data))
	if err != nil {
		return errors.Join(failed, err)
	}
	message, err = c.ask(&pgproto3.AuthenticationSASLContinue{Data: []byte(challenge)}, pgproto3.AuthTypeSASLContinue)
	if err != nil {
		return err
	}
	proof, ok := message.(*pgproto3.SASLResponse)
	if !ok {
		return failed
	}
	signature, err := talk.Step(string(proof.Data))
	if err != nil || !talk.Valid() || !known {
		return failed
	}
	c.Send(&pgproto3.AuthenticationSASLFinal{Data: []byte(signature)})
	return nil
}

func (c *Conn) ask(question pgproto3.BackendMessage, kind uint32) (pgproto3.FrontendMessage, error) {
	c.Send(question)
	if err := errors.Join(c.SetAuthType(kind), c.Flush()); err != nil {
		return nil, err
	}
	return c.Receive()
}

// binding fails without TLS, and for a certificate whose signature names no hash.
func (c *Conn) binding() (scram.ChannelBinding, error) {
	if c.certificate == nil {
		return scram.ChannelBinding{}, errors.ErrUnsupported
	}
	leaf, err := x509.ParseCertificate(c.certificate.Certificate[0])
	if err != nil {
		return scram.ChannelBinding{}, err
	}
	return scram.NewTLSServerEndpointBinding(&tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}})
}
