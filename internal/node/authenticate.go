package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/renew"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/proxy"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// proof is a credential as it was presented, and the result of verifying it. It is immutable.
type proof struct {
	token    string
	chain    []*x509.Certificate
	material *auth.Material // the trusted keys at that time
	identity *auth.Identity
}

// verify returns a proof for the same credential that is valid under the current files.
func (n *Node) verify(p *proof) (*proof, error) {
	m := n.security.files.Current()
	if p.material == m {
		return p, nil
	}
	next := &proof{token: p.token, chain: p.chain, material: m}
	var err error
	if p.token != "" {
		next.identity, err = m.VerifyToken(p.token, n.cfg.Tokens, time.Now())
	} else {
		next.identity, err = m.VerifyChain(p.chain, x509.ExtKeyUsageClientAuth, time.Now())
	}
	return next, err
}

// verifyOrFetch is like verify, but asks the issuer before it refuses a token with an unknown key.
func (n *Node) verifyOrFetch(ctx context.Context, p *proof) (*proof, error) {
	next, err := n.verify(p)
	if err == nil {
		return next, nil
	}
	var unknown *auth.UnknownKey
	if !errors.As(err, &unknown) {
		return nil, err
	}
	if err := n.security.keys.Await(ctx, unknown, func() bool {
		_, err := n.verify(p)
		return !errors.As(err, new(*auth.UnknownKey))
	}); err != nil {
		return nil, err
	}
	return n.verify(p)
}

// Context keys. A connection remembers its last proof, because verification takes 0.1 ms.
type (
	proofKey  struct{}
	callerKey struct{}
)

func rememberProof(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, proofKey{}, new(atomic.Pointer[proof]))
}

// callerOf returns the sender of a request that has passed the checks in the method guarded. It is
// nil for an anonymous sender, which may do anything.
func callerOf(r *http.Request) *caller {
	by, _ := r.Context().Value(callerKey{}).(*caller)
	return by
}

var errNoPolicy = errors.New("the node is starting: it has not read the access policy yet")

// authenticate returns the sender of a request, or nil if the node accepts it without credentials.
func (n *Node) authenticate(r *http.Request) (*caller, error) {
	s := n.security
	if s.files == nil {
		return nil, nil
	}
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if r.TLS == nil || token == "" && len(r.TLS.PeerCertificates) == 0 {
		if s.mode == AuthTransitional {
			return nil, nil
		}
		advice := "pass --credentials, or set Config.Credentials"
		if r.URL.Path == dashboard.Path {
			advice = "run 'btrlog dashboard --credentials DIR', and open the URL that it prints"
		}
		return nil, auth.Refuse(auth.NoCredentials, "this node requires TLS and a certificate or token; %s", advice)
	}
	remembered := r.Context().Value(proofKey{}).(*atomic.Pointer[proof])
	p := remembered.Load()
	if p == nil || p.token != token {
		p = &proof{token: token, chain: r.TLS.PeerCertificates}
	}
	p, err := n.verifyOrFetch(r.Context(), p)
	if err != nil {
		return nil, err
	}
	remembered.Store(p)
	by := &caller{node: n, proof: p, from: r.RemoteAddr}
	by.client, _ = strconv.ParseUint(r.Header.Get(wire.ClientHeader), 16, 64) // zero is just another client
	policy := s.policy.Load()
	if policy == nil {
		if p.identity.Has(auth.Monitor) && (r.URL.Path == IdentityPath || r.URL.Path == MetricsPath) {
			return by, nil // during startup, these paths reveal only the node's progress
		}
		return nil, errNoPolicy
	}
	if err := policy.Admits(p.identity, time.Now()); err != nil {
		return nil, err
	}
	s.reserved.Seen(p.identity)
	by.account = s.tenants.account(&p.identity.Grant, len(n.threads), n.clock())
	return by, nil
}

// access describes who may use a path.
type access struct {
	// needs is a set of operations. The caller's grant must include at least one of them. Zero
	// admits any credential.
	needs auth.Ops
	// logs is set for paths that give access to logs. The handler checks each log against the
	// grant.
	logs bool
}

// refuseBrowser returns an error if a browser has sent the request. Any web page can make a browser
// send requests, even to a node on loopback.
func refuseBrowser(r *http.Request) error {
	if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
		return auth.Refuse(auth.Browser, "this path is not for browsers")
	}
	return nil
}

// checkingHosts refuses foreign host names, unless the node demands credentials. The health checks
// are open on every node, because load balancers send any name.
func (s *security) checkingHosts(
	cfg *Config, deny func(http.ResponseWriter, *http.Request, error), next http.Handler,
) http.Handler {
	if s.mode == AuthRequired {
		return next
	}
	guard := hostguard.New(s.mode != AuthLoopback, cfg.Listen, cfg.Advertise)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := guard.Check(r); err != nil && r.URL.Path != HealthPath && r.URL.Path != ReadyPath {
			deny(w, r, auth.Refuse(auth.Browser, "%v", err))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// guarded refuses requests that may not use the path, before any of their body is read.
func (n *Node) guarded(a access, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		by, err := n.authenticate(r)
		if err == nil && a.logs {
			err = refuseBrowser(r)
		}
		switch {
		case err != nil:
		case by == nil && n.security.mode == AuthTransitional:
			n.security.anonymous.Add(1)
			host, _, _ := net.SplitHostPort(r.RemoteAddr)
			n.log.Repeat(slog.LevelWarn, host, "accepted a caller without credentials; "+
				"it will be refused when authentication is required", "from", host, "path", r.URL.Path)
		case by == nil:
		case a.needs != 0 && !by.identity.Has(a.needs):
			err = by.identity.Forbid("use " + r.URL.Path)
		case a.logs:
			err = n.checkPolicyAge(by)
		}
		if err != nil {
			n.deny(w, r, err)
			return
		}
		if n.guard.refuseStranger(w, r) {
			return
		}
		if by != nil {
			r = r.WithContext(proxy.WithCaller(context.WithValue(r.Context(), callerKey{}, by), by))
			r.Body = &guardedBody{r.Body, n, by.proof}
		}
		if by != nil && by.identity.Node {
			n.security.retireIfRenewed(w, r)
		}
		h(w, r)
	}
}

// guardedBody fails once its sender's credential is no longer valid. A body may take hours to
// arrive, so someone with a stolen credential could otherwise begin a write before a revocation and
// finish it afterwards.
type guardedBody struct {
	io.ReadCloser
	node  *Node
	proof *proof
}

func (b *guardedBody) Read(into []byte) (int, error) {
	n, err := b.ReadCloser.Read(into)
	p, refusal := b.node.verify(b.proof)
	if policy := b.node.security.policy.Load(); refusal == nil && policy != nil {
		refusal = policy.Admits(p.identity, time.Now())
	}
	if refusal != nil {
		return 0, refusal // drop the bytes read, or they could complete the body
	}
	b.proof = p
	return n, err
}

// checkPolicyAge refuses new clients while the node cannot read the policy, because their
// credentials may have been revoked. Clients that already have a session continue, so an outage of
// the object store does not stop any writer.
func (n *Node) checkPolicyAge(by *caller) error {
	age := n.policyAge()
	if age < stalePolicies*n.cfg.PolicyEvery || by.identity.Node || by.identity.Has(auth.Admin) ||
		n.security.sessions.has(by.identity) {
		return nil
	}
	return auth.Refuse(auth.StalePolicy, "the node has not been able to read the access policy for %v, "+
		"so it admits no new clients; check its object store", age.Round(time.Second))
}

// deny counts a refusal and sends it.
func (n *Node) deny(w http.ResponseWriter, r *http.Request, err error) {
	n.countRefusal(err, r.RemoteAddr)
	n.explain(w, err)
}

// explain sends a refusal. It uses the store's protocol on every path, so that clients need only
// one way to read a refusal.
func (n *Node) explain(w http.ResponseWriter, err error) {
	kind := objstore.ErrDenied
	if err == errNoPolicy || err == renew.ErrPending {
		kind = objstore.ErrUnavailable
	}
	httpstore.Refuse(w, proxy.Refusal(kind, err))
}

func (n *Node) countRefusal(err error, from string) {
	var r *auth.Refusal
	if errors.As(err, &r) {
		n.security.denied[r.Reason].Add(1)
		n.log.Repeat(slog.LevelWarn, r.Reason.String(), "refused a request", "reason", r.Reason.String(),
			"from", from, "error", err)
	}
}

// tlsListener serves TLS and plain HTTP on one port. Plain HTTP is needed for health checks, for
// transitional mode, and for the message that tells a client to use credentials.
type tlsListener struct {
	net.Listener
	config *tls.Config

	accepted chan accepted
	ctx      context.Context // ends with Close
	stop     context.CancelFunc
	running  sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

func listenTLS(inner net.Listener, config *tls.Config) net.Listener {
	l := &tlsListener{Listener: inner, config: config, accepted: make(chan accepted)}
	l.ctx, l.stop = context.WithCancel(context.Background())
	l.running.Go(func() {
		for l.ctx.Err() == nil {
			if c, err := inner.Accept(); err != nil {
				l.deliver(accepted{err: err}) // the server decides whether to go on
			} else {
				l.running.Go(func() { l.sniff(c) }) // a silent client must not hold up the others
			}
		}
	})
	return l
}

func (l *tlsListener) sniff(c net.Conn) {
	const tlsHandshake = 0x16
	stop := context.AfterFunc(l.ctx, func() { c.Close() })
	first := make([]byte, 1)
	err := c.SetReadDeadline(time.Now().Add(headerTimeout))
	if err == nil {
		_, err = c.Read(first)
	}
	if !stop() || err != nil || c.SetReadDeadline(time.Time{}) != nil {
		c.Close()
		return
	}
	c.(*boundConn).unread = first
	if first[0] == tlsHandshake {
		c = tls.Server(c, l.config)
	}
	l.deliver(accepted{conn: c})
}

func (l *tlsListener) deliver(a accepted) {
	select {
	case l.accepted <- a:
	case <-l.ctx.Done():
		if a.conn != nil {
			a.conn.Close()
		}
	}
}

func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case a := <-l.accepted:
		return a.conn, a.err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l *tlsListener) Close() error {
	l.stop()
	err := l.Listener.Close()
	l.running.Wait()
	return err
}
