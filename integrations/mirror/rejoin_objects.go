package mirror

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// A mirror makes a copy's objects equal to its original's. So a rejoin first saves those that only
// the former home has (MR13). After a trim, they are all that is left of that side's last records.

// SurplusObjects are the objects of a log that its home lacks, or has with other content. Those may
// be checkpoints, base backups or proofs.
type SurplusObjects struct {
	Log btrlog.LogInfo
	// Digest is a short text that is the same whenever the objects are.
	Digest string
	// Objects yields them as they are stored, in the order of their keys.
	Objects iter.Seq2[Object, error]
}

// Object is an object beside a log. Its key is relative to the cluster's root.
type Object struct {
	Key  string
	Data []byte
}

// surplusObjects lists the objects that only the replica has, in the order of their keys.
func (l *link) surplusObjects(ctx context.Context, replica *meta.LogRecord) ([]object, error) {
	in := foldersOf(replica)
	has, err := l.to.objectsOf(ctx, replica, in)
	if err != nil || len(has) == 0 {
		return nil, err
	}
	atHome, err := l.from.objectsOf(ctx, replica, in)
	if err != nil {
		return nil, err
	}

	keys := slices.Sorted(maps.Keys(has))
	shared := make([]bool, len(keys))
	err = each(ctx, keys, objectsAtOnce, func(ctx context.Context, i int) (err error) {
		if original, found := atHome[keys[i]]; found {
			shared[i], err = l.areEqual(ctx, original, has[keys[i]])
		}
		return err
	})

	var surplus []object
	for i, key := range keys {
		if !shared[i] {
			surplus = append(surplus, has[key])
		}
	}
	return surplus, err
}

// areEqual reports whether one of two objects is known to be a copy of the other.
func (l *link) areEqual(ctx context.Context, original, replica object) (bool, error) {
	if original.size != replica.size || !original.changes {
		return original.size == replica.size, nil
	}
	if copied, err := l.from.isCopyOf(ctx, original.key, replica.etag); copied || err != nil {
		return copied, err
	}
	return l.to.isCopyOf(ctx, replica.key, original.etag)
}

// isCopyOf reports whether an object came from the version that has an ETag in the other cluster.
// Two stores' ETags cannot be compared.
func (c *side) isCopyOf(ctx context.Context, key, etag string) (bool, error) {
	info, err := limited(ctx, func(ctx context.Context) (objstore.Info, error) { return c.store.Head(ctx, c.root+key) })
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	return info.Metadata[versionKey] == versionOf(etag), err
}

// noteObjects counts the objects that a rejoin has to save.
func (r *rejoiner) noteObjects(objects []object, done *Rejoined) {
	done.Objects = len(objects)
	done.ObjectBytes = 0
	for _, o := range objects {
		done.ObjectBytes += o.size
	}
}

func errUnsaved(done *Rejoined) error {
	return stuckf("%s would be deleted, and are not saved; set Options.SaveObjects", describeObjects(done))
}

func describeObjects(done *Rejoined) string {
	return fmt.Sprintf("the objects that only this side has (%d, with %d bytes)", done.Objects, done.ObjectBytes)
}

// saveObjects must follow the log's fence, and precede the step that lets a mirror go on.
func (r *rejoiner) saveObjects(ctx context.Context, log *meta.LogRecord, done *Rejoined) error {
	objects, err := r.link.surplusObjects(ctx, log)
	if err != nil {
		return err
	}
	r.noteObjects(objects, done)
	if len(objects) > 0 && r.options.SaveObjects == nil {
		return errUnsaved(done)
	}
	if len(objects) == 0 {
		return nil
	}

	if err := r.saves.take(ctx); err != nil {
		return err
	}
	defer r.saves.give()
	reader, err := r.link.to.openReader(ctx, log)
	if err != nil {
		return err
	}
	r.options.step("saving the objects of log %s", log.Name)
	s := SurplusObjects{Log: reader.Info(), Digest: digestOf(objects), Objects: r.readObjects(ctx, objects)}
	if err := r.options.SaveObjects(ctx, s); err != nil {
		return fmt.Errorf("its objects were not saved, so it keeps them: %w", err)
	}
	return nil
}

func digestOf(objects []object) string {
	const shownBytes = 8
	hash := sha256.New()
	for _, o := range objects {
		_, _ = fmt.Fprintf(hash, "%q %q\n", o.key, o.etag) // a hash never fails
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:shownBytes])
}

// readObjects fails if an object is not the listed one any more, because the digest stands for
// those. The step then begins again.
func (r *rejoiner) readObjects(ctx context.Context, objects []object) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for _, o := range objects {
			read, err := r.link.to.read(ctx, o.key, "")
			if errors.Is(err, objstore.ErrNotFound) || err == nil && read.version != versionOf(o.etag) {
				err = errObjectsChanged
			}
			if !yield(Object{Key: o.key, Data: read.body}, err) || err != nil {
				return
			}
		}
	}
}
