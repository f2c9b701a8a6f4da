package conn

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// The healer decides where a log belongs, but a live writer makes the move itself (P11), because
// only the writer can do that without being fenced. An idle writer exchanges no packets with its
// nodes. A client with writers therefore keeps one HTTP request open, to any one node, and the
// healer's orders arrive as the reply. This costs nothing on the path of an append, and no request
// to the object store.

const (
	// firstPoll delays the first request, so that short-lived programs never send one.
	firstPoll = 500 * time.Millisecond
	// pollTimeout bounds one request. It exceeds the time for which a node holds the request.
	pollTimeout = 15 * time.Second
	// pollPause is the wait after a failed request, and noHealerPause the wait after all known
	// nodes have said that they have no healer.
	pollPause     = 200 * time.Millisecond
	noHealerPause = 30 * time.Second
	// lastCallPause bounds the doubling waits between calls to a healer that does not reply.
	lastCallPause = 10 * time.Minute
	// movesAtOnce bounds a client's concurrent moves, and so the memory for their copies.
	movesAtOnce = 8
	// maxClaims keeps a request's URL within a node's limit.
	maxClaims = 256
	// maxOrdersBytes bounds a reply.
	maxOrdersBytes = 4 << 20
	// maxContacts bounds the addresses that a client takes from a reply.
	maxContacts = 8
)

var errNoHealer = errors.New("the node runs no healer")

// orders is a client's subscription to the healer's orders.
type orders struct {
	once  sync.Once
	slots chan struct{}
}

// FollowOrders starts the subscription if it is not running yet.
func (c *Conn) FollowOrders() {
	c.orders.once.Do(func() {
		c.orders.slots = make(chan struct{}, movesAtOnce)
		c.Transport.Go(c.pollOrders)
	})
}

func (c *Conn) pollOrders() {
	var contacts, claims []string
	cursor, failures, turn := "", 0, int(random64()>>33)
	for pause := firstPoll; retry.Sleep(c.Ctx, pause) == nil; {
		all := slices.Concat(contacts, c.Transport.HTTPAddresses(), c.givenNodes())
		slices.Sort(all)
		all = slices.Compact(all) // a silent node must cost only one timeout
		if pause = pollPause; len(all) == 0 {
			continue
		}
		reply, err := c.askForOrders(all[turn%len(all)], cursor, claims)
		if err != nil {
			if turn, failures = turn+1, failures+1; failures > len(all) {
				pause = min(time.Duration(failures)*pollPause, 5*time.Second)
				if errors.Is(err, errNoHealer) {
					pause = noHealerPause
				}
			}
			continue
		}
		if cursor == reply.Cursor {
			turn++ // a node that is cut off from the healer never has news
		}
		cursor, claims, failures, pause = reply.Cursor, nil, 0, pollPause/10
		if learned := reply.Nodes[:min(len(reply.Nodes), maxContacts)]; len(learned) > 0 {
			contacts = slices.DeleteFunc(learned, func(a string) bool { return checkNodeAddress(a) != nil })
			c.learnNodes(contacts)
		}
		for _, o := range reply.Orders {
			if c.Obey(o) && len(claims) < maxClaims {
				claims = append(claims, o.Name)
			}
		}
	}
}

// givenNodes returns Config.Nodes in the form host:port.
func (c *Conn) givenNodes() (addresses []string) {
	for _, n := range c.Config.Nodes {
		addresses = append(addresses, strings.TrimSuffix(strings.TrimPrefix(n, "http://"), "/"))
	}
	return addresses
}

func (c *Conn) askForOrders(address, cursor string, claims []string) (reply wire.Orders, err error) {
	ctx, cancel := context.WithTimeout(c.Ctx, pollTimeout)
	defer cancel()
	query := url.Values{"after": {cursor}, "claim": {strings.Join(claims, ",")}}
	resp, err := c.ordersRequest(ctx, http.MethodGet, address, query)
	if err != nil {
		return reply, err
	}
	defer resp.Body.Close()
	return reply, json.NewDecoder(io.LimitReader(resp.Body, maxOrdersBytes)).Decode(&reply)
}

func (c *Conn) ordersRequest(ctx context.Context, method, address string, query url.Values) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+address+wire.OrdersPath+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(httpstore.HeaderCluster, c.ClusterID()) // a copy has the same id as its log
	resp, err := c.Transport.HTTP().Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, errNoHealer
	}
	return nil, transport.ResponseError(resp)
}

// learnNodes lets a client that reaches the object store through nodes use these nodes too.
func (c *Conn) learnNodes(addresses []string) {
	s, proxied := c.Store.(nodeStore)
	if !proxied {
		return
	}
	scheme := "http://"
	if c.Credentials != nil {
		scheme = "https://"
	}
	urls := make([]string, len(addresses))
	for i, a := range addresses {
		urls[i] = scheme + a
	}
	s.SetFallbacks(urls)
}

// CallHealer asks the healer to examine a log soon. If that fails, the client keeps asking in the
// background. The failure that has moved a log often hides the healer too, and the log would stay
// below its profile until the healer's next round through all logs.
func (c *Conn) CallHealer(ctx context.Context, log string) {
	if c.tellHealer(ctx, log) {
		return
	}
	c.Transport.Go(func() {
		for pause := time.Second; pause <= lastCallPause && retry.Sleep(c.Ctx, pause) == nil; pause *= 2 {
			if c.tellHealer(c.Ctx, log) {
				return
			}
		}
	})
}

// tellHealer makes one attempt for callHealer, and reports whether the healer got the request.
func (c *Conn) tellHealer(ctx context.Context, log string) bool {
	var told atomic.Bool
	nodes, _ := c.NodeRecords(ctx)
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	var wg sync.WaitGroup
	asked := 0
	for _, n := range nodes {
		if n.State == meta.Retired || n.Failed || n.Stopped || n.HTTP == "" || asked == maxContacts {
			continue
		}
		asked++
		wg.Go(func() {
			if resp, err := c.ordersRequest(ctx, http.MethodPost, n.HTTP, url.Values{"log": {log}}); err == nil {
				resp.Body.Close()
				told.Store(true)
				cancel()
			}
		})
	}
	wg.Wait()
	return told.Load()
}

// Mover is the transport's handler of a writer that can carry out the healer's orders.
type Mover interface {
	// Claim reports whether the writer takes the order. It does not wait: the move runs in the
	// background, while it holds one of the slots.
	Claim(o wire.Order, slots chan struct{}) bool
}

// Obey hands an order to the writer of its log, and reports whether this client has one.
func (c *Conn) Obey(o wire.Order) (claimed bool) {
	for _, e := range c.Transport.EndpointsOf(o.Log) {
		if w, ok := e.Handler().(Mover); ok && w.Claim(o, c.orders.slots) {
			claimed = true
		}
	}
	return claimed
}
