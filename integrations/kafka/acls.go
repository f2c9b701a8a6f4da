package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/tenancy"
)

var (
	// errNoACLs has the code of a broker without an authorizer. Consoles and MirrorMaker go on
	// after it. An empty list would say that nobody has any right.
	errNoACLs     = fmt.Errorf("%w A gateway without credentials has no logins, and so no ACLs", kerr.SecurityDisabled)
	errChangeACLs = fmt.Errorf("%w Only a login with the right admin changes ACLs", kerr.ClusterAuthorizationFailed)
	errPrincipal  = fmt.Errorf("%w A principal has the form User:NAME", kerr.InvalidRequest)
)

// binding is an ACL and its user.
type binding struct {
	user string
	acl  access.ACL
}

type aclFilter = kmsg.DeleteACLsRequestFilter

func (b binding) passes(f aclFilter) bool {
	is := func(wanted *string, value string) bool { return wanted == nil || *wanted == value }
	a := b.acl
	isResource := is(f.ResourceName, a.Name) &&
		(f.ResourcePatternType == kmsg.ACLResourcePatternTypeAny || f.ResourcePatternType == a.Pattern)
	if f.ResourcePatternType == kmsg.ACLResourcePatternTypeMatch {
		isResource = f.ResourceName == nil || a.Covers(*f.ResourceName)
	}

	isType := f.ResourceType == kmsg.ACLResourceTypeAny || f.ResourceType == a.Type
	isCaller := is(f.Principal, access.PrincipalPrefix+b.user) && is(f.Host, a.Host)
	isOperation := f.Operation == kmsg.ACLOperationAny || f.Operation == a.Operation
	isPermission := f.PermissionType == kmsg.ACLPermissionTypeAny || f.PermissionType == a.Permission
	return isResource && isType && isCaller && isOperation && isPermission
}

func findACLs(all catalog.Restrictions, f aclFilter) (found []binding) {
	for _, user := range slices.Sorted(maps.Keys(all)) {
		for _, a := range all[user].ACLs {
			if b := (binding{user: user, acl: a}); b.passes(f) {
				found = append(found, b)
			}
		}
	}
	return found
}

// describeACLs answers DescribeACLs, versions 0 to 3. A login without the right monitor sees only
// those that apply to itself.
func (c *call) describeACLs(req *kmsg.DescribeACLsRequest) *kmsg.DescribeACLsResponse {
	r := kmsg.NewPtrDescribeACLsResponse()
	if c.user == nil {
		r.ErrorCode, r.ErrorMessage = c.gateway.explain(errNoACLs, nil)
		return r
	}
	filter := aclFilter{
		ResourceType:        req.ResourceType,
		ResourceName:        req.ResourceName,
		ResourcePatternType: req.ResourcePatternType,
		Principal:           req.Principal,
		Host:                req.Host,
		Operation:           req.Operation,
		PermissionType:      req.PermissionType,
	}
	indexOf := map[access.ACL]int{} // of each resource in the reply
	for _, b := range findACLs(c.gateway.catalog.View().Restrictions, filter) {
		if b.user != c.user.Subject && !c.user.Has(tenancy.Monitor) {
			continue
		}
		resource := access.ACL{Type: b.acl.Type, Name: b.acl.Name, Pattern: b.acl.Pattern}
		if _, isListed := indexOf[resource]; !isListed {
			indexOf[resource] = len(r.Resources)
			r.Resources = append(r.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType:        resource.Type,
				ResourceName:        resource.Name,
				ResourcePatternType: resource.Pattern,
			})
		}
		out := &r.Resources[indexOf[resource]]
		out.ACLs = append(out.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal:      access.PrincipalPrefix + b.user,
			Host:           b.acl.Host,
			Operation:      b.acl.Operation,
			PermissionType: b.acl.Permission,
		})
	}
	return r
}

func (c *call) checkACLAdmin() error {
	switch {
	case c.user == nil:
		return errNoACLs
	case !c.user.Has(tenancy.Admin):
		return errChangeACLs
	}
	return nil
}

func (c *call) bindingOf(in kmsg.CreateACLsRequestCreation) (binding, error) {
	user, isUser := strings.CutPrefix(in.Principal, access.PrincipalPrefix)
	if !isUser || access.CheckUserName(user) != nil {
		return binding{}, errPrincipal
	}
	// Such an ACL from Kafka would match nobody, and leave its client unrestricted.
	if strings.Contains(user, "CN=") && c.gateway.catalog.View().Users[user] == nil {
		return binding{}, fmt.Errorf("%w Name a certificate's client without CN=, as in User:shop", kerr.InvalidRequest)
	}
	a := access.ACL{
		Type:       in.ResourceType,
		Name:       in.ResourceName,
		Pattern:    in.ResourcePatternType,
		Host:       in.Host,
		Operation:  in.Operation,
		Permission: in.PermissionType,
	}
	return binding{user: user, acl: a}, a.Check()
}

// createACLs answers CreateACLs, versions 0 to 3. A user's first ACL takes away all that no ACL
// allows, so those of one request take effect together.
func (c *call) createACLs(req *kmsg.CreateACLsRequest) *kmsg.CreateACLsResponse {
	var added []binding
	refusals := make([]error, len(req.Creations))
	for i, in := range req.Creations {
		b, err := c.bindingOf(in)
		refusals[i] = cmp.Or(c.checkACLAdmin(), err)
		if refusals[i] == nil {
			added = append(added, b)
		}
	}
	err := c.changeACLs(added, true)

	r := kmsg.NewPtrCreateACLsResponse()
	for _, refusal := range refusals {
		code, message := c.gateway.explain(cmp.Or(refusal, err), kerr.RequestTimedOut)
		r.Results = append(r.Results, kmsg.CreateACLsResponseResult{ErrorCode: code, ErrorMessage: message})
	}
	return r
}

// deleteACLs answers DeleteACLs, versions 0 to 3. A user stays restricted without its last ACL.
func (c *call) deleteACLs(req *kmsg.DeleteACLsRequest) *kmsg.DeleteACLsResponse {
	found := make([][]binding, len(req.Filters))
	err := c.checkACLAdmin()
	if err == nil {
		err = c.gateway.catalog.Refresh(c.ctx) // another gateway may just have added one
	}
	if err == nil {
		for i, f := range req.Filters {
			found[i] = findACLs(c.gateway.catalog.View().Restrictions, f)
		}
		err = c.changeACLs(slices.Concat(found...), false)
	}

	r := kmsg.NewPtrDeleteACLsResponse()
	for _, bindings := range found {
		var out kmsg.DeleteACLsResponseResult
		out.ErrorCode, out.ErrorMessage = c.gateway.explain(err, kerr.RequestTimedOut)
		for _, b := range bindings {
			out.MatchingACLs = append(out.MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{
				ErrorCode:           out.ErrorCode,
				ResourceType:        b.acl.Type,
				ResourceName:        b.acl.Name,
				ResourcePatternType: b.acl.Pattern,
				Principal:           access.PrincipalPrefix + b.user,
				Host:                b.acl.Host,
				Operation:           b.acl.Operation,
				PermissionType:      b.acl.Permission,
			})
		}
		r.Results = append(r.Results, out)
	}
	return r
}

// changeACLs adds or deletes some, and records each in the audit log.
func (c *call) changeACLs(bindings []binding, adds bool) error {
	if len(bindings) == 0 {
		return nil
	}
	verb := "delete "
	if adds {
		verb = "add "
	}
	var ends []func(error) error
	for _, b := range bindings {
		event := btrlog.GatewayEvent{Action: actionChangeACLs, User: b.user, Detail: verb + b.acl.String()}
		ends = append(ends, c.announce(event))
	}

	err := c.gateway.catalog.EditACLs(c.ctx, func(present catalog.Restrictions) catalog.Restrictions {
		changed := catalog.Restrictions{}
		for _, b := range bindings {
			if present[b.user] == nil && !adds { // it was reset meanwhile
				continue
			}
			old := cmp.Or(changed[b.user], present[b.user], new(access.Restriction))
			acls := slices.DeleteFunc(slices.Clone(old.ACLs), func(a access.ACL) bool { return a == b.acl })
			if adds {
				acls = append(acls, b.acl)
			}
			changed[b.user] = &access.Restriction{ACLs: acls}
		}
		return changed
	})
	for _, end := range ends {
		err = end(err)
	}
	return err
}
