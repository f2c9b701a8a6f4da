package conn

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Ops is a set of operations. Package btrlog converts it to its Rights.
type Ops = auth.Ops

// The operations on a log.
const (
	Read   = auth.Read
	Append = auth.Append
	Create = auth.Create
	Trim   = auth.Trim
	Delete = auth.Delete
)

// rightsAge is how long a client relies on a node's word. The rules for the tokens of other issuers
// can change while a token stays the same.
const rightsAge = time.Minute

// knownRights is what a client has learned about one version of its credentials. It is immutable.
type knownRights struct {
	of    *auth.Material
	id    *auth.Identity // nil if no node can tell
	asked time.Time      // zero if the credential states its grant
}

// rights remembers the latest knownRights.
type rights = atomic.Pointer[knownRights]

// CheckRights implements btrlog.Client.CheckRights.
func (c *Conn) CheckRights(ctx context.Context, name string, ops auth.Ops) error {
	const op = "check rights"
	if c.Closed() {
		return failure.Closed(op, name)
	}
	if err := meta.CheckName(name); err != nil {
		return failure.Invalid(op, name, "%w", err)
	}
	if ops&^auth.AnyOnLog != 0 {
		return failure.Invalid(op, name, "%#x is not a set of rights on a log", uint8(ops))
	}
	return c.Require(ctx, op, name, ops)
}

// Require returns an error of the kind ErrDenied unless the client may perform all of ops on the
// named log. It lets a call with several steps fail before the first one.
//
// It returns nil if no node checks the client's writes. A token of another issuer costs a request
// about once a minute, and a log that is named like one of Kafka's costs two for each call.
func (c *Conn) Require(ctx context.Context, op, name string, ops auth.Ops) error {
	if c.Credentials == nil || len(c.Config.Nodes) == 0 {
		return nil
	}
	m := c.Credentials.Current()
	known := c.rights.Load()
	if !known.settles(m, name, ops) {
		var err error
		if known, err = c.learnRights(ctx, m); err != nil {
			return c.Finish(op, name, err)
		}
		c.rights.Store(known)
	}
	if err := known.require(name, ops); err != nil {
		return &failure.Error{Kind: failure.ErrDenied, Op: op, Log: name, Err: err}
	}
	if known.id == nil || !known.id.Has(Read) || !c.mayBeRefused(name) {
		return nil
	}
	log, err := c.Catalog.Load(ctx, name)
	if err != nil {
		return nil // the caller reads the metadata too, and knows what a failure means
	}
	return c.Finish(op, name, c.RequireRecords(ctx, name, log.Record.ID))
}

// mayBeRefused reports whether the nodes may keep this client from a log as one of Kafka's.
func (c *Conn) mayBeRefused(name string) bool {
	if _, _, mayBeTheirs := auth.GatewayStem(name); !mayBeTheirs || c.Credentials == nil || len(c.Config.Nodes) == 0 {
		return false
	}
	id := c.Credentials.Current().Stated()
	return id == nil || !id.ReachesGateways()
}

// RequireRecords returns a node's refusal if a log belongs to Kafka's gateways, and the client may
// not read it. A read itself would repeat its request until its timeout. Only a node can tell, so
// this costs a request, but only for a log that has such a name.
func (c *Conn) RequireRecords(ctx context.Context, name string, log protocol.LogID) error {
	if !c.mayBeRefused(name) {
		return nil
	}
	store, root := c.ObjectStore()
	_, err := store.List(ctx, root+archive.SegmentDir+log.String()+"/", "", 1)
	if errors.Is(err, objstore.ErrDenied) {
		return err
	}
	return nil // the nodes can serve records without the store
}

// settles reports whether k answers the question. A refusal is never repeated from memory, because
// the operator may just have granted the right.
func (k *knownRights) settles(m *auth.Material, name string, ops auth.Ops) bool {
	if k == nil || k.of != m {
		return false
	}
	return k.asked.IsZero() || time.Since(k.asked) < rightsAge && k.require(name, ops) == nil
}

func (k *knownRights) require(name string, ops auth.Ops) error {
	if k.id == nil {
		return nil
	}
	return k.id.AsClient().Require(ops, name)
}

func (c *Conn) learnRights(ctx context.Context, m *auth.Material) (*knownRights, error) {
	if id := m.Stated(); id != nil {
		return &knownRights{of: m, id: id}, nil
	}
	ctx, done := c.CallContext(ctx)
	defer done()
	for addresses := c.givenNodes(); ; {
		id, err := c.askRights(ctx, addresses)
		if err == nil {
			return &knownRights{of: m, id: id, asked: time.Now()}, nil
		}
		if errors.Is(err, failure.ErrDenied) || retry.Sleep(ctx, pollPause) != nil {
			return nil, err
		}
		// The given nodes may have been replaced since the client connected.
		addresses = append(c.givenNodes(), c.registeredNodes(ctx)...)
	}
}

// registeredNodes returns the addresses of some running nodes, or none if the store fails.
func (c *Conn) registeredNodes(ctx context.Context) (addresses []string) {
	nodes, err := c.NodeRecords(ctx)
	if err != nil {
		return nil
	}
	for _, n := range nodes {
		if n.State != meta.Retired && !n.Failed && !n.Stopped && n.HTTP != "" && len(addresses) < maxContacts {
			addresses = append(addresses, n.HTTP)
		}
	}
	return addresses
}

// askRights asks the nodes concurrently, so that a hung one causes no delay. It returns nil without
// an error if the only nodes that answer check no credentials.
func (c *Conn) askRights(ctx context.Context, addresses []string) (*auth.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	type reply struct {
		id  *auth.Identity
		err error
	}
	replies := make(chan reply, len(addresses))
	for _, address := range addresses {
		go func() {
			id, err := c.askRightsOf(ctx, address)
			replies <- reply{id: id, err: err}
		}()
	}
	var errs []error
	for range addresses {
		switch r := <-replies; {
		case r.err != nil:
			errs = append(errs, r.err)
		case r.id != nil:
			return r.id, nil
		}
	}
	if len(errs) < len(addresses) {
		return nil, nil
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, failure.ErrDenied) }); i >= 0 {
		return nil, errs[i]
	}
	return nil, fmt.Errorf("no node said what the token allows: %w", errors.Join(errs...))
}

func (c *Conn) askRightsOf(ctx context.Context, address string) (id *auth.Identity, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+wire.RightsPath, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.Transport.HTTP().Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }() // the decoder has seen any error
	if resp.StatusCode == http.StatusOK {
		err = json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&id)
		return id, err
	}
	return nil, fmt.Errorf("%s: %w", address, transport.ResponseError(resp))
}
