package btrlog

import (
	"context"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
)

// Rights is a set of the operations that a credential can allow on a log. Combine them with |.
type Rights uint8

// The rights on a log. docs/SECURITY.md lists what each allows.
const (
	RightRead   = Rights(conn.Read)
	RightAppend = Rights(conn.Append)
	RightCreate = Rights(conn.Create)
	RightTrim   = Rights(conn.Trim)
	RightDelete = Rights(conn.Delete)
)

// String returns the rights as the flag --ops takes them, such as "append,trim".
func (r Rights) String() string { return conn.Ops(r).String() }

// CheckRights returns [ErrDenied], and names what is missing, unless the client has all of the
// rights on the named log, which need not exist. Call it before work that a refusal would leave
// half done. It changes nothing, and rarely needs a request.
//
// It returns nil for a client without credentials or with direct access to the object store. The
// nodes still check each request.
func (c *Client) CheckRights(ctx context.Context, name string, rights Rights) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, name)
	if err != nil {
		return err
	}
	return public(c.inner.CheckRights(ctx, name, conn.Ops(rights)))
}

// GatewayEvent is a change within the logs of Kafka's gateways, such as a new user. The nodes see
// only an append, so whoever makes the change describes it.
type GatewayEvent struct {
	// Catalog names the log of the gateways' catalog.
	Catalog string
	// Action is one of those in docs/SECURITY.md that begin with "kafka-".
	Action string
	// Detail says more in words. Failure is set in a second event if the change has not clearly
	// succeeded. Both are cut to 1 KiB.
	Detail, Failure string
	// One of Topic, Group and User names what is changed.
	Topic, Group, User string
	// Login, LoginTenant and LoginCredential identify the Kafka client that has asked, if any.
	Login, LoginTenant, LoginCredential string
}

// AuditGateway has one node add an event to its audit log, together with this client's identity. It
// needs the right to append to the catalog, and does nothing for a client without credentials.
//
// It takes at most five seconds. It fails with [ErrDenied], or with [ErrUnavailable] if no node has
// taken the event.
func (c *Client) AuditGateway(ctx context.Context, e GatewayEvent) error {
	ctx = retry.HideCause(ctx)
	c, err := c.Home(ctx, e.Catalog)
	if err != nil {
		return err
	}
	return public(c.inner.AuditGateway(ctx, conn.GatewayEvent(e)))
}
