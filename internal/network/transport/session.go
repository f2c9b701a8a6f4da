package transport

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// A client with credentials seals every packet with the keys of a session. It has one session for
// each node that it sends to. The client sets up a new session before the old one ends, and uses a
// new TLS connection for each set-up. While a node has no session, its messages go by HTTP, so no
// append has to wait for a session.

const (
	// sessionRetry is the pause after a failed attempt to make a session.
	sessionRetry = 250 * protocol.Millisecond
	// keepEvery is how often the client checks its sessions and its credential files.
	keepEvery = 500 * time.Millisecond
	// replacedFor is how long replies are still accepted in a session that was replaced.
	replacedFor = protocol.Time(10 * time.Second)
	// maxSessionBytes bounds a node's description of a session.
	maxSessionBytes = 16 << 10
)

// session is immutable, except for the state in its channels.
type session struct {
	wire.Session
	http           string // where the node was when the session was made
	material       *auth.Material
	channels       []seal.Channels // by shard
	renew, expires protocol.Time
}

// nodeSession holds the current session of a node.
type nodeSession struct {
	current atomic.Pointer[session]
	making  atomic.Bool
	retryAt atomic.Int64
}

// sessionTable finds the session of a received packet.
type sessionTable struct {
	byID atomic.Pointer[map[uint32]*session] // replaced, never changed

	mu    sync.Mutex
	until map[*session]protocol.Time
}

func (t *sessionTable) get(id uint32) *session {
	if m := t.byID.Load(); m != nil {
		return (*m)[id]
	}
	return nil
}

// add starts accepting replies in session s. Replies in the old session, which may be nil, are
// accepted only for a short time longer.
func (t *sessionTable) add(now protocol.Time, s, old *session) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.get(s.ID) != nil { // each node chooses its own ids
		return errors.New("another node has chosen the same session id")
	}
	if t.until == nil {
		t.until = map[*session]protocol.Time{}
	}
	if until, ok := t.until[old]; ok {
		t.until[old] = min(until, now+replacedFor)
	}
	t.until[s] = s.expires
	t.publish(now)
	return nil
}

// expire releases the keys of sessions that have ended.
func (t *sessionTable) expire(now protocol.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, until := range t.until {
		if now >= until {
			t.publish(now)
			return
		}
	}
}

func (t *sessionTable) publish(now protocol.Time) {
	maps.DeleteFunc(t.until, func(_ *session, until protocol.Time) bool { return now >= until })
	byID := make(map[uint32]*session, len(t.until))
	for s := range t.until {
		byID[s.ID] = s
	}
	t.byID.Store(&byID)
}

// keys returns the keys for the shard that the peer's packets go to. The keys are nil if the client
// has no credentials. The boolean result is false if a session is needed but missing. In that case,
// a new session is being set up in the background.
func (p *Peer) keys(now protocol.Time, at *location) (*seal.Channels, bool) {
	port := uint16(0)
	if l := p.lane.Load(); l != nil {
		port = l.port
	}
	return p.endpoint.transport.keys(now, p.Node, at, port)
}

// keys is like Peer.keys for the shard at a port. An unknown port stands for the well-known one.
func (t *Transport) keys(now protocol.Time, n *Node, at *location, port uint16) (*seal.Channels, bool) {
	if t.cfg.Credentials == nil {
		return nil, true
	}
	s := n.session.current.Load()
	if s == nil || now >= s.expires || s.Incarnation != at.incarnation || s.http != at.http {
		t.renew(n, s)
		return nil, false
	}
	return &s.channels[max(0, slices.Index(s.Ports, port))], true
}

// renew replaces the old session, which may be nil, in the background.
func (t *Transport) renew(n *Node, old *session) {
	slot := &n.session
	if int64(t.Now()) < slot.retryAt.Load() || n.location.Load() == nil || slot.making.Swap(true) {
		return
	}
	t.Go(func() {
		defer slot.making.Store(false)
		if slot.current.Load() != old {
			return // another attempt has just succeeded
		}
		s, err := t.makeSession(n, old)
		if err == nil {
			err = t.sessions.add(t.Now(), s, old)
		}
		slot.retryAt.Store(int64(t.Now() + sessionRetry)) // also after success: the node may lie about it
		if err == nil {
			slot.current.Store(s)
		} else if t.ctx.Err() == nil {
			t.cfg.Log.Debug("btrlog: cannot make a session", "node", string(n.ID), "error", err)
		}
	})
}

func (t *Transport) makeSession(n *Node, old *session) (*session, error) {
	s := &session{material: t.cfg.Credentials.Current()}
	began, at := t.Now(), n.location.Load()
	req, err := http.NewRequest(http.MethodPost, "http://"+at.host+wire.SessionPath, nil)
	if err != nil {
		return nil, err
	}
	t.identify(req.Header, old)
	conn, err := t.exchange(n, at, s.material, req, http.StatusOK, func(conn net.Conn, resp *http.Response) error {
		if err := json.NewDecoder(io.LimitReader(resp.Body, maxSessionBytes)).Decode(&s.Session); err != nil {
			return err
		}
		state := conn.(*tls.Conn).ConnectionState()
		s.channels, err = seal.Export(&state, s.KeyContext(t.cluster), seal.Client, s.ID, len(s.Ports))
		return err
	})
	if err != nil {
		return nil, err
	}
	conn.Close()
	if s.Incarnation != at.incarnation {
		t.suspect(n)
		return nil, errors.New("the node has another data directory than its record says")
	}
	life := protocol.Time(min(s.Life, time.Hour))
	s.http, s.renew, s.expires = at.http, began+life/2, began+life
	return s, nil
}

// identify adds the client's id and its session, if any, to a request.
func (t *Transport) identify(h http.Header, s *session) {
	if t.cfg.Credentials != nil {
		h.Set(wire.ClientHeader, t.client)
	}
	if s != nil {
		h.Set(wire.SessionHeader, strconv.FormatUint(uint64(s.ID), 16))
	}
}

// exchange makes one HTTP/1.1 request on a new connection, over TLS if m is not nil. If the reply
// has the wanted status, exchange passes the reply to the read callback, and then returns the TCP
// connection.
func (t *Transport) exchange(
	n *Node, at *location, m *auth.Material, req *http.Request, want int, read func(net.Conn, *http.Response) error,
) (tcp net.Conn, err error) {
	ctx, cancel := context.WithTimeout(t.ctx, t.cfg.Timeout)
	defer cancel()
	raw, err := t.dialer.DialContext(ctx, "tcp", at.http)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	defer func() {
		if !stop() || err != nil {
			raw.Close()
			tcp, err = nil, errors.Join(err, ctx.Err())
		}
	}()
	conn := raw
	if m != nil {
		m.Authorize(req.Header)
		if conn, err = m.Handshake(ctx, raw, string(n.ID)); err != nil {
			n.noteOutcome(err)
			return nil, err
		}
	}
	if err := req.Write(conn); err != nil {
		return nil, err
	}
	reader := bufio.NewReader(io.LimitReader(conn, 2*maxSessionBytes))
	resp, err := http.ReadResponse(reader, req)
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode != want:
		return nil, n.refusal(resp)
	case want == http.StatusSwitchingProtocols && reader.Buffered() > 0:
		return nil, errors.New("the node sent data before the first request")
	}
	return raw, read(conn, resp)
}

// ErrDenied means that a node has refused the client's credentials, or has refused a request that
// the credentials do not allow.
var ErrDenied = errors.New("access denied")

// Denied returns an error that has the same message as the given reason, and that matches both the
// reason and ErrDenied.
func Denied(reason error) error { return &deniedError{auth.ReadRefusal(reason)} }

type deniedError struct{ error }

func (e *deniedError) Unwrap() error        { return e.error }
func (e *deniedError) Is(target error) bool { return target == ErrDenied }

// refusal returns the error for a response with an unexpected status. A node refuses a request over
// its quota with an *httpstore.QuotaError.
func (n *Node) refusal(resp *http.Response) error {
	err := ResponseError(resp)
	n.noteOutcome(err)
	return fmt.Errorf("node %s: %w", n.ID, err)
}

// ResponseError returns the error for a node's response with an unexpected status. It reads the
// body but does not close it.
func ResponseError(resp *http.Response) error {
	switch resp.StatusCode {
	case http.StatusForbidden:
		return Denied(httpstore.RefusalOf(resp))
	case http.StatusTooManyRequests:
		return httpstore.RefusalOf(resp)
	case http.StatusMisdirectedRequest:
		return errOtherCluster
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
	return fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(text))
}

// keepSessions renews sessions before they end or when the credentials change, and warns of expiry.
// Reading the files here keeps that work off the path of appends.
func (t *Transport) keepSessions() {
	ticker := time.NewTicker(keepEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-t.ctx.Done():
			return
		}
		m, now := t.cfg.Credentials.Current(), t.Now()
		for _, n := range t.nodes.all() {
			switch s := n.session.current.Load(); {
			case s == nil:
			case now >= s.expires:
				n.session.current.CompareAndSwap(s, nil)
			case (now >= s.renew || s.material != m) && (!t.routes.empty() || t.readers.subscribed()):
				t.renew(n, s)
			}
		}
		t.sessions.expire(now)
		for _, e := range m.Expiries() {
			if e.Soon(time.Now()) {
				t.cfg.Log.Repeat(slog.LevelWarn, e.What, "btrlog: credentials expire soon; replace them",
					"credential", e.What, "directory", t.cfg.Credentials.Dir(), "expires", e.Until)
			}
		}
		if err := t.cfg.Credentials.Problem(); err != nil {
			t.cfg.Log.Repeat(slog.LevelWarn, "",
				"btrlog: changed credentials cannot be loaded; the old ones stay in use", "error", err)
		}
	}
}

// unseal authenticates a received packet. It returns the plain packet and its session. Without
// credentials, it returns the packet unchanged and no session.
func (t *Transport) unseal(now protocol.Time, p *ring.Packet) (packet []byte, from *session, ok bool) {
	if t.cfg.Credentials == nil {
		return p.Data, nil, true
	}
	id, shard, sealed := seal.Peek(p.Data)
	drop := seal.Unsealed
	if sealed {
		switch from = t.sessions.get(id); {
		case from == nil:
			drop = seal.UnknownSession
		case shard >= len(from.channels):
			drop = seal.WrongChannel
		default:
			packet, drop = from.channels[shard].Open(p.Data, p.From.IsStream(), time.Duration(now))
		}
	}
	if drop != seal.OK {
		t.receiver.unauthenticated.Add(1)
	}
	return packet, from, drop == seal.OK
}
