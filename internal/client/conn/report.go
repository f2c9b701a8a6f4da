package conn

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
)

// reportPatience bounds one report. It outlasts two nodes that hang.
const reportPatience = 2*AskTimeout + time.Second

// GatewayEvent is the inner form of btrlog.GatewayEvent, which documents the fields.
type GatewayEvent struct {
	Catalog, Action, Detail, Failure    string
	Topic, Group, User                  string
	Login, LoginTenant, LoginCredential string
}

func (e *GatewayEvent) encode() ([]byte, error) {
	cut := func(text string) string { return text[:min(len(text), audit.MaxReportText)] }
	return json.Marshal(audit.Event{
		Action:  e.Action,
		Log:     e.Catalog,
		Detail:  cut(e.Detail),
		Failure: cut(e.Failure),
		Kafka: audit.Kafka{Topic: e.Topic, Group: e.Group, User: e.User,
			Login: e.Login, LoginTenant: e.LoginTenant, LoginCredential: e.LoginCredential},
	})
}

// auditor remembers the node that has recorded the last event, so that a hung one delays only one.
type auditor = atomic.Pointer[string]

// AuditGateway implements btrlog.Client.AuditGateway.
func (c *Conn) AuditGateway(ctx context.Context, e GatewayEvent) error {
	if c.Credentials == nil {
		return nil
	}
	return c.Finish("audit", e.Catalog, c.report(ctx, &e))
}

// report tries one node after the other, so that the event is not recorded by each.
func (c *Conn) report(ctx context.Context, e *GatewayEvent) error {
	body, err := e.encode()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reportPatience)
	defer cancel()
	var tried []string
	var errs []error
	tell := func(address string) bool {
		if slices.Contains(tried, address) {
			return false
		}
		tried = append(tried, address)
		if err := c.reportTo(ctx, address, body); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", address, err))
			return false
		}
		c.auditor.Store(&address)
		return true
	}
	if last := c.auditor.Load(); last != nil && tell(*last) {
		return nil
	}
	if slices.ContainsFunc(append(c.givenNodes(), c.Transport.HTTPAddresses()...), tell) {
		return nil
	}
	// The nodes' records come last, because reading them needs the object store.
	if slices.ContainsFunc(c.registeredNodes(ctx), tell) {
		return nil
	}
	return errors.Join(errors.New("no node has recorded the event"), errors.Join(errs...))
}

func (c *Conn) reportTo(ctx context.Context, address string, event []byte) error {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	url := "http://" + address + wire.ReportPath
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(event))
	if err != nil {
		return err
	}
	hostnet.ResendWhileWanted(req)
	resp, err := c.Transport.HTTP().Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }() // the status says it all
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	return transport.ResponseError(resp)
}
