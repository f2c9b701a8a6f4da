package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/auth/renew"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/node/reserved"
)

// docs/SECURITY.md describes the model. On a node it has these parts:
//
//	authenticate.go   who sent an HTTP request, and which paths it may use
//	renewal.go        how peers get the node's new certificate
//	sessions.go       who sent a packet
//	authorize.go      what a sender may do to a log, on the shard's thread
//	package reserved  what needs the right "mirror"
//	tenants.go        quotas
//	package proxy     what a sender may do to the object store

// ErrNoCredentials means that a node refused to start because it has no credentials.
var ErrNoCredentials = errors.New("anyone who can reach the node would own every log; " +
	"give it credentials, or declare it insecure")

const (
	// securityEvery is how often the node checks its files, its sessions and its tenants' usage.
	securityEvery = time.Second
	// policyTimeout bounds one read of the policy. With this bound and the default
	// Config.PolicyEvery, a revocation takes effect within a minute even if two reads hang.
	policyTimeout = 10 * time.Second
	// stalePolicies is the number of Config.PolicyEvery intervals without a successful read after
	// which the policy counts as stale. With the default interval, that is ten minutes.
	stalePolicies = 60
)

// security holds a node's credentials, policy and sessions.
type security struct {
	mode     AuthMode
	files    *auth.Files // nil without credentials; all fields below are then unused
	audit    *audit.Log
	keys     *renew.Renewer
	reserved *reserved.Guard
	verified atomic.Pointer[auth.Material] // the last version that passed checkOwnCertificate

	policy   atomic.Pointer[meta.PolicyRecord] // nil until the node has joined its cluster
	policyAt atomic.Int64                      // when the policy was last read, by Node.clock
	sessions sessionTable
	tenants  tenantTable

	// auditCalls keeps requests from waiting for an audit log whose disk hangs.
	auditCalls timelimit.Calls
	// promises carries audit events from the shards' threads, which must not write files.
	promises chan audit.Event

	denied                   [auth.ReasonEnd]atomic.Uint64
	anonymous, auditFailures atomic.Uint64
}

// clock is the time base of packages seal and quota.
func (n *Node) clock() time.Duration { return time.Duration(n.now()) }

// loadCredentials sets the mode, and checks that the node's certificate will be accepted.
func (s *security) loadCredentials(cfg *Config, listen *net.UDPAddr) (err error) {
	if cfg.Credentials == "" {
		switch {
		case cfg.Transitional:
			return errors.New("node: transitional authentication needs credentials")
		case cfg.Insecure:
			s.mode = AuthInsecure
		case listen.IP.IsLoopback():
			s.mode = AuthLoopback
		default:
			return fmt.Errorf("node: refusing to listen on %s: %w", cfg.Listen, ErrNoCredentials)
		}
		return nil
	}
	if cfg.Insecure {
		return errors.New("node: it cannot both have credentials and be insecure; use transitional authentication")
	}
	if s.mode = AuthRequired; cfg.Transitional {
		s.mode = AuthTransitional
	}
	if s.files, err = auth.OpenNodeFiles(cfg.Credentials, string(cfg.ID)); err == nil {
		err = s.checkOwnCertificate(s.files.Current())
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	s.sessions.init()
	s.promises = make(chan audit.Event, 4096)
	return nil
}

// issuerKeysName is the file in the data directory that holds the last fetched keys, so that the
// node can restart while an issuer is down.
const issuerKeysName = "issuer-keys.json"

func (n *Node) newKeyRenewer() *renew.Renewer {
	fetch := n.cfg.FetchKeys
	if fetch == nil {
		fetch = func(context.Context, auth.Discovery) ([]byte, error) { return nil, errors.ErrUnsupported }
	}
	saved, _ := os.ReadFile(filepath.Join(n.dir.Home, issuerKeysName)) // without it, the issuers must answer
	return renew.New(renew.Config{Files: n.security.files, Fetch: fetch, Saved: saved, Logger: n.cfg.Logger,
		Save: func(text []byte) error { return n.dir.WriteFile(issuerKeysName, text) }})
}

func (n *Node) newReservedGuard(background context.Context) *reserved.Guard {
	spawn := func(read func(context.Context)) {
		if background.Err() != nil {
			return
		}
		n.background.Go(func() {
			ctx, cancel := n.storeContext(background, lookupTimeout+maxLookupExtra)
			defer cancel()
			read(ctx)
		})
	}
	return reserved.New(reserved.Config{Catalog: n.catalog, Now: time.Now, Spawn: spawn})
}

// checkOwnCertificate returns an error unless the node's own CA bundle accepts its certificate.
func (s *security) checkOwnCertificate(m *auth.Material) error {
	var chain []*x509.Certificate
	for _, der := range m.Certificate.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("credentials in %s: %w", s.files.Dir(), err)
		}
		chain = append(chain, c)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := m.VerifyChain(chain, usage, time.Now()); err != nil {
			return fmt.Errorf("credentials in %s: %w", s.files.Dir(), err)
		}
	}
	return nil
}

// startSecurity opens the audit log and reads the policy. Clients are admitted only afterwards.
// Otherwise a restart would let a revoked credential in.
func (n *Node) startSecurity(ctx context.Context) (err error) {
	s := n.security
	if err := n.rememberMode(); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	switch s.mode {
	case AuthInsecure:
		n.cfg.Logger.Warn("the node is insecure: anyone who can reach it can read, change and delete every log")
	case AuthTransitional:
		n.cfg.Logger.Warn("authentication is transitional: callers without credentials can still do anything")
	}
	if s.files == nil {
		return n.refuseSecuredCluster(ctx)
	}
	path := n.cfg.AuditLog
	if path == "" {
		path = filepath.Join(n.dir.Home, "audit.log")
	}
	if s.audit, err = audit.Open(path, audit.FileBytes); err == nil {
		err = n.readPolicy(ctx)
	}
	if err == nil {
		err = checkPolicyNote(n.dir, s.policy.Load().Revision > 0)
	}
	if err == nil && s.policy.Load().Revision == 0 {
		err = n.catalog.CreatePolicy(ctx) // from now on, its absence means that it was lost
	}
	if err == nil {
		err = notePolicy(n.dir)
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	return nil
}

// refuseSecuredCluster keeps a new node without credentials out of a cluster that has had some. It
// would serve all logs to every local user. A node that has served goes on, because a cluster gets
// its credentials one node at a time.
func (n *Node) refuseSecuredCluster(ctx context.Context) error {
	if n.security.mode != AuthLoopback || n.guard.keeper.Dir.Start != "" {
		return nil
	}
	policy, err := n.catalog.LoadPolicy(ctx)
	if err == nil && policy.Revision > 0 {
		err = fmt.Errorf("the cluster has a policy for credentials, and this new node has none: %w", ErrNoCredentials)
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	return nil
}

// securedName is an empty file in the data directory of a node that runs with credentials.
const securedName = "secured"

// rememberMode keeps a node that has run with credentials from accidentally starting without them.
// Even on loopback, such a node would give every local user control of a secured cluster.
func (n *Node) rememberMode() error {
	for _, dir := range n.dir.Working() { // any of them may be the only one left
		path := filepath.Join(dir, securedName)
		_, err := os.Stat(path)
		switch secured := err == nil; {
		case n.security.files != nil && !secured:
			err = os.WriteFile(path, nil, 0o600)
		case secured && n.security.mode == AuthLoopback:
			err = fmt.Errorf("%s was last used with credentials, so the node refuses to start without: %w",
				dir, ErrNoCredentials)
		case secured && n.security.mode == AuthInsecure:
			err = os.Remove(path)
		default:
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *security) close() error {
	if s.audit == nil {
		return nil
	}
	return s.audit.Close()
}

func (n *Node) readPolicy(ctx context.Context) error {
	s := n.security
	p, err := n.catalog.LoadPolicy(ctx)
	if err != nil {
		return err
	}
	old := s.policy.Load()
	if old != nil && p.Revision == 0 && old.Revision != 0 {
		// An emptied bucket must not undo the revocations.
		return errors.New("access.json has vanished from the object store; restore it")
	}
	if old != nil && p.Revision == 1 && old.Revision > 1 && p.Updated.After(old.Updated) {
		return errors.New("access.json has vanished from the object store, and was begun anew without its " +
			"revocations; restore it, or restart the node to accept the new one")
	}
	s.policyAt.Store(int64(n.clock()))
	if old != nil && old.Write == p.Write {
		return nil
	}
	s.tenants.apply(&p.Policy, n.clock()) // first, because the next line admits clients
	s.policy.Store(&p)
	if old != nil { // this also covers changes by clients that bypass the nodes
		n.record(audit.Event{Action: audit.ApplyRights, Detail: strings.Join(p.Changes(&old.Policy), "; ")})
	}
	return nil
}

func (n *Node) policyAge() time.Duration {
	return n.clock() - time.Duration(n.security.policyAt.Load())
}

// watchPolicy rereads the policy. It is separate from keepSecure, because the store may hang.
func (n *Node) watchPolicy(ctx context.Context) {
	for retry.Sleep(ctx, n.cfg.PolicyEvery) == nil {
		read, cancel := context.WithTimeout(ctx, policyTimeout)
		err := n.readPolicy(read)
		if err == nil && n.catalog.Level() < release.Newest { // finalizing changes what the node refuses
			_, err = n.catalog.LoadCluster(read)
		}
		cancel()
		if err != nil && ctx.Err() == nil {
			n.log.Repeat(slog.LevelWarn, "", "cannot read the access policy; the last one stays in force",
				"age", n.policyAge().Round(time.Second), "error", err)
		}
	}
}

// keepSecure does the periodic work, and writes the shards' audit events.
func (n *Node) keepSecure(ctx context.Context) {
	s := n.security
	ticker := time.NewTicker(min(securityEvery, n.cfg.PolicyEvery))
	defer ticker.Stop()
	for {
		select {
		case e := <-s.promises:
			n.record(e)
			continue
		case <-ticker.C:
		case <-ctx.Done():
			for len(s.promises) > 0 {
				n.record(<-s.promises)
			}
			return
		}
		n.sweepSessions()
		n.measureTenants()
		for _, warning := range n.credentialWarnings() {
			n.log.Repeat(slog.LevelWarn, warning, "credentials need attention", "problem", warning)
		}
		n.auditFailed(s.auditCalls.Do(n.cfg.StuckAfter/2, s.audit.Sync))
	}
}

// credentialWarnings lists what an operator must fix before it causes an outage.
func (n *Node) credentialWarnings() (warnings []string) {
	s := n.security
	m := s.files.Current()
	// The node uses a new CA bundle even if it lacks the CA of the node's own certificate. That CA
	// may have been removed because its key was stolen.
	if s.verified.Load() != m {
		// Ignore the error for an expired certificate. Its text would change every second, and
		// Expiries already reports the expiry.
		if err := s.checkOwnCertificate(m); err != nil && time.Now().Before(m.Certificate.Leaf.NotAfter) {
			warnings = append(warnings, err.Error())
		} else {
			s.verified.Store(m)
		}
	}
	for _, e := range m.Expiries() {
		if e.Soon(time.Now()) {
			warnings = append(warnings, fmt.Sprintf("the %s in %s is valid only until %s; replace it",
				e.What, s.files.Dir(), e.Until.UTC().Format(time.RFC3339)))
		}
	}
	if err := s.files.Problem(); err != nil {
		warnings = append(warnings, fmt.Sprintf("%v; the node keeps using the last valid files", err))
	}
	return warnings
}

// invalid returns why others must refuse the node's credentials, or nil. It takes no lock of the
// node.
func (s *security) invalid(now time.Time) error {
	if s.files == nil {
		return nil
	}
	m := s.files.Current()
	for _, e := range m.Expiries() {
		if e.What != string(auth.Token) && now.After(e.Until) {
			return auth.Refuse(auth.Expired, "the %s in %s expired at %s; replace it", e.What, s.files.Dir(),
				e.Until.UTC().Format(time.RFC3339))
		}
	}
	id, err := auth.IdentityOf(m.Certificate.Leaf)
	if policy := s.policy.Load(); err == nil && policy != nil {
		err = policy.Admits(id, now)
	}
	return err
}

// record writes an audit event. If the write fails, the audited action still proceeds, because a
// takeover must work on a full disk (R15), and beside one that hangs. The event then goes to the
// node's log instead.
func (n *Node) record(e audit.Event) {
	if e.Node = string(n.cfg.ID); e.Time.IsZero() {
		e.Time = time.Now().UTC()
	}
	write := func() error { return n.security.audit.Write(e) }
	if err := n.security.auditCalls.Do(n.cfg.StuckAfter/4, write); err != nil {
		n.auditFailed(err)
		n.cfg.Logger.Warn("audit event", "action", e.Action, "log", e.Log, "detail", e.Detail, "subject", e.Subject,
			"credential", e.Credential, "from", e.From, "failure", e.Failure)
	}
}

func (n *Node) auditFailed(err error) {
	if err != nil {
		n.security.auditFailures.Add(1)
		n.log.Repeat(slog.LevelError, "", "cannot write the audit log", "error", err)
	}
}

func (n *Node) serveAudit(w http.ResponseWriter, _ *http.Request) {
	if n.security.audit == nil {
		http.Error(w, "a node without credentials keeps no audit log", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/jsonl")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(10 * bodyTimeout))
	if _, err := n.security.audit.WriteTo(w); err != nil {
		panic(http.ErrAbortHandler) // a truncated log must not look complete
	}
}

// peerTransport adds the node's certificate to requests for other nodes.
func (n *Node) peerTransport(base *http.Transport) peerTransport {
	base.DialContext = n.cfg.Shortcuts.Dial(n.network)
	lifesign.Require(base)
	p := peerTransport{node: n, plain: base}
	if n.security.files != nil {
		p.secure = auth.NewTransport(n.security.files, base)
	}
	return p
}

type peerTransport struct {
	node   *Node
	plain  *http.Transport
	secure *auth.Transport // nil without credentials
}

func (p peerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if p.secure == nil {
		return p.plain.RoundTrip(r)
	}
	s := p.node.security
	resp, err := p.secure.RoundTrip(r)
	if errors.Is(err, auth.ErrNoTLS) && s.mode == AuthTransitional { // the peer has not been restarted yet
		if r = r.Clone(r.Context()); r.GetBody != nil {
			if r.Body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
		return p.plain.RoundTrip(r)
	}
	if err != nil {
		return nil, err
	}
	id, err := auth.IdentityOf(resp.TLS.PeerCertificates[0])
	if policy := s.policy.Load(); err == nil && policy != nil {
		err = policy.Admits(id, time.Now())
	}
	if err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

func (p peerTransport) CloseIdleConnections() {
	if p.plain.CloseIdleConnections(); p.secure != nil {
		p.secure.CloseIdleConnections()
	}
}

// securityStatus may be called only after startup.
func (n *Node) securityStatus() report.SecurityStatus {
	s := n.security
	out := report.SecurityStatus{
		Anonymous: s.anonymous.Load(), AuditFailures: s.auditFailures.Load(),
		Denied: map[string]uint64{}, Dropped: map[string]uint64{},
	}
	for r := range auth.ReasonEnd {
		if v := s.denied[r].Load(); v > 0 {
			out.Denied[r.String()] = v
		}
	}
	for _, t := range n.threads {
		out.Anonymous += t.counters.anonymous.Load()
		for d := range seal.DropEnd {
			if v := t.counters.dropped[d].Load(); v > 0 {
				out.Dropped[d.String()] += v
			}
		}
	}
	if s.files != nil {
		out.Warnings, out.Sessions, out.Expires = n.credentialWarnings(), s.sessions.count(), map[string]time.Time{}
		var stale []string
		stale, out.KeyFetchFailures = s.keys.Status()
		out.Warnings = append(out.Warnings, stale...)
		out.LackingMirror = s.reserved.Tolerated()
		out.PolicyRevision, out.PolicyAgeMS = s.policy.Load().Revision, n.policyAge().Milliseconds()
		for _, e := range s.files.Current().Expiries() {
			out.Expires[e.What] = e.Until
		}
	}
	if err := storecount.WaitingCredentials(n.cfg.Store); err != nil {
		out.Warnings = append(out.Warnings, err.Error())
	}
	return out
}
