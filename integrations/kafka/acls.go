package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// errNoACLs has the code of a broker without an authorizer. Consoles and MirrorMaker go on after
// it. An empty list would say that nobody has any right.
var errNoACLs = fmt.Errorf("%w This gateway has no ACLs; a client's rights come with its login", kerr.SecurityDisabled)

// describeACLs refuses DescribeACLs, versions 0 to 3.
func (c *call) describeACLs(*kmsg.DescribeACLsRequest) *kmsg.DescribeACLsResponse {
	r := kmsg.NewPtrDescribeACLsResponse()
	r.ErrorCode, r.ErrorMessage = c.gateway.explain(errNoACLs, nil)
	return r
}

// createACLs refuses CreateACLs, versions 0 to 3.
func (c *call) createACLs(req *kmsg.CreateACLsRequest) *kmsg.CreateACLsResponse {
	r := kmsg.NewPtrCreateACLsResponse()
	code, message := c.gateway.explain(errNoACLs, nil)
	for range req.Creations {
		r.Results = append(r.Results, kmsg.CreateACLsResponseResult{ErrorCode: code, ErrorMessage: message})
	}
	return r
}

// deleteACLs refuses DeleteACLs, versions 0 to 3.
func (c *call) deleteACLs(req *kmsg.DeleteACLsRequest) *kmsg.DeleteACLsResponse {
	r := kmsg.NewPtrDeleteACLsResponse()
	code, message := c.gateway.explain(errNoACLs, nil)
	for range req.Filters {
		r.Results = append(r.Results, kmsg.DeleteACLsResponseResult{ErrorCode: code, ErrorMessage: message})
	}
	return r
}
