package own

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

// Copy cannot tell how the records and the objects of a program without a Format refer to each
// other. Objects that are newer than the last record may have a checkpoint that is ahead of the
// log, and older ones a checkpoint that the log has trimmed past. But every program opens what a
// crash would leave. So Copy decides where the log ends at a moment at which it has all of the
// objects.

// maxFolderRounds is how often a running program may change its objects during a copy.
const maxFolderRounds = 10

// folderCopy is a folder of the source, and its copy.
type folderCopy struct {
	from, to Objects
	copied   map[string]string // the source's version of each object that the copy has
}

// settleWithFolders copies the objects of all programs without a Format, and calls settleSource.
func (c *Copying) settleWithFolders(ctx context.Context) error {
	from, to := c.From.otherFolders(), c.To.otherFolders()
	folders := make([]folderCopy, len(from))
	for i := range folders {
		folders[i] = folderCopy{from: from[i], to: to[i], copied: map[string]string{}}
	}

	// A fenced log grows no more, so its end is fixed once. That of any other is fixed anew between
	// each two listings.
	if c.options.Fence {
		if err := c.settleSource(ctx); err != nil {
			return err
		}
		if err := c.awaitListings(ctx, from); err != nil {
			return err
		}
	}

	// A round that finds no change shows that the objects were the same when the one before ended.
	for round := range maxFolderRounds + 2 {
		changed := false
		for i := range folders {
			differed, err := folders[i].update(ctx, c)
			if err != nil {
				return err
			}
			changed = changed || differed
		}
		if !changed && round > 0 {
			return nil
		}

		if c.options.Fence {
			continue
		}
		if err := c.settleSource(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: the program of log %s keeps changing its objects, so a copy might not open; stop it first",
		btrlog.ErrWriterActive, c.From.Info.Name)
}

// awaitListings follows a fence, because the source will be deleted with whatever is not listed.
func (c *Copying) awaitListings(ctx context.Context, folders []Objects) error {
	lag := c.From.Client.ListingLag()
	for _, folder := range folders {
		empty, err := folder.Empty(ctx)
		if err != nil {
			return err
		}
		if !empty && lag > 0 {
			c.options.Step(fmt.Sprintf("waiting %v, until the store lists all objects", lag.Round(time.Second)))
			return retry.Sleep(retry.HideCause(ctx), lag)
		}
	}
	return nil
}

// update makes the copy equal to a new listing, and reports whether that differed from the last.
func (f *folderCopy) update(ctx context.Context, c *Copying) (differed bool, _ error) {
	listed := map[string]string{}
	for object, err := range f.from.list(ctx, "") {
		if err != nil {
			return false, err
		}
		listed[object.Key] = object.ETag
	}
	if maps.Equal(listed, f.copied) {
		return false, nil
	}

	for name := range f.copied {
		if _, found := listed[name]; found {
			continue
		}
		if err := f.to.Remove(ctx, name); err != nil {
			return true, err
		}
		delete(f.copied, name)
	}

	for name, version := range listed {
		if had, found := f.copied[name]; found && had == version {
			continue
		}
		err := c.CopyObject(ctx, f.from, f.to, name)
		if errors.Is(err, objstore.ErrNotFound) { // the next listing lacks it
			continue
		}
		if err != nil && !f.from.isForeign(ctx, name, err) {
			return true, err
		}
		f.copied[name] = version
	}
	return true, nil
}
