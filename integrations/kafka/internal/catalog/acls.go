package catalog

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

const (
	aclKey = "acl/" // and a user's name
	// maxACLs keeps those of one user within a record.
	maxACLs = 1000
)

// Restrictions has those of some users.
type Restrictions = map[string]*access.Restriction

// EditACLs stores the restrictions that edit returns for the present ones, and lifts those that are
// nil. It may call the function again. Unlike EditUser, it only hastens the archive, because
// Kafka's tools would give up during the wait.
func (c *Catalog) EditACLs(ctx context.Context, edit func(present Restrictions) Restrictions) error {
	if err := c.Extend(ctx); err != nil {
		return err
	}
	var writer *btrlog.Writer
	err := c.change(ctx, func(v *View) (table.Changes, error) {
		writer = c.writer
		changes := table.Changes{}
		for user, r := range edit(v.Restrictions) {
			if r != nil && len(r.ACLs) > maxACLs {
				return nil, fmt.Errorf("%w A user has at most %d ACLs; use prefixes", kerr.PolicyViolation, maxACLs)
			}
			changes[aclKey+user] = r
		}
		return changes, nil
	})
	if err == nil {
		writer.EndSegment()
	}
	return err
}
