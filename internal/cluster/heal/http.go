package heal

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// These are the healer's HTTP paths, in addition to wire.OrdersPath.
const (
	// StatusPath serves Status as JSON.
	StatusPath = "/btrlog/v1/heal"
	// VerbPath accepts a POST with a Request, and returns a Reply.
	VerbPath = "/btrlog/v1/heal/verb"

	updatePath = "/btrlog/v1/heal/update"
	noticePath = "/btrlog/v1/heal/notice"
	heardPath  = "/btrlog/v1/heal/heard"
)

const (
	// longPoll is how long a node holds a request for orders.
	longPoll = 10 * time.Second
	// maxPolls bounds the requests that a node holds.
	maxPolls = 16384
	// maxBodyBytes bounds a request.
	maxBodyBytes = 4 << 20
)

// Audience says who may use a path. The node enforces it.
type Audience uint8

// The audiences.
const (
	Clients Audience = iota
	Monitors
	Admins
	Nodes
)

// Caller describes the sender of a request.
type Caller struct {
	// Covers reports whether the sender may write to a log or create it.
	Covers func(log string) bool
	// Audit records an action of the sender.
	Audit func(action, detail string)
}

// Route is one of the healer's HTTP paths.
type Route struct {
	Pattern  string
	Audience Audience
	Serve    func(*Healer, http.ResponseWriter, *http.Request, Caller)
}

// Routes lists the healer's HTTP paths.
var Routes = []Route{
	{"GET " + wire.OrdersPath, Clients, (*Healer).serveOrders},
	{"POST " + wire.OrdersPath, Clients, (*Healer).serveExamine},
	{"GET " + StatusPath, Monitors, (*Healer).serveStatus},
	{"POST " + VerbPath, Admins, (*Healer).serveVerb},
	{"POST " + updatePath, Nodes, (*Healer).serveUpdate},
	{"POST " + noticePath, Nodes, (*Healer).serveNotice},
	{"POST " + heardPath, Nodes, (*Healer).serveHeard},
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has left
}

// decode reads a request's body. On failure it replies and returns false.
func decode(w http.ResponseWriter, r *http.Request, v any) bool {
	err := json.NewDecoder(io.LimitReader(r.Body, maxBodyBytes)).Decode(v)
	if err != nil {
		http.Error(w, "the request is malformed: "+err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

// polls counts the requests that the nodes of this process hold.
var polls atomic.Int32

func (h *Healer) serveOrders(w http.ResponseWriter, r *http.Request, by Caller) {
	defer polls.Add(-1)
	if polls.Add(1) > maxPolls {
		http.Error(w, "too many clients wait for orders at this node", http.StatusServiceUnavailable)
		return
	}
	query := r.URL.Query()
	claims := slices.DeleteFunc(strings.Split(query.Get("claim"), ","), func(log string) bool {
		return log == "" || !by.Covers(log)
	})
	if len(claims) > 0 {
		_ = h.notify(r.Context(), notice{Claims: claims}) // without it, maintenance may get there first
	}
	orders, news := h.board.read(query.Get("after"), by.Covers)
	if orders.Cursor == query.Get("after") {
		timeout := time.NewTimer(longPoll)
		defer timeout.Stop()
		select {
		case <-news:
			orders, _ = h.board.read(orders.Cursor, by.Covers)
		case <-timeout.C:
		case <-h.done:
		case <-r.Context().Done():
		}
	}
	reply(w, orders)
}

func (h *Healer) serveExamine(w http.ResponseWriter, r *http.Request, by Caller) {
	log := r.URL.Query().Get("log")
	if meta.CheckName(log) != nil || !by.Covers(log) {
		http.Error(w, "the parameter log must name one of the caller's logs", http.StatusBadRequest)
	} else if err := h.notify(r.Context(), notice{Examine: log}); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (h *Healer) serveStatus(w http.ResponseWriter, _ *http.Request, _ Caller) { reply(w, h.Status()) }

func (h *Healer) serveVerb(w http.ResponseWriter, r *http.Request, by Caller) {
	var req Request
	if !decode(w, r, &req) {
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	out, err := h.verb(ctx, &req, func() {
		by.Audit(string(req.Verb), strings.TrimSpace(string(req.Node)+" "+string(req.Successor)+" "+req.Reason))
	})
	switch {
	case errors.As(err, new(Invalid)):
		out = Reply{Refused: err.Error(), Invalid: true}
	case errors.As(err, new(refusal)), errors.Is(err, meta.ErrInvalid):
		out = Reply{Refused: err.Error()}
	case err != nil:
		out = Reply{Retry: err.Error()}
	}
	reply(w, out)
}

var errNoLeader = errors.New("no node leads the healing at the moment")

// verb calls audit as soon as a request has taken effect, because a later step may still fail.
func (h *Healer) verb(ctx context.Context, req *Request, audit func()) (out Reply, err error) {
	if req.Verb == Retire {
		if err = h.retire(ctx, req.Node); err == nil {
			audit()
		}
		return out, err
	}
	lease, l := h.current()
	if l == nil { // the leader may just have stopped, so do not wait for the next election
		if err := h.elect(ctx); err != nil {
			return out, err
		}
		lease, l = h.current()
	}
	switch {
	case l != nil:
		out.Balance, err = l.do(ctx, req)
		if err == nil && req.Verb != Plan {
			audit()
		}
		out.Status = l.status()
		if err == nil && (req.Verb == Cancel || req.Verb == Rebalance && len(out.Balance.Moves) > 0) {
			// Write the lease before the reply, or the next leader could undo the verb.
			err = h.elect(ctx)
			if _, now := h.current(); err == nil && now != l {
				err = errNoLeader
			}
		}
	case lease.Record.Holder == "" || lease.Record.Holder == h.self.Holder:
		err = errNoLeader
	default:
		h.leasing.Lock()
		defer h.leasing.Unlock()
		out.Leader, out.LeaseLeftMS = lease.Record.Address, h.timeLeft(&lease.Record).Milliseconds()
	}
	return out, err
}

// notice is what another node tells the leader.
type notice struct {
	Joined  bool     `json:"joined,omitempty"`  // a node's record has changed
	Examine string   `json:"examine,omitempty"` // a log that may be in the wrong place
	Claims  []string `json:"claims,omitempty"`  // logs whose writers are carrying out their orders
}

// notify passes a notice to the leader.
func (h *Healer) notify(ctx context.Context, n notice) error {
	lease, l := h.current()
	if l != nil {
		l.take(n)
		return nil
	}
	address := lease.Record.Address
	// A new leader's update arrives before this node next reads the lease.
	if s, age := h.board.latest(); age < h.cfg.term() && s.Leader != h.self.Holder {
		if p, err := lookUp(h.host.Peers(), s.Leader); err == nil {
			address = p.HTTP
		}
	}
	if address == "" {
		return errNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return h.host.Call(ctx, address, noticePath, n, nil)
}

func (l *leader) take(n notice) {
	l.claim(n.Claims)
	if meta.CheckName(n.Examine) == nil {
		l.examine(n.Examine)
	}
	if n.Joined {
		l.mu.Lock()
		l.joined = true
		l.mu.Unlock()
		l.nudge()
	}
}

func (h *Healer) serveNotice(w http.ResponseWriter, r *http.Request, _ Caller) {
	var n notice
	if !decode(w, r, &n) {
		return
	}
	if _, l := h.current(); l != nil {
		l.take(n)
	} else {
		http.Error(w, "this node does not lead the healing", http.StatusConflict)
	}
}

func (h *Healer) serveUpdate(w http.ResponseWriter, r *http.Request, _ Caller) {
	if u := new(update); decode(w, r, u) {
		h.receive(u)
	}
}

// serveHeard tells how long ago each incarnation answered this node, or -1 if it never has.
func (h *Healer) serveHeard(w http.ResponseWriter, r *http.Request, _ Caller) {
	var ask []protocol.Incarnation
	if !decode(w, r, &ask) {
		return
	}
	peers, ago := h.host.Peers(), make([]time.Duration, len(ask))
	for i, inc := range ask {
		ago[i] = -1
		if slices.ContainsFunc(peers, func(p Peer) bool { return p.Incarnation == inc }) {
			if silence, heard := h.host.Silence(inc); heard {
				ago[i] = silence
			}
		}
	}
	reply(w, ago)
}
