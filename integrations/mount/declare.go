package mount

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// declareParents tells the tools which logs have the chunks that a fork shares.
func declareParents(ctx context.Context, client *btrlog.Client, w *btrlog.Writer, parents []uint64) error {
	d := btrlog.Declaration{Objects: true}
	for _, id := range parents {
		name, err := client.NameOf(ctx, btrlog.LogID(id))
		if errors.Is(err, btrlog.ErrNotFound) { // no mirror has brought it to this cluster
			continue
		}
		if err != nil {
			return err
		}
		d.Needs = append(d.Needs, btrlog.Ref{Name: name, ID: btrlog.LogID(id)})
	}
	if err := w.Declare(ctx, d); !errors.Is(err, btrlog.ErrNotFinalized) { // a mirror then reads the index
		return err
	}
	return nil
}

// declareOlderFork catches up on a fork that was made below format level 7. A failure must not keep
// the files from their user, because a mirror also finds the parents in the index.
func (p *replayer) declareOlderFork(ctx context.Context, log *own.Log) {
	if len(p.parents) == 0 || len(p.info.Declared.Needs) > 0 {
		return
	}
	if err := declareParents(ctx, log.Client(), log.Writer, p.parents); err != nil {
		p.logger.Warn("cannot declare the fork's parents; the next mount tries again", "error", err)
	}
}
