package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// InitConfig configures Init. Its DSN must name a superuser, unless the role already exists.
type InitConfig struct {
	Source
	// Role is the role of the receivers. The default is DefaultName.
	Role string
	// PasswordFile is where a new role's password is saved. It is needed only to create the role.
	PasswordFile string
	// Move binds the server to the log even if it is bound to another, whose receivers it then
	// refuses. If the log is a copy of that one, it gets the WAL that has come since.
	Move bool
}

// Check validates the configuration. It sends no request.
func (c InitConfig) Check() error {
	return cmp.Or(c.Source.Check(), checkPlainName("role", cmp.Or(c.Role, DefaultName)))
}

// InitResult says what Init created, and what the operator must still configure.
type InitResult struct {
	Server      string   `json:"server"`
	Identity    Identity `json:"identity"`
	CreatedLog  bool     `json:"created_log"`
	CreatedRole bool     `json:"created_role"`
	CreatedSlot bool     `json:"created_slot"`
	// MovedFrom is the name of the log from which Move has taken the server, if any.
	MovedFrom string `json:"moved_from,omitempty"`
	// FormerLogKnows is false if the receivers of that log have yet to record the move there.
	FormerLogKnows bool `json:"former_log_knows,omitempty"`
	// PasswordFile is empty if the role already existed and there is no password file.
	PasswordFile string `json:"password_file,omitempty"`
	// DSN is the connection string for receivers. It contains no password.
	DSN string `json:"dsn"`
	// HBA lists the lines for pg_hba.conf that admit a receiver on this host.
	HBA []string `json:"pg_hba"`
	// Setting is what Protect will set, as a line for postgresql.conf.
	Setting string `json:"setting"`
	// Findings lists the problems that would remain after Setting is applied.
	Findings []Finding `json:"findings"`
}

// Init creates the log, the role and the slot, unless they exist, and binds the server to the log.
// It changes no password, privilege or setting. It is safe to call again, also after a failure.
//
// If the log does not suit the server, Init changes nothing and returns ErrWrongServer or
// ErrWrongLog. That includes an empty log that was opened before, because Init fences no writer.
// Nor does it change anything if a right, a privilege or a free slot is missing.
func Init(ctx context.Context, client *btrlog.Client, config InitConfig) (*InitResult, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	config.Source, config.Role = config.withDefaults(), cmp.Or(config.Role, DefaultName)
	c, err := connectPrimary(ctx, config.DSN, modeControl)
	if err != nil {
		return nil, err
	}
	defer c.close()
	in := initializer{config: config, client: client, conn: c, result: InitResult{Server: c.host.address}}
	if err := in.inspect(ctx); err != nil {
		return nil, err
	}
	if err := in.checkSteps(ctx); err != nil {
		return nil, err
	}
	if err := in.create(ctx); err != nil {
		return nil, err
	}
	if err := in.advise(); err != nil {
		return nil, err
	}
	return &in.result, nil
}

type initializer struct {
	config InitConfig
	client *btrlog.Client
	conn   *conn

	view            *serverView
	hasLog, hasRole bool
	bound           bool // the log is reserved for the server already
	timeline        Timeline
	former          binding // to another log, or zero
	leaves          string  // the ID of that log, if the server takes its later commits elsewhere
	reachesFormer   bool    // Init can record the move in that log
	yields          func(binding) bool
	result          InitResult
}

// inspect finds out what exists and whether it is usable. It changes nothing.
func (in *initializer) inspect(ctx context.Context) error {
	server, err := in.conn.identify(ctx)
	if err != nil {
		return err
	}
	in.result.Identity, in.timeline = server.Identity, server.timeline
	if in.view, err = in.conn.view(ctx, in.config.Slot); err != nil {
		return err
	}
	streamed := false
	s := &Snapshot{info: btrlog.LogInfo{Name: in.config.Log}}
	if _, err := in.client.Info(ctx, in.config.Log); err == nil {
		if s, err = OpenSnapshot(ctx, in.client, in.config.Log); err != nil {
			return err
		}
		if err := cmp.Or(s.Identity().Admits(server.Identity), own.CheckRetention(s.info)); err != nil {
			return err
		}
		in.hasLog, streamed = true, len(s.Timelines()) > 0
		in.bound = s.Identity() != Identity{}
	} else if !errors.Is(err, btrlog.ErrNotFound) {
		return err
	}
	if err := in.checkBinding(ctx, s); err != nil {
		return err
	}
	if slot := in.view.Slot; slot != nil && (!slot.Physical || slot.PID != 0 && !streamed && !in.config.Move) {
		return fmt.Errorf("slot %q on %s belongs to another program or log; choose another --slot and --name",
			in.config.Slot, in.conn.host.address)
	}
	rows, err := in.conn.query(ctx, "SELECT rolcanlogin AND (rolreplication OR rolsuper) "+
		"FROM pg_catalog.pg_roles WHERE rolname = '"+in.config.Role+"'")
	if in.hasRole = len(rows) > 0; in.hasRole && rows[0][0] != "t" {
		return fmt.Errorf("role %q exists but may not replicate; "+
			"run ALTER ROLE %[1]q LOGIN REPLICATION, or choose another --role", in.config.Role)
	}
	return err
}

func (in *initializer) create(ctx context.Context) (err error) {
	if !in.hasLog {
		_, err := asPostgres(in.client).Create(ctx, in.config.Log, btrlog.LogOptions{Positions: true})
		if err != nil && !errors.Is(err, btrlog.ErrExists) {
			return err
		}
		in.result.CreatedLog = err == nil
	}
	if err := bind(ctx, in.client, in.config.Log, in.result.Identity); err != nil {
		return err
	}
	if !in.hasRole {
		if err := in.createRole(ctx); err != nil {
			return fmt.Errorf("create role %q: %w", in.config.Role, err)
		}
		in.result.CreatedRole = true
	}
	if err := in.bindServer(ctx); err != nil {
		return err
	}
	// The slot comes last. Otherwise a failure could leave behind a slot that fills the disk.
	_, in.result.CreatedSlot, err = in.conn.ensureSlot(ctx, in.config.Slot)
	return err
}

func (in *initializer) createRole(ctx context.Context) error {
	// The file comes first. In the other order, a crash would lose the only copy of the password.
	password, err := ensurePassword(in.config.PasswordFile, in.config.Role)
	if err != nil {
		return fmt.Errorf("%w; choose another --passfile", err)
	}
	verifier, err := scramVerifier(password)
	if err != nil {
		return err
	}
	// The server may already be waiting for the receiver, which cannot log in without this role.
	if _, err := in.conn.query(ctx, "SET synchronous_commit = local"); err != nil {
		return err
	}
	_, err = in.conn.query(ctx, createRoleStatement(in.config.Role, "'"+verifier+"'"))
	return err
}

func (in *initializer) advise() error {
	names, err := in.view.syncNames()
	if err != nil {
		return err
	}
	names = names.adding(in.config.Name)
	exam := serverExam{examiner: examiner{Source: in.config.Source, server: in.result.Server}, view: in.view}
	exam.checkCommits()
	exam.checkDurability()
	exam.checkCapacity()
	exam.checkNames(names)
	r := &in.result
	r.Findings = exam.problems()
	r.Setting, r.HBA = names.line(), in.view.hbaLines(in.conn.host.config.Database, in.config.Role)
	if _, err := os.Stat(in.config.PasswordFile); err == nil {
		r.PasswordFile = in.config.PasswordFile
	}
	r.DSN, err = receiverDSN(in.config.DSN, in.config.Role, r.PasswordFile)
	return err
}

// These patterns match the parameters that say how to verify the server.
var (
	trustKeywords = regexp.MustCompile(`(?:^|\s)` + trustKeys + `\s*=\s*('(?:\\.|[^'])*'|(?:\\.|\S)+)`)
	trustQueries  = regexp.MustCompile(`[?&]` + trustKeys + `=([^&]*)`)
)

const trustKeys = `(service|sslmode|sslrootcert|channel_binding)`

// receiverDSN keeps the hosts and the TLS requirements of a DSN, and replaces its credentials.
func receiverDSN(dsn, role, passwordFile string) (string, error) {
	hosts, err := parseHosts(dsn)
	if err != nil {
		return "", err
	}
	var names, ports, pairs []string
	for _, h := range hosts {
		names, ports = append(names, h.config.Host), append(ports, strconv.Itoa(int(h.config.Port)))
	}
	add := func(key, value string) {
		if strings.ContainsAny(value, " \t'\\") {
			value = "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
		}
		if value != "" {
			pairs = append(pairs, key+"="+value)
		}
	}
	add("host", strings.Join(names, ","))
	add("port", strings.Join(ports, ","))
	add("dbname", hosts[0].config.Database)
	add("user", role)
	add("passfile", passwordFile)
	for _, match := range trustKeywords.FindAllStringSubmatch(dsn, -1) {
		pairs = append(pairs, match[1]+"="+match[2])
	}
	for _, match := range trustQueries.FindAllStringSubmatch(dsn, -1) {
		value, err := url.PathUnescape(match[2])
		if err != nil {
			return "", err
		}
		add(match[1], value)
	}
	return strings.Join(pairs, " "), nil
}
