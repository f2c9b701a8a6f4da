package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// right is what a request needs on a topic, a group or a transactional id. The login must have one
// of the operations, and the user's ACLs can then still refuse.
type right struct {
	ops tenancy.Ops
	acl kmsg.ACLOperation
}

// mayDescribe is enough to see a topic's metadata and settings.
const mayDescribe = tenancy.AnyOnLog | tenancy.Monitor

var (
	toDescribe       = right{ops: mayDescribe, acl: kmsg.ACLOperationDescribe}
	toListOffsets    = right{ops: tenancy.Read | tenancy.Monitor, acl: kmsg.ACLOperationDescribe}
	toCheckEpochs    = right{ops: tenancy.Read, acl: kmsg.ACLOperationDescribe}
	toListProducers  = right{ops: tenancy.Read | tenancy.Monitor, acl: kmsg.ACLOperationRead}
	toRead           = right{ops: tenancy.Read, acl: kmsg.ACLOperationRead}
	toWrite          = right{ops: tenancy.Append, acl: kmsg.ACLOperationWrite}
	toCreate         = right{ops: tenancy.Create, acl: kmsg.ACLOperationCreate}
	toReshape        = right{ops: tenancy.Create, acl: kmsg.ACLOperationAlter}
	toDelete         = right{ops: tenancy.Delete, acl: kmsg.ACLOperationDelete}
	toDeleteRecords  = right{ops: tenancy.Trim, acl: kmsg.ACLOperationDelete}
	toReadSettings   = right{ops: mayDescribe, acl: kmsg.ACLOperationDescribeConfigs}
	toChangeSettings = right{ops: tenancy.Trim, acl: kmsg.ACLOperationAlterConfigs}
)

func (c *call) mayOnTopic(r right, name string) bool {
	return c.user.May(r.ops, name) && c.aclsPermit(r, kmsg.ACLResourceTypeTopic, name)
}

func (c *call) mayOnGroup(r right, name string) bool {
	return c.user.May(r.ops, name) && c.aclsPermit(r, kmsg.ACLResourceTypeGroup, name)
}

// mayOnTransactions does not ask for the login's prefix; see namespace.
func (c *call) mayOnTransactions(r right, id string) bool {
	return c.has(r.ops) && c.aclsPermit(r, kmsg.ACLResourceTypeTransactionalId, id)
}

func (c *call) has(ops tenancy.Ops) bool { return c.user == nil || c.user.Has(ops) }

// aclsPermit exempts an administrator, who could delete them.
func (c *call) aclsPermit(r right, kind kmsg.ACLResourceType, name string) bool {
	if c.has(tenancy.Admin) {
		return true
	}
	act := access.Act{Type: kind, Name: name, Operation: r.acl, From: c.conn.from}
	if kind == kmsg.ACLResourceTypeTransactionalId {
		act.Alias = c.namespace() + name
	}
	return access.Permits(c.gateway.catalog.View().Restrictions, c.user.Subject, act)
}

func (c *call) namespace() string {
	if c.user == nil {
		return ""
	}
	return namespaceOf(&c.user.Grant)
}
