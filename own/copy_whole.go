package own

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
)

// wholeCopy copies a log with its parts. Each step is taken for all logs before the next one, so
// that no program accepts a copy whose other logs may still fail.
type wholeCopy struct {
	logs []*Copying // the whole comes first
	// isSet means that a record has proved the logs to be those of a Set.
	isSet bool
}

// plan finds the logs, and what would make their copy fail from the start.
func (w *wholeCopy) plan(
	ctx context.Context, from *btrlog.Client, source string, to *btrlog.Client, name string, o CopyOptions,
) error {
	whole, err := w.add(ctx, from, source, name, o)
	if err != nil {
		return err
	}
	b, err := WholeOf(ctx, from, whole.From.Info)
	if err != nil {
		return err
	}

	switch err := CheckWhole("copy", whole.From.Info, b); {
	case err != nil && len(b.Missing) > 0 && !o.Fence: // that saves what is left
		b.Logs = b.Logs[:1]
	case err != nil:
		return err
	case len(b.Missing) > 0:
		return fmt.Errorf("%w: log %s lacks its parts %s, so its copy could not open; copy the others one by one, "+
			"and keep their sources", btrlog.ErrInvalid, source, someOf(b.Missing))
	}

	for _, part := range b.Logs[1:] {
		rest, isNamedAfter := strings.CutPrefix(part.Name, source)
		partName := name + rest
		if !isNamedAfter && name != source {
			return fmt.Errorf("%w: the name of its part %s does not begin with %s, so only a copy of the same name "+
				"in another cluster is possible", btrlog.ErrInvalid, part.Name, source)
		} else if !isNamedAfter {
			partName = part.Name
		}
		o.Source = part.ID
		if _, err := w.add(ctx, from, part.Name, partName, o); err != nil {
			return err
		}
	}
	return w.checkNames(ctx, to)
}

var errUnfinished = errors.New("another copy has the name")

// checkNames names all that a killed copy has left, because those logs may not be declared yet.
func (w *wholeCopy) checkNames(ctx context.Context, to *btrlog.Client) error {
	var left []string
	for _, c := range w.logs {
		if err := c.check(ctx, to, c.name); errors.Is(err, errUnfinished) {
			left = append(left, c.name)
		} else if err != nil {
			return err
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%w: an unfinished copy has the logs %s; if no other copy is under way, delete them, "+
			"and try again", btrlog.ErrExists, someOf(left))
	}
	return nil
}

func (w *wholeCopy) add(
	ctx context.Context, from *btrlog.Client, source, name string, o CopyOptions,
) (_ *Copying, err error) {
	c := &Copying{options: o, name: name, written: sha256.New()}
	w.logs = append(w.logs, c)
	c.format, err = c.inspect(ctx, from, source, name)
	return c, err
}

// source returns the whole as it was copied.
func (w *wholeCopy) source() Site {
	whole := w.logs[0].From
	for _, c := range w.logs[1:] {
		whole.Parts = append(whole.Parts, c.From.Info)
	}
	return whole
}

func (w *wholeCopy) run(ctx context.Context, to *btrlog.Client) error {
	defer func() {
		for _, c := range w.logs {
			c.out.Close(ctx)
		}
	}()

	// The copies come before the fence, so that a cluster without room leaves the writer alone.
	for _, c := range w.logs {
		if err := c.create(ctx, to, c.name); err != nil {
			return err
		}
	}
	if err := w.declare(ctx); err != nil {
		return err
	}

	// The control log of a set comes first, because its fence ends the owner. The checkpoints come
	// last, so that the newest one covers all that the members had trimmed.
	for _, c := range w.logs {
		if err := c.run(ctx, w.renameRoster); err != nil {
			return err
		}
	}
	if err := w.checkOneMoment(ctx); err != nil {
		return err
	}
	for _, c := range w.logs {
		if err := c.secure(ctx, len(w.logs) > 1); err != nil {
			return err
		}
	}
	for _, c := range slices.Backward(w.logs) {
		if err := c.handOver(ctx); err != nil {
			return err
		}
	}
	return nil
}

// declare precedes the records, so that an unfinished copy can be deleted as a whole. Needs are
// left to the program, because a copy may have others, or none.
func (w *wholeCopy) declare(ctx context.Context) error {
	whole := w.logs[0].To.Info
	var parts []string
	for _, c := range w.logs[1:] {
		parts = append(parts, c.name)
	}
	for i, c := range slices.Backward(w.logs) {
		d := btrlog.Declaration{Parts: parts, Objects: c.From.Info.Declared.Objects}
		if i > 0 {
			d.Parts, d.Whole = nil, btrlog.Ref{Name: whole.Name, ID: whole.ID}
		}
		if d.IsZero() {
			continue
		}
		_, err := c.out.Open(ctx)
		if err == nil {
			err = c.out.writer.Declare(ctx, d)
		}
		if err != nil && (!errors.Is(err, btrlog.ErrNotFinalized) || !w.isLaidOutAsSet()) {
			return err
		}
	}
	return nil
}

// isLaidOutAsSet reports whether the tools will know the copy without a declaration.
func (w *wholeCopy) isLaidOutAsSet() bool {
	control, last := w.logs[0].From.Info, w.logs[len(w.logs)-1].From.Info
	return control.Generation == 1 && last.Name == control.Name+checkpointsSuffix
}

// renameRoster lets the records of a set name the copies. No other record has all the sources' IDs
// in that very place.
func (w *wholeCopy) renameRoster(r btrlog.Record) ([]byte, error) {
	parts := w.logs[1:]
	decoded, err := decodeSetRecord(r.Data)
	isSource := func(id btrlog.LogID, c *Copying) bool { return id == c.From.Info.ID }
	if err != nil || len(parts) == 0 || !slices.EqualFunc(decoded.roster, parts, isSource) {
		return r.Data, nil //nolint:nilerr // it is another program's record
	}
	w.isSet = true
	copies := make(roster, len(parts))
	for i, c := range parts {
		copies[i] = c.To.Info.ID
	}
	return copies.encode(decoded.kind, decoded.through, decoded.data), nil
}

// checkOneMoment fails if the logs may have been copied at different points of their program's
// work. Only a set is known to open from that.
func (w *wholeCopy) checkOneMoment(ctx context.Context) error {
	if len(w.logs) == 1 || w.isSet {
		return nil
	}
	for _, c := range w.logs {
		tail, err := c.From.Reader.Tail(ctx)
		if err != nil {
			return err
		}
		if tail > c.From.Tail {
			return fmt.Errorf("%w: log %s has grown while the other logs of %s were copied, so the copy might not "+
				"open; stop its program first", btrlog.ErrWriterActive, c.From.Info.Name, w.logs[0].From.Info.Name)
		}
	}
	return nil
}

// abandon deletes an unfinished copy, and returns why it has failed.
func (w *wholeCopy) abandon(ctx context.Context, cause error) error {
	var left []string
	for _, c := range w.logs {
		if c.out.Log.ID != 0 && c.abandon(ctx) != nil {
			left = append(left, c.name)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%w; delete the unfinished copy %s before you try again", cause, someOf(left))
	}
	return cause
}
