package postgres

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/login"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
)

const (
	// DefaultMaxClients is the default of SenderConfig.MaxClients.
	DefaultMaxClients = 32
	// clientTimeout is how long a client may be silent, or refuse to read.
	clientTimeout = time.Minute
	// maxLogins bounds the connections that have not logged in yet.
	maxLogins = 256

	stateUnsupported = "0A000"
	stateNotReady    = "57P03"
	stateInternal    = "XX000"
)

// SenderConfig configures a Sender. Log is required, and either UsersFile or Insecure.
type SenderConfig struct {
	Log string
	// UsersFile has a line NAME:SECRET for each user. A secret is a password, or a SCRAM verifier
	// as in pg_authid. Insecure admits everybody instead.
	UsersFile string
	Insecure  bool
	// CertFile and KeyFile, if set, make TLS mandatory. All files are read for each connection.
	CertFile, KeyFile string
	// PlainText lets a Sender without TLS serve other hosts. Whoever can watch the network then
	// reads the database, even if the log is encrypted.
	PlainText bool
	// MaxClients limits the sessions. Each may buffer 64 MiB while it catches up.
	MaxClients int
	// Logger receives messages for operators. Nil means slog.Default().
	Logger *slog.Logger
}

// Sender streams a log's committed WAL to standbys and to pg_receivewal, as a primary would. It
// keeps no state, and needs no slots: the log's retention decides how far back a client can start.
type Sender struct {
	config   SenderConfig
	login    login.Config
	logger   *sparselog.Logger
	sessions chan struct{}
}

// NewSender checks the configuration and its files.
func NewSender(config SenderConfig) (*Sender, error) {
	switch {
	case (config.UsersFile == "") != config.Insecure:
		return nil, errors.New("WAL reveals the whole database, so name either a file of users (--users) or --no-login")
	case (config.CertFile == "") != (config.KeyFile == ""):
		return nil, errors.New("TLS needs both a certificate (--ssl-cert) and its key (--ssl-key)")
	case config.CertFile != "" && config.PlainText:
		return nil, errors.New("TLS (--ssl-cert) and plain text (--insecure) cannot be combined")
	case config.MaxClients < 0:
		return nil, errors.New("the number of clients must be positive")
	}
	s := &Sender{config: config, sessions: make(chan struct{}, cmp.Or(config.MaxClients, DefaultMaxClients)),
		logger: sparselog.New(cmp.Or(config.Logger, slog.Default()).With("log", config.Log))}
	if config.UsersFile != "" {
		s.login.Users = s.readUsers
		if _, err := s.readUsers(); err != nil {
			return nil, err
		}
	}
	if config.CertFile != "" {
		s.login.Certificate = s.readCertificate
		if _, err := s.readCertificate(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *Sender) readUsers() (login.Users, error) {
	text, err := input.ReadFile(s.config.UsersFile)
	if err != nil {
		return nil, err
	}
	users, warnings, err := login.ParseUsers(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.config.UsersFile, err)
	}
	for _, warning := range warnings {
		s.logger.Repeat(slog.LevelWarn, warning, "check the file of users", "file", s.config.UsersFile,
			"reason", warning)
	}
	return users, nil
}

func (s *Sender) readCertificate() (*tls.Certificate, error) {
	chain, chainErr := input.ReadCredentials(s.config.CertFile)
	key, keyErr := input.ReadCredentials(s.config.KeyFile)
	if err := cmp.Or(chainErr, keyErr); err != nil {
		return nil, err
	}
	certificate, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", s.config.CertFile, s.config.KeyFile, err)
	}
	return &certificate, nil
}

// Serve accepts clients until ctx ends, and then closes the listener and returns nil. Without TLS
// or SenderConfig.PlainText, it closes a listener that other hosts can reach at once, and returns
// ErrExposed.
func (s *Sender) Serve(ctx context.Context, client *btrlog.Client, listener net.Listener) error {
	if err := s.checkExposure(listener.Addr()); err != nil {
		return errors.Join(err, listener.Close())
	}
	if s.config.PlainText && !isLocal(listener.Addr()) {
		s.logger.Repeat(slog.LevelWarn, "", "WAL is served without TLS: whoever can watch the network reads it")
	}
	ctx = retry.HideCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	connections := make(chan struct{}, cap(s.sessions)+maxLogins)
	for {
		connections <- struct{}{}
		socket, err := listener.Accept()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		case err != nil: // for example, too many open files
			s.logger.Repeat(slog.LevelWarn, "", "cannot accept a client", "error", err)
			_ = retry.Sleep(ctx, tickEvery) // The loop ends with ctx.
			<-connections
			continue
		}
		wg.Go(func() {
			defer func() { <-connections }()
			err := s.serve(ctx, client, socket)
			if err != nil && ctx.Err() == nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
				s.logger.Repeat(slog.LevelWarn, sqlState(err), "a session has failed",
					"client", socket.RemoteAddr().String(), "error", err)
			}
		})
	}
}

func (s *Sender) serve(ctx context.Context, client *btrlog.Client, socket net.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	if err := socket.SetDeadline(time.Now().Add(queryTimeout)); err != nil {
		return err
	}
	c, err := login.Accept(socket, s.login)
	if err != nil {
		return err
	}
	select {
	case s.sessions <- struct{}{}:
		defer func() { <-s.sessions }()
		err = (&session{Sender: s, Conn: c, client: client}).run(ctx)
	default:
		err = login.Fatal(stateTooManyConnections, "btrlog pg serve has %d clients; raise --max-clients",
			cap(s.sessions))
	}
	c.Refuse(err)
	return err
}

// session answers the commands of one client ("Streaming Replication Protocol" in PostgreSQL's
// manual).
type session struct {
	*Sender
	*login.Conn
	client *btrlog.Client
	log    *Snapshot // the latest one
}

// commandError ends a command, but not its session.
func commandError(state, format string, args ...any) error {
	return &pgconn.PgError{Severity: "ERROR", Code: state, Message: fmt.Sprintf(format, args...)}
}

func (s *session) refresh(ctx context.Context) error {
	log, err := OpenSnapshot(ctx, s.client.AcceptingLag(), s.config.Log) // a standby waits for the rest
	switch {
	case err != nil:
		return login.Fatal(stateNotReady, "cannot read the log: %v", err)
	case len(log.end.Extents) == 0:
		return login.Fatal(stateNotReady, "log %q has no WAL yet; start 'btrlog pg run'", s.config.Log)
	case s.log != nil && s.log.info.ID != log.info.ID:
		return login.Fatal(stateNotReady, "log %q was deleted and created again", s.config.Log)
	}
	s.log = log
	return nil
}

func (s *session) settings() map[string]string {
	id := s.log.Identity()
	return map[string]string{
		"server_version": fmt.Sprint(id.Major, ".0 (btrlog)"), "integer_datetimes": "on",
		"server_encoding": "UTF8", "client_encoding": "UTF8", "standard_conforming_strings": "on",
		"DateStyle": "ISO, MDY", "in_hot_standby": "off", "default_transaction_read_only": "off",
		"wal_segment_size": fmt.Sprint(id.SegmentBytes>>20, "MB"), "wal_block_size": fmt.Sprint(id.PageBytes),
		"data_directory_mode": "0700",
	}
}

func (s *session) run(ctx context.Context) error {
	if err := s.Socket.SetDeadline(time.Time{}); err != nil {
		return err
	}
	if !slices.Contains([]string{"true", "on", "yes", "1"}, strings.ToLower(s.Parameters["replication"])) {
		return login.Fatal(stateUnsupported, "btrlog pg serve only streams WAL, and runs no SQL; add replication=true")
	}
	if err := s.refresh(ctx); err != nil {
		return err
	}
	for name, value := range s.settings() {
		s.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}
	for {
		s.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if err := cmp.Or(s.Socket.SetDeadline(time.Now().Add(clientTimeout)), s.Flush()); err != nil {
			return err
		}
		message, err := s.Receive()
		switch m := message.(type) {
		case nil:
			return err
		case *pgproto3.Terminate:
			return nil
		case *pgproto3.Query:
			err = s.execute(ctx, m.String)
		default:
			err = login.Fatal(stateUnsupported, "a replication connection takes only simple queries")
		}
		if e := (*pgconn.PgError)(nil); errors.As(err, &e) && e.Severity == "ERROR" {
			s.Refuse(err)
		} else if err != nil {
			return err
		}
	}
}

// startCommand ignores a slot, so that a standby needs no other change than its primary_conninfo.
var startCommand = regexp.MustCompile(
	`(?i)^START_REPLICATION (?:SLOT \S+ )?(?:PHYSICAL )?([0-9A-F]+/[0-9A-F]+)(?: TIMELINE (\d+))?$`)

func (s *session) execute(ctx context.Context, command string) error {
	command = strings.Join(strings.Fields(strings.TrimRight(command, "; \t\n")), " ")
	verb, argument, _ := strings.Cut(command, " ")
	switch verb = strings.ToUpper(verb); verb {
	case "IDENTIFY_SYSTEM":
		if err := s.refresh(ctx); err != nil {
			return err
		}
		timeline, end := s.log.End()
		s.sendRow("systemid", s.log.Identity().SystemID, "timeline", timeline, "xlogpos", end, "dbname", nil)
	case "SHOW":
		value, ok := s.settings()[strings.ToLower(argument)]
		if !ok {
			return commandError("42704", "btrlog pg serve has no setting %q", argument)
		}
		s.sendRow(argument, value)
	case "TIMELINE_HISTORY":
		n, err := strconv.ParseUint(argument, 10, 32)
		if err != nil || n < 2 || Timeline(n) > s.log.end.last().Timeline {
			return commandError(stateFileRemoved, "log %q has no history file for timeline %s", s.config.Log, argument)
		}
		s.sendRow("filename", fmt.Sprintf("%08X.history", n), "content",
			string(s.log.historyOrPlaceholder(Timeline(n))))
	case "START_REPLICATION":
		parts := startCommand.FindStringSubmatch(command)
		if parts == nil {
			return commandError(stateUnsupported,
				"btrlog pg serve knows only START_REPLICATION PHYSICAL LSN [TIMELINE N]")
		}
		from, errLSN := ParseLSN(parts[1])
		timeline, err := strconv.ParseUint(cmp.Or(parts[2], fmt.Sprint(s.log.end.last().Timeline)), 10, 32)
		if err := cmp.Or(errLSN, err); err != nil {
			return commandError("42601", "%v", err)
		}
		if err := s.stream(ctx, Timeline(timeline), from); err != nil {
			return err
		}
	case "READ_REPLICATION_SLOT": // Any slot seems to exist, and has no position. The client chooses one.
		s.sendRow("slot_type", "physical", "restart_lsn", nil, "restart_tli", nil)
	case "BASE_BACKUP":
		return commandError(stateUnsupported, "btrlog pg serve only streams WAL; use 'btrlog pg restore --standby'")
	default:
		return commandError(stateUnsupported, "btrlog pg serve does not support %s; it streams WAL, "+
			"and needs no replication slot", verb)
	}
	s.Send(&pgproto3.CommandComplete{CommandTag: []byte(verb)})
	return nil
}

// sendRow sends a result of one row, given as pairs of a name and a value.
func (s *session) sendRow(pairs ...any) {
	const textOID, bigintOID = 25, 20
	var description pgproto3.RowDescription
	var row pgproto3.DataRow
	for pair := range slices.Chunk(pairs, 2) {
		field := pgproto3.FieldDescription{Name: fmt.Append(nil, pair[0]), DataTypeOID: textOID, DataTypeSize: -1,
			TypeModifier: -1}
		if _, isNumber := pair[1].(Timeline); isNumber {
			field.DataTypeOID = bigintOID
			field.DataTypeSize = 8
		}
		var value []byte
		if pair[1] != nil {
			value = fmt.Append([]byte{}, pair[1])
		}
		description.Fields = append(description.Fields, field)
		row.Values = append(row.Values, value)
	}
	s.Send(&description)
	s.Send(&row)
}
