package postgres

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog"
)

// permits returns the refusal that a change of the log would meet. A command asks before its first
// step, so that it leaves nothing half done.
func (s *Snapshot) permits(ctx context.Context, rights btrlog.Rights) error {
	if err := s.client.CheckRights(ctx, s.info.Name, rights); err != nil {
		return err
	}
	if s.info.Role != btrlog.Writable {
		return fmt.Errorf("%w: log %q: %w; run this command against the cluster that is the log's home",
			btrlog.ErrInvalid, s.info.Name, btrlog.ErrReadOnly)
	}
	return nil
}
