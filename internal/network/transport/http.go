package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

const messagePath = "/btrlog/v1/message"

// Limits of one peer's HTTP queue (P15). All peers of a node share queueBytes. A message that would
// exceed these limits is dropped like a datagram.
const (
	queueWorkers  = 4
	queueMessages = 1024
	queueBytes    = 64 << 20
)

// newHTTPClient returns a client that speaks only HTTP/2, so one connection carries all logs. The
// node ends an idle connection. With IdleConnTimeout, a closed one would stay in memory that long.
func newHTTPClient(dialer *httpstore.Dialer, credentials *auth.Files) *http.Client {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	plain := &http.Transport{
		DialContext:         dialer.DialContext,
		Protocols:           &protocols,
		MaxIdleConnsPerHost: 2,
		HTTP2: &http.HTTP2Config{
			MaxReadFrameSize: 1 << 20,
			SendPingTimeout:  2 * time.Second,
			PingTimeout:      2 * time.Second,
		},
	}
	// Do not follow redirects, because a redirect would send the credentials to an address that a
	// node chose.
	c := &http.Client{Transport: plain,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if credentials != nil {
		c.Transport = auth.NewTransport(credentials, plain)
	}
	return c
}

// do sends a request to a node. It returns a response only if it has status 200 and comes from that
// node, as far as TLS can tell.
func (t *Transport) do(n *Node, at *location, req *http.Request) (*http.Response, error) {
	s := n.session.current.Load()
	req.Host = at.host
	t.identify(req.Header, s)
	resp, err := t.http.Do(req)
	if err != nil {
		n.noteOutcome(err)
		return nil, err
	}
	if resp.TLS != nil {
		if err = auth.CheckNode(resp.TLS, string(n.ID)); err != nil {
			n.noteOutcome(err)
		}
	}
	if err == nil && s != nil && resp.Header.Get(wire.SessionHeader) != "" {
		n.session.current.CompareAndSwap(s, nil) // the node has restarted, or has ended the session
		n.path.datagramArrived()                 // that explains its silence; UDP is not to blame
	}
	if err == nil && resp.StatusCode != http.StatusOK {
		err = n.refusal(resp)
	}
	if err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// RequestKey identifies a request within its log. A retransmission has the same key.
type RequestKey struct {
	kind protocol.Kind
	a, b uint64
}

// KeyOf returns the key of a request.
func KeyOf(m protocol.Request) RequestKey {
	a, b := m.Key()
	return RequestKey{m.MessageKind(), a, b}
}

// httpMessage is an encoded request. Several peers may share its body, which is read-only.
type httpMessage struct {
	key  RequestKey
	head [wire.HeaderBytes]byte
	body []byte
}

func (t *Transport) encode(m protocol.Request) (httpMessage, error) {
	var w wire.Writer
	w.Reset(nil, wire.MaxFrameBytes, t.cluster, 0)
	if err := w.Message(m); err != nil {
		return httpMessage{}, err
	}
	return httpMessage{KeyOf(m), [wire.HeaderBytes]byte(w.Finish()), w.Body()}, nil
}

// httpQueue holds the messages that wait for an HTTP request to one peer.
type httpQueue struct {
	ctx context.Context // ends with the handler

	mu      sync.Mutex
	waiting []httpMessage
	pending map[RequestKey]struct{} // waiting or in flight
	bytes   int                     // of the pending messages
	workers int
}

// Post queues a request for HTTP without blocking. The reply goes to the endpoint's handler. An
// error means that the request cannot be encoded.
func (p *Peer) Post(request protocol.Request) error {
	m, err := p.endpoint.transport.encode(request)
	if err == nil {
		p.enqueue(m)
	}
	return err
}

func (p *Peer) postAppend(m *Message) {
	m.buf = nil // the queue keeps the memory until the node has replied
	key := RequestKey{protocol.KindAppend, uint64(m.run.From), uint64(m.run.To)}
	p.enqueue(httpMessage{key, m.writer.Head(p.Incarnation), m.writer.Body()})
}

// Queued returns the number and size of the HTTP messages that are waiting or in flight.
func (p *Peer) Queued() (messages, bytes int) {
	p.http.mu.Lock()
	defer p.http.mu.Unlock()
	return len(p.http.pending), p.http.bytes
}

func (p *Peer) enqueue(m httpMessage) {
	q := &p.http
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, duplicate := q.pending[m.key]; duplicate || q.ctx.Err() != nil {
		return
	}
	if len(q.waiting) >= queueMessages || (q.bytes > 0 && p.Node.postedBytes.Load()+int64(len(m.body)) > queueBytes) {
		return
	}
	if q.pending == nil {
		q.pending = make(map[RequestKey]struct{})
	}
	q.pending[m.key] = struct{}{}
	q.waiting = append(q.waiting, m)
	q.bytes += len(m.body)
	p.Node.postedBytes.Add(int64(len(m.body)))
	p.Node.postedMessages.Add(1)
	if q.workers < queueWorkers && p.endpoint.transport.Go(p.drainQueue) {
		q.workers++
	}
}

func (p *Peer) drainQueue() {
	q, t := &p.http, p.endpoint.transport
	for {
		q.mu.Lock()
		if len(q.waiting) == 0 || q.ctx.Err() != nil {
			for _, m := range q.waiting {
				p.Node.postedBytes.Add(-int64(len(m.body)))
				p.Node.postedMessages.Add(-1)
			}
			q.waiting = nil
			q.workers--
			q.mu.Unlock()
			return
		}
		m := q.waiting[0]
		q.waiting[0] = httpMessage{}
		q.waiting = q.waiting[1:]
		q.mu.Unlock()

		h, reply, err := t.roundTrip(q.ctx, p.Node, m, t.cfg.Timeout)

		q.mu.Lock()
		delete(q.pending, m.key)
		q.bytes -= len(m.body)
		p.Node.postedBytes.Add(-int64(len(m.body)))
		p.Node.postedMessages.Add(-1)
		q.mu.Unlock()
		switch {
		case err == nil:
			p.Node.path.httpSucceeded()
			t.deliver(p.endpoint.handler, h, reply)
		case q.ctx.Err() == nil:
			p.Node.path.httpFailed()
			if !isRefusal(err) {
				t.suspect(p.Node)
			}
			t.cfg.Log.Debug("btrlog: message not answered",
				"node", string(p.Node.ID), "kind", m.key.kind.String(), "error", err)
		}
	}
}

// isRefusal reports whether err is a refusal from the intended node. If so, the node's address is
// known to be right.
func isRefusal(err error) bool {
	var quota *httpstore.QuotaError
	return errors.Is(err, ErrDenied) || errors.As(err, &quota)
}

// deliver applies a reply that came over HTTP.
func (t *Transport) deliver(handler Handler, h wire.Header, m protocol.Message) {
	now := t.Now()
	switch m := m.(type) {
	case *protocol.Ack:
		handler.OnAck(now, h, m)
	case protocol.Reply:
		handler.OnReply(now, h, m, true)
	}
	var out Outbox
	handler.Advance(now, &out)
	t.Send(&out)
	t.socket.Wake() // the caller who needs this reply may be waiting for datagrams
}

// Call sends one request over HTTP and returns the reply. After an error the outcome is unknown,
// and the request may be repeated. The time limit restarts whenever the transfer makes progress, so
// that a large record can cross a slow path.
func (t *Transport) Call(
	ctx context.Context, n *Node, request protocol.Request, limit time.Duration,
) (protocol.Message, error) {
	m, err := t.encode(request)
	if err != nil {
		return nil, err
	}
	_, reply, err := t.roundTrip(ctx, n, m, limit)
	// A caller that needed only the quicker nodes may have cut the first lookup short.
	if err != nil && (ctx.Err() == nil || n.location.Load() == nil) && !isRefusal(err) {
		t.suspect(n)
	}
	return reply, err
}

func (t *Transport) roundTrip(
	ctx context.Context, n *Node, m httpMessage, limit time.Duration,
) (wire.Header, protocol.Message, error) {
	at := n.location.Load()
	if at == nil {
		return wire.Header{}, nil, fmt.Errorf("the address of node %s is not known", n.ID)
	}
	ctx, stop := timelimit.WithoutProgress(ctx, limit, fmt.Sprintf("node %s at %s was silent", n.ID, at.http))
	defer stop()
	prefix := make([]byte, 4, 4+len(m.head))
	binary.LittleEndian.PutUint32(prefix, uint32(len(m.head)+len(m.body)))
	prefix = append(prefix, m.head[:]...)
	content := func() io.Reader {
		return timelimit.Reader(ctx, io.MultiReader(bytes.NewReader(prefix), bytes.NewReader(m.body)))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+at.http+messagePath, content())
	if err != nil {
		return wire.Header{}, nil, err
	}
	req.ContentLength = int64(len(prefix) + len(m.body))
	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(content()), nil }
	hostnet.ResendWhileWanted(req)
	req.Header.Set("Content-Type", wire.FrameMediaType)
	n.sentBytes.Add(uint64(req.ContentLength))
	if at.crosses {
		req.Header.Set(wire.CrossingHeader, "1")
	}
	resp, err := t.do(n, at, req)
	if err != nil {
		return wire.Header{}, nil, timelimit.Why(ctx, err)
	}
	defer resp.Body.Close()
	h, reply, err := wire.ReadReply(timelimit.Reader(ctx, resp.Body), t.cluster)
	n.noteOutcome(err)
	if err == nil && h.Incarnation != at.incarnation {
		t.suspect(n) // another node answers here, or the node has another disk
		if a, _ := reply.(*protocol.Ack); resp.TLS != nil && !t.nodes.maySay(n, h.Incarnation, a) {
			return wire.Header{}, nil, fmt.Errorf("node %s replied in the name of another node", n.ID)
		}
	}
	return h, reply, timelimit.Why(ctx, err)
}
