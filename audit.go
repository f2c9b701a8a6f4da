package btrlog

import (
	"context"

	"github.com/btrlog/btrlog/internal/client/conn"
)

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
// taken the event. Nodes before release 0.5.0 take none.
func (c *Client) AuditGateway(ctx context.Context, e GatewayEvent) error {
	c, err := c.Home(ctx, e.Catalog)
	if err != nil {
		return err
	}
	return public(c.inner.AuditGateway(ctx, conn.GatewayEvent(e)))
}
