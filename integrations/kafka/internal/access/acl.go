package access

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Anything is the wildcard for a user, a host and the name of a resource.
	Anything = "*"
	// PrincipalPrefix precedes a user's name in Kafka's requests.
	PrincipalPrefix = "User:"
	// ClusterName is the name of the one resource of that type.
	ClusterName = "kafka-cluster"
)

// ACL is one of Kafka's rules about a user.
type ACL struct {
	Type       kmsg.ACLResourceType        `json:"type"`
	Name       string                      `json:"name"`
	Pattern    kmsg.ACLResourcePatternType `json:"pattern"`
	Host       string                      `json:"host"`
	Operation  kmsg.ACLOperation           `json:"operation"`
	Permission kmsg.ACLPermissionType      `json:"permission"`
}

// Restriction is a user's ACLs. It stays when the last is deleted, because that must not give the
// user all its rights back. A stored one never changes.
type Restriction struct {
	ACLs []ACL `json:"acls"`
}

// Check refuses an ACL that could never apply.
func (a ACL) Check() error {
	invalid := func(why string) error { return fmt.Errorf("%w %s", kerr.InvalidRequest, why) }
	_, badHost := netip.ParseAddr(a.Host)
	switch {
	case a.Type < kmsg.ACLResourceTypeTopic || a.Type > kmsg.ACLResourceTypeTransactionalId:
		return invalid("An ACL is about a topic, a group, a transactional id or the cluster")
	case a.Name == "" || len(a.Name) > 1024 || !utf8.ValidString(a.Name),
		strings.ContainsFunc(a.Name, unicode.IsControl):
		return invalid("The name of a resource has 1 to 1024 bytes, and no control characters")
	case a.Type == kmsg.ACLResourceTypeCluster && a.Name != ClusterName:
		return invalid("The name of the cluster is " + ClusterName)
	case a.Pattern != kmsg.ACLResourcePatternTypeLiteral && a.Pattern != kmsg.ACLResourcePatternTypePrefixed:
		return invalid("The type of the pattern is literal or prefixed")
	case a.Host != Anything && badHost != nil:
		return invalid("The host is an IP address or *")
	case a.Operation < kmsg.ACLOperationAll || a.Operation > kmsg.ACLOperationIdempotentWrite:
		return invalid("The gateway has no such operation")
	case a.Permission != kmsg.ACLPermissionTypeAllow && a.Permission != kmsg.ACLPermissionTypeDeny:
		return invalid("An ACL either allows or denies")
	}
	return nil
}

func (a ACL) String() string {
	return fmt.Sprintf("%v %v on %v %v %s from %s", a.Permission, a.Operation, a.Pattern, a.Type, a.Name, a.Host)
}

// Covers reports whether the ACL's pattern includes a name.
func (a ACL) Covers(name string) bool {
	if a.Pattern == kmsg.ACLResourcePatternTypePrefixed {
		return strings.HasPrefix(name, a.Name)
	}
	return a.Name == name || a.Name == Anything
}

// Act is what a user wants to do.
type Act struct {
	Type kmsg.ACLResourceType
	Name string
	// Alias is a transactional id with its namespace, or empty. Only a pattern that spells the
	// namespace out applies to it.
	Alias     string
	Operation kmsg.ACLOperation
	From      netip.Addr
}

// impliedBy lists the operations whose allowance includes another.
var impliedBy = map[kmsg.ACLOperation][]kmsg.ACLOperation{
	kmsg.ACLOperationDescribe: {
		kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter,
	},
	kmsg.ACLOperationDescribeConfigs: {kmsg.ACLOperationAlterConfigs},
}

func (a ACL) concerns(act Act) bool {
	allows := a.Permission == kmsg.ACLPermissionTypeAllow
	createsTopic := act.Type == kmsg.ACLResourceTypeTopic && act.Operation == kmsg.ACLOperationCreate
	isNamed := a.Covers(act.Name) || act.Alias != "" && strings.Contains(a.Name, "/") && a.Covers(act.Alias)
	isResource := a.Type == act.Type && isNamed ||
		a.Type == kmsg.ACLResourceTypeCluster && allows && createsTopic
	isOperation := a.Operation == act.Operation || a.Operation == kmsg.ACLOperationAll ||
		allows && slices.Contains(impliedBy[act.Operation], a.Operation)
	if !isResource || !isOperation || a.Host == Anything {
		return isResource && isOperation
	}
	host, _ := netip.ParseAddr(a.Host) // Check has accepted it
	return host.Unmap() == act.From.Unmap()
}

// Permits applies the restrictions of all users to one. A denial wins. Beyond that, only a user
// with a restriction of its own needs an allowance.
func Permits(all map[string]*Restriction, user string, act Act) bool {
	isAllowed := all[user] == nil
	for _, r := range [...]*Restriction{all[user], all[Anything]} {
		if r == nil {
			continue
		}
		for _, a := range r.ACLs {
			if !a.concerns(act) {
				continue
			}
			if a.Permission == kmsg.ACLPermissionTypeDeny {
				return false
			}
			isAllowed = true
		}
	}
	return isAllowed
}
