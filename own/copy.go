package own

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// unfinished is the kind of a copy until it is verified, so that no program takes it for whole.
	unfinished = "unfinished-copy"
	// archivePatience covers the nodes' turns at writing a pack.
	archivePatience = 8 * time.Minute
)

// CopyOptions configures [Copy].
type CopyOptions struct {
	// Formats are the kinds of programs whose records or objects need more than a plain copy.
	Formats []Format
	// Fence ends the source's writer first, and returns only when the copy is archived. The result
	// then lets [DeleteWhole] delete the source if it is unchanged. Without Fence, the copy has the
	// records and the objects that the source had at one moment during the call.
	Fence bool
	// Source, if not zero, must be the source's ID.
	Source btrlog.LogID
	// DryRun makes the checks with which a copy begins, and creates and fences nothing.
	DryRun bool
	// Progress, if not nil, is called with the number of further records and bytes that are copied.
	Progress func(records, bytes int64)
	// Step, if not nil, learns what Copy begins to do.
	Step func(what string)
}

// Copying is a copy in progress.
type Copying struct {
	// From and To have the same Tail.
	From, To Site
	options  CopyOptions
	name     string // of To
	format   Format
	out      Transcript // of To
	written  hash.Hash  // of all that was appended
	// hasRecords means that the copy may have some.
	hasRecords bool
}

// Stored reports that so many bytes of objects were copied.
func (c *Copying) Stored(bytes int) { c.options.Progress(0, int64(bytes)) }

// CopyObject copies one object, and encrypts it anew as its two folders say.
func (c *Copying) CopyObject(ctx context.Context, from, to Objects, name string) error {
	ctx = retry.HideCause(ctx)
	body, _, err := from.Get(ctx, name, objstore.MaxBodyBytes)
	if err != nil {
		return err
	}
	c.Stored(len(body))
	return to.Put(ctx, name, body)
}

// Copy creates a log with the options, mark, LSNs, positions, batches, gaps and [Objects] of
// another, and reads it back. The two clients may have other clusters and other keys. The copy has
// a new ID, and neither holds nor proofs. Copy returns the source as it was copied.
//
// A log with parts, such as a [Set], is copied as a whole. In the names of the parts, the copy's
// name takes the place of the source's. A part alone is refused with [ErrPart].
//
// It returns [btrlog.ErrExists] if the name is taken. After any other failure, it tries to delete
// the copy. It never changes the source, except as [CopyOptions.Fence] says.
func Copy(
	ctx context.Context, from *btrlog.Client, source string, to *btrlog.Client, name string, o CopyOptions,
) (Site, error) {
	ctx = retry.HideCause(ctx)
	if o.Progress == nil {
		o.Progress = func(int64, int64) {}
	}
	if o.Step == nil {
		o.Step = func(string) {}
	}

	var w wholeCopy
	if err := w.plan(ctx, from, source, to, name, o); err != nil {
		return Site{}, err
	}
	if !o.DryRun {
		if err := w.run(ctx, to); err != nil {
			return Site{}, w.abandon(ctx, err)
		}
	}
	return w.source(), nil
}

// inspect finds what would make the copy fail from the start.
func (c *Copying) inspect(ctx context.Context, client *btrlog.Client, source, name string) (format Format, err error) {
	if c.From, err = openSite(ctx, client, source); err != nil {
		return format, err
	}
	if id := c.options.Source; id != 0 && id != c.From.Info.ID {
		return format, errReplaced(source)
	}
	if _, err := c.From.Reader.EncryptObject("the copy", nil); err != nil { // the keys are wrong
		return format, err
	}
	if c.From.Info.Mark.Kind == unfinished {
		return format, fmt.Errorf("%w: log %s is an unfinished copy; delete it", btrlog.ErrInvalid, source)
	}
	known := slices.Clone(c.options.Formats)
	for _, folder := range ownersFolders {
		if !slices.ContainsFunc(known, func(f Format) bool { return f.Folder == folder }) {
			known = append(known, Format{Folder: folder, NoCopy: "this program does not know its objects in " + folder})
		}
	}
	formats, err := FormatsOf(ctx, c.From, known)
	for _, f := range formats {
		if f.NoCopy != "" {
			return format, fmt.Errorf("%w: log %s cannot be copied: %s", btrlog.ErrInvalid, source, f.NoCopy)
		}
		if f.CheckCopy != nil {
			if err := f.CheckCopy(c.From.Info, name); err != nil {
				return format, err
			}
		}
		if f.Copy != nil {
			format = f
		}
	}
	return format, err
}

// check finds the missing rights that would stop the copy halfway, and a name that is taken.
func (c *Copying) check(ctx context.Context, to *btrlog.Client, name string) error {
	source := &c.From.Info
	if c.options.Fence {
		if err := c.From.Client.CheckRights(ctx, source.Name, btrlog.RightAppend); err != nil {
			return err
		}
	}

	needs := btrlog.RightCreate | btrlog.RightAppend | btrlog.RightDelete // its mark changes at the end
	retains := source.Options.RetainAge != 0 || source.Options.RetainBytes != 0
	if source.TrimBefore > 1 || len(source.Lost) > 0 || retains {
		needs |= btrlog.RightTrim
	}
	if err := to.CheckRights(ctx, name, needs); err != nil {
		return err
	}

	taken, err := to.Info(ctx, name)
	switch {
	case err == nil && taken.Mark.Kind == unfinished:
		return errUnfinished
	case err == nil:
		return &btrlog.Error{Kind: btrlog.ErrExists, Op: "create", Log: name}
	case errors.Is(err, btrlog.ErrNotFound):
		return nil
	}
	return err
}

func (c *Copying) create(ctx context.Context, client *btrlog.Client, name string) (err error) {
	like := c.From.Info.Options
	// Retention comes last, or it could overtake the verification.
	o := btrlog.LogOptions{Survive: like.Survive, SegmentBytes: like.SegmentBytes, Window: like.Window,
		Durability: like.Durability, FlushAge: like.FlushAge, Positions: like.Positions}
	if like.Survive == "" {
		o.Replicas = like.Replicas
		o.WriteQuorum = like.WriteQuorum
		o.Zones = like.Zones
	}
	client = client.As(btrlog.Mark{Kind: unfinished})
	c.To.Client = client
	c.To.Info, err = client.Create(ctx, name, o)
	c.out = Transcript{Client: client, Log: c.To.Info}
	return err
}

func (c *Copying) openTarget(ctx context.Context) (err error) {
	to := &c.To
	if to.Reader, err = to.Client.OpenReader(ctx, to.Info.Name); err != nil {
		return err
	}
	if to.Reader.ID() != to.Info.ID {
		return errReplaced(to.Info.Name)
	}
	return nil
}

// run copies and verifies one log. Its format may replace the given Rewrite.
func (c *Copying) run(ctx context.Context, rewrite Rewrite) error {
	format := c.format
	if err := c.openTarget(ctx); err != nil {
		return err
	}

	c.options.Step("copying")

	// The end is fixed first, because a format copies the objects that the records up to it need.
	if err := c.settleWithFolders(ctx); err != nil {
		return err
	}
	c.To.Tail = c.From.Tail

	if format.Copy != nil {
		special, err := format.Copy(ctx, c)
		if err != nil {
			return err
		}
		if special != nil {
			rewrite = special
		}
	}

	// This is set before the first append, because one that fails may still leave a record.
	c.hasRecords = true
	if err := c.copyRecords(ctx, rewrite); err != nil {
		return err
	}

	// Until the copy has passed, it keeps the mark that makes programs refuse it.
	c.options.Step("reading the copy back")
	if err := c.verify(ctx, format); err != nil {
		return err
	}
	c.out.Close(ctx) // that ends the last segment
	return nil
}

// settleSource decides where the copy ends.
func (c *Copying) settleSource(ctx context.Context) (err error) {
	from := &c.From
	var fenced btrlog.WriterInfo
	if c.options.Fence {
		o := btrlog.WriterOptions{NoAppends: true, Log: from.Info.ID}
		w, err := from.Client.As(btrlog.Mark{}).OpenWriter(ctx, from.Info.Name, o)
		if err != nil {
			return err
		}
		fenced = w.Info()
		from.Tail = fenced.Recovered
		_ = w.Close(ctx) // it has no records
	} else if from.Tail, err = from.Reader.Tail(ctx); err != nil {
		return err
	}

	// The metadata is read after the fence, because a deletion of the source compares it with this
	// result. With the epoch of a later writer in it, that would delete records that the copy
	// lacks.
	info, err := from.Client.Info(ctx, from.Info.Name)
	switch {
	case err != nil:
		return err
	case info.ID != from.Info.ID || c.options.Fence && info.UserEpoch != fenced.Epoch:
		return fmt.Errorf("%w: %s has opened log %s meanwhile; stop that program first",
			btrlog.ErrFenced, info.Opener, info.Name)
	}

	from.Info = info
	from.Tail = max(from.Tail, info.TrimBefore-1)
	return nil
}

func (c *Copying) copyRecords(ctx context.Context, rewrite Rewrite) error {
	if err := c.copyTrim(ctx); err != nil {
		return err
	}

	gap := func(lost btrlog.LostRange) error {
		lost.From = max(lost.From, c.From.Info.TrimBefore)
		return c.out.Skip(ctx, lost)
	}
	for r, err := range c.From.Records(ctx, gap) {
		if errors.Is(err, btrlog.ErrTrimmed) {
			return fmt.Errorf("%w; stop the log's program, or hold the log meanwhile", err)
		}
		if err == nil {
			r.Data, err = rewrite(r)
		}
		if err == nil {
			err = c.out.Append(ctx, r)
		}
		if err != nil {
			return err
		}

		// The digest is of the rewritten record, because that is what verify reads back.
		digest(c.written, r)
		c.options.Progress(1, int64(len(r.Data)))
	}
	return c.out.Sync(ctx)
}

// copyTrim makes the copy begin where the source does. An empty record stands for the last trimmed
// one, so that the copy knows that record's position too.
func (c *Copying) copyTrim(ctx context.Context) error {
	last := c.From.Info.TrimBefore - 1
	if last == 0 {
		return nil
	}

	if last > 1 {
		if err := c.out.Skip(ctx, btrlog.LostRange{From: 1, To: last - 1, Skipped: true}); err != nil {
			return err
		}
	}
	if err := c.out.Append(ctx, btrlog.Record{LSN: last, Position: c.From.Info.TrimmedPosition}); err != nil {
		return err
	}

	// A log can be trimmed only as far as it is committed.
	if err := c.out.Sync(ctx); err != nil {
		return err
	}
	return c.out.writer.Trim(ctx, last+1)
}

func digest(h hash.Hash, r btrlog.Record) {
	var header [24]byte
	binary.BigEndian.PutUint64(header[:], uint64(r.LSN))
	binary.BigEndian.PutUint64(header[8:], uint64(r.Position))
	binary.BigEndian.PutUint64(header[16:], uint64(len(r.Data)))
	h.Write(header[:])
	h.Write(r.Data)
}

func (c *Copying) verify(ctx context.Context, format Format) error {
	// The copy may have got a trim point since it was created, and the scan must begin there.
	if err := c.To.reload(ctx); err != nil {
		return err
	}

	read := sha256.New()
	for r, err := range c.To.Records(ctx, func(btrlog.LostRange) error { return nil }) {
		if err != nil {
			return err
		}
		digest(read, r)
	}
	if !bytes.Equal(read.Sum(nil), c.written.Sum(nil)) {
		return fmt.Errorf("%w: the copy has other records than were appended", btrlog.ErrDataLoss)
	}

	return Verify(ctx, c.To, []Format{format}, true)
}

// secure makes the copy as safe as its source. A set is known by its generations until it is
// declared, so the logs of a whole keep theirs.
func (c *Copying) secure(ctx context.Context, keepsGeneration bool) error {
	if generation := c.From.Info.Generation; keepsGeneration && generation != 0 {
		o := btrlog.WriterOptions{NoAppends: true, Log: c.To.Info.ID, Generation: generation}
		w, err := c.To.Client.OpenWriter(ctx, c.name, o)
		if err != nil {
			return err
		}
		_ = w.Close(ctx) // it has no records
	}

	// The caller may delete the source next, so the nodes must not have the only copy. The wait
	// precedes the new mark, with which abandon would no longer delete a copy that has failed.
	if c.options.Fence {
		c.options.Step("waiting until the copy is archived")
		patient, cancel := objstore.WithStallTimeout(ctx, archivePatience)
		defer cancel()
		if last := c.To.lastRecord(); last != 0 {
			if err := c.To.Reader.AwaitArchived(patient, last); err != nil {
				return err
			}
		}
	}
	return nil
}

// handOver gives the copy to the source's program.
func (c *Copying) handOver(ctx context.Context) error {
	from, to := c.From.Info, c.To.Info

	// One kind cannot replace another, so the mark is removed first.
	if err := c.To.Client.SetMark(ctx, to.Name, to.ID, btrlog.Mark{}); err != nil {
		return err
	}
	mark := from.Mark
	if to.KeyRing != "" {
		mark.Label = "" // it is not encrypted
	}
	if err := c.To.Client.SetMark(ctx, to.Name, to.ID, mark); err != nil {
		return err
	}

	if from.Options.RetainAge == 0 && from.Options.RetainBytes == 0 {
		return nil
	}
	limits := btrlog.LogUpdate{Log: to.ID, RetainAge: &from.Options.RetainAge, RetainBytes: &from.Options.RetainBytes}
	_, err := c.To.Client.As(from.Mark).UpdateLog(ctx, to.Name, limits)
	return err
}

// abandon deletes an unfinished copy.
func (c *Copying) abandon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), defaultPatience)
	defer cancel()

	created := c.out.Log
	stillUnfinished := func(now btrlog.LogInfo) error {
		if now.Mark != created.Mark {
			return errors.New("a program may be using it")
		}
		return nil
	}
	_, err := deleteOne(ctx, c.To.Client, created, btrlog.Terms{Reason: stillUnfinished})

	// A sweep spares a folder whose index is missing. But no fork comes from a log without records.
	if err == nil && c.format.Folder != "" && !c.hasRecords {
		_, err = PlainObjects(c.To.Client, created.ID, c.format.Folder).Sweep(ctx, "", nil)
	}
	if errors.Is(err, btrlog.ErrNotFound) {
		return nil
	}
	return err
}
