package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// archivePatience limits the wait for a change of a user to be archived. By default, a node
// archives such short records every 40 s, and another steps in after as long again.
const archivePatience = 2 * time.Minute

// CheckWritable returns the error with which a change would fail for lack of a right, or because
// the catalog is a read-only copy. It fences nobody.
func (c *Catalog) CheckWritable(ctx context.Context) error {
	if err := c.Client.CheckRights(ctx, c.Log(), btrlog.RightAppend); err != nil {
		return err
	}
	info, err := c.Client.Info(ctx, c.Log())
	if err != nil {
		return err
	}
	return info.CheckWritable()
}

// EditUser changes a copy of a user, who has no passwords if there is none. A user who is left
// without a password is deleted. The function may run again after its change took effect.
//
// EditUser waits until the change is archived. Otherwise a restore from the object store could
// bring back a password that was revoked.
func (c *Catalog) EditUser(ctx context.Context, name string, edit func(*access.Login) error) error {
	var writer *btrlog.Writer
	err := c.change(ctx, func(v *View) (table.Changes, error) {
		writer = c.writer
		login := v.Users[name].Clone()
		err := edit(login)
		if len(login.Passwords) == 0 {
			return table.Changes{userKey + name: nil}, err
		}
		return table.Changes{userKey + name: login}, err
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, archivePatience)
	defer cancel()
	if err := writer.Archive(ctx, writer.Committed()); err != nil {
		return fmt.Errorf("the change is in force, but a restore could undo it until it is archived: %w", err)
	}
	return nil
}
