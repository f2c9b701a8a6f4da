package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Node is a log node as the client knows it. Each node name has exactly one Node, even if the
// node's address changes.
type Node struct {
	ID protocol.NodeID

	location atomic.Pointer[location] // nil until the node's metadata record has been read
	mismatch atomic.Pointer[mismatch] // nil unless the node's replies are unusable
	path     path
	session  nodeSession
	budget   budget

	datagramReads, streamedReads readPath

	postedBytes    atomic.Int64 // in the HTTP queues of all peers
	postedMessages atomic.Int64
	delay          atomic.Int64 // see noteDelay

	downUntil atomic.Int64  // see SeemsDown
	sentBytes atomic.Uint64 // see Transport.ZoneBytes

	mu     sync.Mutex
	finder protocol.Finder
}

// location holds the addresses of a node. It is immutable.
type location struct {
	incarnation protocol.Incarnation
	addr        ring.Addr // well-known UDP port
	http        string    // IP address and port for HTTP
	host        string    // the same before name resolution
	limit       int       // largest datagram, in bytes
	zone        string
	crosses     bool // packets to the node begin with a wire.Crossing
}

// Incarnation returns the incarnation in the node's metadata record, or 0 if it is unknown.
func (n *Node) Incarnation() protocol.Incarnation {
	if at := n.location.Load(); at != nil {
		return at.incarnation
	}
	return 0
}

// DatagramLimit returns the maximum size, in bytes, of a datagram to this node. While the node's
// address is unknown, it returns the wire format's limit.
func (n *Node) DatagramLimit() int {
	if at := n.location.Load(); at != nil {
		return n.path.limit(at)
	}
	return wire.MaxDatagramBytes
}

// mismatch explains why a node's replies are unusable. Without it the node would just seem silent.
type mismatch struct {
	why    string
	at     time.Time
	denied bool // the node and the client do not accept each other's credentials
}

// mismatchFor is how long a mismatch is reported. The report expires because the node may have been
// upgraded in the meantime.
const mismatchFor = time.Minute

var errOtherCluster = errors.New("a node of another cluster answers at its address")

// noteOutcome records whether a reply from the node was usable.
func (n *Node) noteOutcome(err error) {
	var v *wire.VersionError
	var untrusted *auth.Refusal
	switch {
	case err == nil:
		n.mismatch.Store(nil)
	case errors.As(err, &untrusted):
		n.mismatch.Store(&mismatch{"is not trusted: " + untrusted.Error(), time.Now(), true})
	case errors.Is(err, auth.ErrNoTLS):
		n.mismatch.Store(&mismatch{auth.ErrNoTLS.Error(), time.Now(), true})
	case errors.Is(err, ErrDenied):
		n.mismatch.Store(&mismatch{"denies access: " + err.Error(), time.Now(), true})
	case errors.As(err, &v):
		older, ours := "the node", strconv.Itoa(wire.Version)
		if v.Newer() {
			older = "this program"
		}
		if wire.OldestVersion != wire.Version {
			ours = fmt.Sprintf("%d to %d", wire.OldestVersion, wire.Version)
		}
		why := fmt.Sprintf("speaks version %d of the protocol, this program %s; upgrade %s", v.Version, ours, older)
		n.mismatch.Store(&mismatch{why, time.Now(), false})
	case errors.Is(err, errOtherCluster):
		n.mismatch.Store(&mismatch{errOtherCluster.Error(), time.Now(), false})
	}
}

// Incompatible reports which of the named nodes only seem silent: they do reply, but their replies
// are unusable. It returns a map from node name to reason, or nil if no node is affected. The
// second result is true if any reason involves credentials.
func (t *Transport) Incompatible(silent []string) (reasons map[string]string, denied bool) {
	for _, name := range silent {
		if m := t.nodes.get(protocol.NodeID(name)).mismatch.Load(); m != nil && time.Since(m.at) < mismatchFor {
			if reasons == nil {
				reasons = map[string]string{}
			}
			reasons[name], denied = m.why, denied || m.denied
		}
	}
	return reasons, denied
}

type nodeTable struct {
	mu   sync.Mutex
	byID map[protocol.NodeID]*Node
	// members maps each incarnation that an ensemble has named to its node.
	members map[protocol.Incarnation]*Node
}

func (t *nodeTable) all() []*Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.byID))
}

func (t *nodeTable) addMember(inc protocol.Incarnation, n *Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.members == nil {
		t.members = make(map[protocol.Incarnation]*Node)
	}
	t.members[inc] = n
}

// maySay reports whether n may send a reply that names the given incarnation. Without this check,
// one node could acknowledge on behalf of a whole quorum. If the reply is an ack, the last argument
// points to it, and is nil otherwise.
func (t *nodeTable) maySay(n *Node, inc protocol.Incarnation, a *protocol.Ack) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	owner := t.members[inc]
	return owner == nil || owner == n || a != nil && a.Status == protocol.StatusWrongIncarnation
}

func (t *nodeTable) get(id protocol.NodeID) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID == nil {
		t.byID = make(map[protocol.NodeID]*Node)
	}
	if t.byID[id] == nil {
		t.byID[id] = &Node{ID: id}
	}
	return t.byID[id]
}

// at returns the node with the given address, or nil.
func (t *nodeTable) at(a ring.Addr) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.byID {
		if at := n.location.Load(); at != nil && at.addr == a {
			return n
		}
	}
	return nil
}

// Locate returns the named node and looks up its address if necessary. If the lookup fails, the
// node counts as silent until a later lookup succeeds.
func (t *Transport) Locate(ctx context.Context, id protocol.NodeID) *Node {
	n := t.nodes.get(id)
	if n.location.Load() == nil {
		t.lookUp(ctx, n)
	}
	return n
}

// Introduce spares Locate its request, with a record that the caller has just read. It leaves a
// known node alone, whose location may be newer.
func (t *Transport) Introduce(ctx context.Context, rec *meta.NodeRecord) {
	if n := t.nodes.get(rec.ID); n.location.Load() == nil {
		_, _, _ = t.setLocation(ctx, n, rec) // after a failure, Locate tries again and reports it
	}
}

// HTTPAddresses returns the HTTP addresses of the nodes that have been located, in sorted order.
func (t *Transport) HTTPAddresses() (addresses []string) {
	for _, n := range t.nodes.all() {
		if at := n.location.Load(); at != nil {
			addresses = append(addresses, at.http)
		}
	}
	slices.Sort(addresses)
	return addresses
}

// LocateAll locates the members concurrently and returns them in order.
func (t *Transport) LocateAll(ctx context.Context, members protocol.Ensemble) []*Node {
	nodes := make([]*Node, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		t.nodes.addMember(m.Incarnation, t.nodes.get(m.Node))
		wg.Go(func() { nodes[i] = t.Locate(ctx, m.Node) })
	}
	wg.Wait()
	return nodes
}

// Lookup is the result of reading a node's metadata record. Handlers pass it to Peer.OnLookup.
type Lookup struct {
	Incarnation protocol.Incarnation

	node    *Node
	began   protocol.Time
	changed bool // the node has another address or incarnation
}

func (t *Transport) lookUp(ctx context.Context, n *Node) {
	l := Lookup{node: n, began: t.Now()}
	var news bool
	rec, err := t.catalog.LoadNode(ctx, n.ID)
	if err == nil {
		l.Incarnation = rec.Record.Incarnation
		l.changed, news, err = t.setLocation(ctx, n, &rec.Record)
	}
	n.mu.Lock()
	n.finder.LookupDone(t.Now(), news)
	n.mu.Unlock()
	switch {
	case err == nil:
		for _, e := range t.routes.all() {
			e.handler.OnLookup(l)
		}
	case errors.Is(err, ErrDenied):
		var store *objstore.Error
		if errors.As(err, &store) {
			err = store.Err // the node's reason alone
		}
		t.cfg.Log.Repeat(slog.LevelWarn, "", "btrlog: the nodes refuse this client's credentials", "reason", err)
	case ctx.Err() == nil:
		t.cfg.Log.Repeat(slog.LevelWarn, string(n.ID), "btrlog: cannot find a log node; it counts as silent",
			"node", string(n.ID), "error", err)
	}
}

// suspect is called when a node is silent or something else replies at its address. The node may
// have moved, so suspect starts a lookup in the background. protocol.Finder limits how often
// lookups happen.
func (t *Transport) suspect(n *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t.ctx.Err() != nil || !n.finder.Unexpected(t.Now()) {
		return
	}
	t.Go(func() {
		ctx, cancel := context.WithTimeout(t.ctx, t.cfg.Timeout)
		defer cancel()
		t.lookUp(ctx, n)
	})
}

// setLocation stores a node's location from its metadata record. A repeated lookup means that the
// old address is suspect, so another address of the same host name is then preferred.
//
// Such a rotation changes the location, but it is not news. Otherwise the lookups for a dead node
// with several addresses would never slow down.
func (t *Transport) setLocation(ctx context.Context, n *Node, r *meta.NodeRecord) (changed, news bool, err error) {
	old := n.location.Load()
	var last netip.Addr
	if old != nil {
		last = old.addr.AddrPort().Addr()
	}
	addr, listed, err := t.resolve(ctx, t.cfg.Shortcuts.To(r.UDP), last, old != nil)
	if err != nil {
		return false, false, err
	}
	at := &location{incarnation: r.Incarnation, addr: ring.AddrFrom(addr), host: r.HTTP, zone: r.Zone}
	at.crosses = t.cfg.Zone != "" && r.Zone != "" && r.Zone != t.cfg.Zone
	if at.host == "" {
		at.host = r.UDP // the admin endpoint has the same port number
	}
	// Resolve the name now. Otherwise, after the name has moved to another address, a connection to
	// the old one would stay in use.
	admin, _, err := t.resolve(ctx, t.cfg.Shortcuts.To(at.host), addr.Addr(), false)
	if err != nil {
		return false, false, err
	}
	at.http = admin.String()
	if old != nil && old.addr == at.addr && old.crosses == at.crosses {
		at.limit = old.limit
	} else {
		at.limit = wire.DatagramLimit(t.pathMTU(addr), !addr.Addr().Unmap().Is4())
		if t.cfg.MaxDatagramBytes > 0 {
			at.limit = min(at.limit, t.cfg.MaxDatagramBytes)
		}
		if at.crosses {
			at.limit -= wire.CrossingBytes
		}
	}
	n.location.Store(at)
	if old == nil {
		return true, true, nil
	}
	moved := !listed || old.addr.AddrPort().Port() != addr.Port() || old.host != at.host
	return *old != *at, moved || old.incarnation != at.incarnation, nil
}

// resolve returns an address of host:port. If the host has several addresses, resolve prefers the
// one that was used last, unless an unexpected reply came from that address. It also reports
// whether the host still lists the last address.
func (t *Transport) resolve(
	ctx context.Context, hostport string, last netip.Addr, unexpected bool,
) (addr netip.AddrPort, listed bool, err error) {
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return addr, false, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return addr, false, fmt.Errorf("address %q: %w", hostport, err)
	}
	lookupIP := t.cfg.LookupIP
	if lookupIP == nil {
		lookupIP = net.DefaultResolver.LookupNetIP
	}
	ips, err := lookupIP(ctx, "ip", host)
	if err != nil {
		return addr, false, err
	}
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	return netip.AddrPortFrom(protocol.AddressOf(ips, last, unexpected), uint16(n)), slices.Contains(ips, last), nil
}
