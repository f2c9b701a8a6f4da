package mount

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// ErrHasForks means that a log was not deleted, because other logs share its chunks.
var ErrHasForks = errors.New("it has forks")

var errExpired = errors.New("retention has removed that state meanwhile; try again, or raise the mount's --keep-for")

// Fork creates the log name as a writable copy of the files in cfg.Log, as they are now or were at
// cfg.At. It fences nobody. The copy shares the chunks of the checkpoint before that time, so only
// later changes are stored again. It inherits the settings that cfg does not give.
func Fork(ctx context.Context, client *btrlog.Client, cfg Config, name string) error {
	cfg.setDefaults()
	cfg.NoCreate = true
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
	info, err := asMount(client).Create(ctx, name, options)
	if err != nil {
		return err
	}
	// Whoever has opened the new log in the meantime owns it, so a failure here deletes nothing.
	writer, err := asMount(client).OpenWriter(ctx, name, btrlog.WriterOptions{IfSilentFor: TakeoverAfter})
	if err == nil {
		err = errors.Join(p.forkInto(ctx, client, info, writer), writer.Close(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w; the fork is unfinished, so delete log %s before you repeat the command", err, name)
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
	s := p.cfg.settings(p.tree)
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
	_, err = u.to.updateIndex(ctx, func(x *index) error {
		x.Latest = 2 // the LSN that the checkpoint's record is about to get
		return nil
	})
	if err != nil {
		return err
	}
	if err := commit(record{kind: kindCheckpoint, checkpoint: checkpoint{Time: now, Manifest: name}}); err != nil {
		return err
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

// DeleteLog is like [btrlog.Client.Delete], and also deletes the log's checkpoints, if it has any.
// It returns [ErrHasForks] and changes nothing while a fork needs them.
func DeleteLog(ctx context.Context, client *btrlog.Client, name string) error {
	return DeleteLogWith(ctx, client, name, client.Delete)
}

// DeleteLogWith is like [DeleteLog], with another way to delete the log itself, such as
// [btrlog.Client.DeleteHeld].
func DeleteLogWith(
	ctx context.Context, client *btrlog.Client, name string, remove func(context.Context, string) error,
) error {
	info, err := client.Info(ctx, name)
	if own.IsOutage(err) {
		return err
	} else if err != nil {
		return remove(ctx, name)
	}
	brief, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	o := objectsOf(client, info, nil)
	o.OutlastRefusals = false
	x, err := o.readIndex(brief)
	if errors.Is(err, objstore.ErrDenied) { // The right to delete does not include the right to read.
		return remove(ctx, name)
	} else if err != nil {
		return err
	}
	x.dropDeadPins(ctx, client)
	if len(x.Pins) > 0 {
		var names []string
		for _, p := range x.Pins {
			names = append(names, p.Fork)
		}
		return fmt.Errorf("log %s was not deleted: %w, which share its data: %s", name, ErrHasForks,
			strings.Join(names, ", "))
	}
	// The log goes before its objects, or a failure would leave a log whose chunks are gone.
	if err := remove(ctx, name); err != nil {
		return err
	}
	if err := o.deleteAll(brief, client, x); err != nil {
		return fmt.Errorf("log %s is deleted, but its checkpoints remain under %s: %w", name, o.Key(""), err)
	}
	return nil
}

// DeleteCheckpoints completes a [DeleteLog] that has ended after it deleted the log itself. The
// caller must know that the log with this ID is deleted. It is safe to repeat.
func DeleteCheckpoints(ctx context.Context, client *btrlog.Client, id btrlog.LogID) error {
	o := objectsOf(client, btrlog.LogInfo{ID: id}, nil)
	o.OutlastRefusals = false
	o.Patience = storePatience
	x, err := o.readIndex(ctx)
	if err != nil {
		return err
	}
	return o.deleteAll(ctx, client, x)
}

// deleteAll deletes the objects of a deleted log, which had the index x.
func (o objects) deleteAll(ctx context.Context, client *btrlog.Client, x index) error {
	if x.Version == 0 { // Without an index, the log is not known to have checkpoints.
		return nil
	}
	o.unpin(ctx, x.Parents)
	// The highest floor refuses new forks. A pin that came since x was read shows in the result.
	x, err := o.updateIndex(ctx, func(x *index) error {
		if x.Version == 0 {
			return errNoIndex
		}
		x.Floor = math.MaxInt64
		x.dropDeadPins(ctx, client)
		return nil
	})
	switch {
	case errors.Is(err, errNoIndex): // Another call has finished.
		return nil
	case err != nil:
		return err
	case len(x.Pins) > 0 || x.Spare != 0:
		return errors.New("a fork may need them")
	}
	// The index goes last, so that a repeated call finds the rest.
	if _, err := o.sweep(ctx, func(name string) bool { return name != indexName }); err != nil {
		return err
	}
	return o.Plain().Remove(ctx, indexName)
}

var errNoIndex = errors.New("the log has no index")

// unpin removes the pins of a deleted fork. A parent's mount drops them too, but only if it may ask
// for the fork's name. That is why a failure here is no error.
func (o objects) unpin(ctx context.Context, parents []uint64) {
	for _, parent := range parents {
		_, _ = o.of(parent).updateIndex(ctx, func(x *index) error {
			if x.Version == 0 {
				return errNoIndex
			}
			x.Pins = slices.DeleteFunc(x.Pins, func(p pin) bool { return p.ID == o.log })
			return nil
		})
	}
}
