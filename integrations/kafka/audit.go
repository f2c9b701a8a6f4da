package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
)

// The nodes see only that a gateway appends to its logs. So it tells them what each change is, and
// for whom it makes it. They keep that in their audit logs, under the name of the catalog.

// The actions that the nodes accept.
const (
	actionAddUser       = "kafka-add-user"
	actionChangeUser    = "kafka-change-user"
	actionDeleteUser    = "kafka-delete-user"
	actionCreateTopic   = "kafka-create-topic"
	actionChangeTopic   = "kafka-change-topic"
	actionDeleteTopic   = "kafka-delete-topic"
	actionDeleteRecords = "kafka-delete-records"
	actionDeleteGroup   = "kafka-delete-group"
	actionDeleteOffsets = "kafka-delete-offsets"
	actionChangeGroup   = "kafka-change-group"
	actionChangeACLs    = "kafka-change-acls"
	actionAbort         = "kafka-abort-transaction"
)

// announce records a change that is about to be made. The caller passes the outcome to the returned
// function, which records a failure too.
//
// If no node takes an event, it goes to the ordinary log and the change goes on. Otherwise silent
// nodes would keep an operator from deleting a user.
func announce(ctx context.Context, c *catalog.Catalog, e btrlog.GatewayEvent) (end func(error) error) {
	e.Catalog = c.Log()
	record := func() {
		// A client that hangs up must not keep its change from being recorded.
		if err := c.Client.AuditGateway(context.WithoutCancel(ctx), e); err != nil {
			c.Logger.Warn("audit event", "action", e.Action, "name", cmp.Or(e.Topic, e.Group, e.User),
				"detail", e.Detail, "login", e.Login, "failure", e.Failure, "error", err)
		}
	}
	record()
	return func(outcome error) error {
		if outcome != nil {
			e.Failure = outcome.Error()
			record()
		}
		return outcome
	}
}

// announce records a change that the call's user has asked for.
func (c *call) announce(e btrlog.GatewayEvent) (end func(error) error) {
	if u := c.user; u != nil {
		e.Login = u.Subject
		e.LoginTenant = u.Tenant
		e.LoginCredential = strings.TrimSuffix(string(u.Kind)+":"+u.ID, ":") // a password has no id
	}
	return announce(c.ctx, c.gateway.catalog, e)
}

func (c *call) announceTopic(action string, t *catalog.Topic, detail string) (end func(error) error) {
	return c.announce(btrlog.GatewayEvent{Action: action, Topic: t.Name, Detail: detail})
}

// changeGroup is like codeOf, for a deletion within a group.
func (c *call) changeGroup(action, name, detail string, use func(*group.Shard) int16) int16 {
	var end func(error) error
	code := c.codeOf(name, toDelete, func(s *group.Shard) int16 {
		end = c.announce(btrlog.GatewayEvent{Action: action, Group: name, Detail: detail})
		return use(s)
	})
	if end != nil {
		_ = end(kerr.ErrorForCode(code)) // the code says the same
	}
	return code
}

// settingsText describes all settings of a topic.
func settingsText(s catalog.Settings) string {
	if len(s) == 0 {
		return "default settings"
	}
	var all []string
	for _, name := range slices.Sorted(maps.Keys(s)) {
		all = append(all, name+"="+s[name])
	}
	return strings.Join(all, " ")
}
