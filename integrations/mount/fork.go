package mount

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

var errExpired = errors.New("retention has removed that state meanwhile; try again, or raise the mount's --keep-for")

// ErrUnfinishedFork accompanies an error of [Fork] that has left the new log behind.
var ErrUnfinishedFork = errors.New("the fork is unfinished")

// Fork creates the log name as a writable copy of the files in cfg.Log, as they are now or were at
// cfg.At. It fences nobody. The copy shares the chunks of the checkpoint before that time, so only
// later changes are stored again. It inherits the settings that cfg does not give.
func Fork(ctx context.Context, client *btrlog.Client, cfg Config, name string) error {
	ctx = retry.HideCause(ctx)
	cfg.setDefaults()
	cfg.Checkpoints = true
	if err := cfg.checkRanges(); err != nil {
		return err
	}
	p, err := newReplayer(ctx, client, &cfg, attrs{Mode: syscall.S_IFDIR})
	if err != nil {
		return err
	}
	defer p.close()
	defer context.AfterFunc(ctx, func() { p.fail(context.Cause(ctx)) })()
	// The mirror would undo the fork's pin, and then delete the chunks that the fork shares.
	if err := p.info.CheckWritable(); err != nil {
		return fmt.Errorf("%w; to get its files in this cluster, use 'btrlog log copy'", err)
	}
	if err := p.view(ctx); err != nil {
		return err
	}
	like := p.info.Options
	options := btrlog.LogOptions{Survive: like.Survive, SegmentBytes: like.SegmentBytes, FlushAge: like.FlushAge}
	if like.Survive == "" {
		options.Replicas = like.Replicas
		options.WriteQuorum = like.WriteQuorum
		options.Zones = like.Zones
	}
	// This also allows the pin: a credential has the same rights on every log that it can read.
	if err := client.CheckRights(ctx, name, btrlog.RightCreate|btrlog.RightAppend); err != nil {
		return err
	}
	info, err := asMount(client).Create(ctx, name, options)
	if err != nil {
		return err
	}
	// Whoever has opened the new log in the meantime owns it, so a failure here deletes nothing.
	writer, err := asMount(client).OpenWriter(ctx, name,
		btrlog.WriterOptions{IfSilentFor: TakeoverAfter, Log: info.ID})
	if err == nil {
		err = errors.Join(p.forkInto(ctx, client, info, writer), writer.Close(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w; %w, so delete log %s before you repeat the command", err, ErrUnfinishedFork, name)
	}
	return nil
}

// forkInto writes the fork's first checkpoint. Until its record is committed, no mount accepts the
// log. The pins come before that record, or the parent could collect chunks of a usable fork.
func (p *replayer) forkInto(ctx context.Context, client *btrlog.Client, info btrlog.LogInfo, w *btrlog.Writer) error {
	commit := func(r record) error {
		lsn, err := w.Append(ctx, r.encode(nil))
		if err != nil {
			return err
		}
		return w.Sync(ctx, lsn)
	}
	s, holds := p.cfg.settings(p.tree), p.tree.stored()
	if w.Info().Recovered != 0 {
		return fmt.Errorf("another program has appended to log %s", info.Name)
	}
	if err := commit(record{kind: kindSnapshot, settings: &s}); err != nil {
		return err
	}
	// The parent keeps running, and may give up the checkpoint before the pin is there.
	err := p.pinFor(ctx, info)
	for try := 0; errors.Is(err, errExpired) && try < 5; try++ {
		if err = p.view(ctx); err == nil {
			err = p.pinFor(ctx, info)
		}
	}
	if err != nil {
		return err
	}
	keys, err := client.OpenReader(ctx, info.Name)
	if err != nil {
		return err
	}
	// The tree becomes that of the new log: without a history, and with its cut at LSN 1.
	t := p.tree
	now := time.Now().UnixNano()
	for name := range t.Inodes[historyIno].Entries {
		t.forgetAll(t.Inodes[historyIno], name)
	}
	t.findOwners()
	if p.cfg.Keep != nil {
		t.KeepBytes = *p.cfg.Keep
	}
	t.Marks = []mark{{LSN: 1}}
	t.Keep = 1
	t.Settings = s
	t.History.Since = now
	u := &upload{draft: t.draft(), from: p.files, to: objectsOf(client, info, keys), calm: func() bool { return false }}
	u.to.Waiting = p.objects.Waiting
	name, err := u.run(ctx)
	if err != nil {
		return err
	}
	stored, err := u.to.updateIndex(ctx, func(x *index) error {
		x.Latest = 2 // the LSN that the checkpoint's record is about to get
		return nil
	})
	if err != nil {
		return err
	}
	if err := declareParents(ctx, client, w, stored.Parents); err != nil {
		return err
	}
	if err := commit(record{kind: kindCheckpoint, checkpoint: checkpoint{Time: now, Manifest: name}}); err != nil {
		return err
	}
	if holds.isKnown() {
		body, _ := json.Marshal(note{Holds: holds}) // This type always encodes.
		if err := commit(record{kind: kindCarry, body: body}); err != nil {
			return err
		}
	}
	return commit(record{kind: kindUnmount})
}

// pinFor records a fork with every log whose chunks it shares. With a more distant ancestor, the
// fork gets a copy of its parent's pin, so that it outlives the parent.
func (p *replayer) pinFor(ctx context.Context, fork btrlog.LogInfo) error {
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	owners := map[uint64]bool{}
	base := p.tree.lastCheckpoint()
	for _, k := range p.tree.Chunks {
		owners[k.Owner] = true
	}
	// The fork learns of its pins first, so that its deletion can remove them.
	_, err := p.objects.of(uint64(fork.ID)).updateIndex(ctx, func(x *index) error {
		x.Parents = slices.AppendSeq(x.Parents, maps.Keys(owners))
		slices.Sort(x.Parents)
		x.Parents = slices.Compact(x.Parents)
		return nil
	})
	if err != nil {
		return err
	}
	for owner := range owners {
		_, err := p.objects.of(owner).updateIndex(ctx, func(x *index) error {
			own := pin{Fork: fork.Name, ID: uint64(fork.ID), Manifest: base.Checkpoint.Manifest}
			inherited := slices.IndexFunc(x.Pins, func(q pin) bool { return q.ID == p.objects.log })
			switch {
			case x.Version == 0:
				return fmt.Errorf("%s is missing or damaged; its mount writes it again with the next checkpoint",
					p.objects.of(owner).Key(indexName))
			case inherited >= 0:
				own.Manifest = x.Pins[inherited].Manifest
			case owner != p.objects.log && x.Spare != 0:
				return nil // The parent's pin was lost, and the chunks stay for good.
			case owner != p.objects.log, base.LSN < x.Floor:
				return errExpired
			}
			x.Pins = append(slices.DeleteFunc(x.Pins, func(q pin) bool { return q.ID == own.ID }), own)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
