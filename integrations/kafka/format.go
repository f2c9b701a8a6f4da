package kafka

import (
	"context"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/partition"
	"github.com/btrlog/btrlog/own"
)

// Format lets package own copy and verify the gateway's logs. To copy a cluster of gateways, copy
// all its logs, and change nothing in their names but [Config.Name].
func Format() own.Format {
	return own.Format{
		Kind:      catalog.Kind,
		Folder:    partition.Folder,
		Recognize: catalog.IsCatalog,
		CheckCopy: checkCopy,
		Copy:      copyLog,
		Verify:    partition.VerifyChunks,
		Needs:     catalog.Needs,
	}
}

func checkCopy(source btrlog.LogInfo, name string) error {
	_, err := catalog.Renamer(source.Name, name)
	return err
}

func copyLog(ctx context.Context, c *own.Copying) (own.Rewrite, error) {
	if err := partition.CopyChunks(ctx, c); err != nil {
		return nil, err
	}
	return catalog.Renamer(c.From.Info.Name, c.To.Info.Name)
}
