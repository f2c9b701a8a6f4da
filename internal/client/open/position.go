package btrlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Position is a number that the application attaches to a record, such as a timestamp or an offset
// in another stream. Positions never decrease within a log. See [LogOptions.Positions].
type Position uint64

// AppendAt is like [Writer.Append], but gives the record a position. Several records may have the
// same position.
//
// AppendAt returns [ErrInvalid] if the log was created without positions, or if pos is below the
// position of the previous record. That record may be from an earlier writer, and it may already
// have been trimmed.
func (w *Writer) AppendAt(ctx context.Context, pos Position, rec []byte) (LSN, error) {
	_, last, err := w.appendOrWait(ctx, "append", &pos, rec, nil)
	return last, err
}

// AppendBatchAt is like [Writer.AppendBatch], but gives all the records the position pos. It checks
// the position like [Writer.AppendAt].
func (w *Writer) AppendBatchAt(ctx context.Context, pos Position, recs [][]byte) (first, last LSN, err error) {
	return w.appendBatch(ctx, &pos, recs)
}

// CommittedPosition returns the position of the last committed record, or zero if there is none.
// Once [Writer.Sync] has returned nil for a record, the result is at least that record's position.
// Later records with the same position may still be uncommitted. A call costs one atomic load.
//
// After an open, the result is the position of the log's last record, even if that record was
// trimmed. Records that were lost do not count as the last record.
func (w *Writer) CommittedPosition() Position { return Position(w.position.Load()) }

// OnCommitPosition registers f to be called with [Writer.CommittedPosition] whenever that position
// advances. If the position is already above zero, f is also called soon after registration. The
// rules of [Writer.OnCommit] apply.
func (w *Writer) OnCommitPosition(f func(Position)) {
	if f == nil {
		return
	}
	var reported Position
	w.OnCommit(func(LSN) {
		if pos := w.CommittedPosition(); pos > reported {
			reported = pos
			f(pos)
		}
	})
}

// TrimPosition permanently removes all committed records whose position is below the given one. If
// the given position is beyond the end of the log, all committed records are removed. The call
// succeeds if there is nothing to remove. It can fail like [Writer.Trim] and [Reader.Tail], and
// returns [ErrInvalid] if the log was created without positions.
func (w *Writer) TrimPosition(ctx context.Context, before Position) error {
	if err := w.ended("trim"); err != nil {
		return err
	}
	return w.client.trimPosition(ctx, w.name, before, w, func(ctx context.Context, _ string) (*Reader, error) {
		return w.reader.get(ctx, w)
	})
}

// TrimPosition is like [Writer.TrimPosition], but does not need a writer and does not fence the
// log's current writer.
func (c *Client) TrimPosition(ctx context.Context, name string, before Position) error {
	return c.trimPosition(ctx, name, before, nil, c.openReader)
}

func (c *Client) trimPosition(
	ctx context.Context, name string, before Position, by *Writer, open func(context.Context, string) (*Reader, error),
) error {
	const op = "trim"
	if c.closed() {
		return closedError(op, name)
	}
	ctx, done := c.callContext(ctx)
	defer done()
	r, err := open(ctx, name)
	if err != nil {
		return c.finish(op, name, err)
	}
	s, err := r.seek(ctx, op, protocol.Position(before))
	if err == nil && s.below.LSN != 0 {
		err = c.recordTrim(ctx, name, r.id, s.below.LSN+1, s.below, by)
	}
	return c.finish(op, name, err)
}

// trim moves the trim point. In a log with positions, it saves the position of the last trimmed
// record. Damage must not prevent a trim, so if that record is unreadable, trim may save the
// position of the last readable record instead.
func (r *Reader) trim(ctx context.Context, op string, before protocol.LSN, by *Writer) (err error) {
	var mark protocol.Mark
	if r.positions && before > 1 {
		if mark, err = r.markAt(ctx, op, before-1, true); err != nil {
			return err
		}
	}
	return r.client.recordTrim(ctx, r.name, r.id, before, mark, by)
}

// recordTrim writes the trim point. If a writer trims, it must still own the log at that write.
func (c *Client) recordTrim(
	ctx context.Context, name string, id protocol.LogID, before protocol.LSN, mark protocol.Mark, by *Writer,
) error {
	var owns func(meta.User) bool
	if by != nil {
		owns = by.owns
	}
	log, err := c.catalog.TrimOwned(ctx, name, id, before, mark, owns)
	switch {
	case err == nil:
		c.noteTrim(id, log.Record.TrimBefore)
	case by != nil && errors.Is(err, meta.ErrFenced):
		by.mu.Lock()
		by.mending.due = true // the writer reads the metadata, and ends
		by.advanceAndUnlock()
	}
	return err
}

// giveUpLastRecords completes an open that accepts loss. If the last records of a log with
// positions have vanished from the archive, it records them as lost, or else every later open would
// miss them again. The opener cannot know of them, because it believes a node that reports records
// as archived. Only an install may record a loss, so this takes a further epoch.
func (c *Client) giveUpLastRecords(
	ctx context.Context, op string, t *takeoverResult, o WriterOptions, began time.Time,
) (*takeoverResult, error) {
	tail := t.result.Config.Tail
	if !t.metadata.Options.Positions || tail == 0 {
		return t, nil
	}
	r, err := c.newReader(ctx, &t.metadata)
	if err != nil {
		return nil, err
	}
	r.merge.Counted(tail)
	if _, err = r.markAt(ctx, op, tail, false); !errors.Is(err, ErrDataLoss) {
		return t, err
	}
	if err := sleep(ctx, time.Until(began.Add(c.ListingLag()))); err != nil {
		return nil, err
	}
	last, err := r.markAt(ctx, op, tail, true)
	if err != nil {
		return nil, err
	}
	again := WriterOptions{NoAppends: o.NoAppends, automatic: true, from: t.metadata.Owner()}
	for x := max(last.LSN+1, r.view().TrimBefore); x <= tail; {
		l, recorded := r.lostAt(x)
		if !recorded {
			l = protocol.Lost{From: x, To: r.intactThrough(x, tail)}
			again.vanished = append(again.vanished, l)
		}
		x = l.To + 1
	}
	if len(again.vanished) == 0 {
		return t, nil
	}
	res, err := c.takeoverAsUser(ctx, op, t.metadata.Name, again)
	if err != nil {
		return nil, err
	}
	c.warnLoss(t.metadata.Name, res.result)
	res.firstEpoch = t.metadata.Epoch
	return res, nil
}

// recoverPosition returns the position at the end of a log that has just been opened.
func (c *Client) recoverPosition(ctx context.Context, t *takeoverResult, acceptLoss bool) (protocol.Position, error) {
	tail := t.result.Config.Tail
	if !t.metadata.Options.Positions || tail == 0 {
		return 0, nil
	}
	r, err := c.newReader(ctx, &t.metadata)
	if err != nil {
		return 0, err
	}
	r.merge.Counted(tail) // the open has committed it, but the nodes may not know that yet
	if pos, ok := r.firstCopy(ctx, tail); ok {
		return pos, nil
	}
	mark, err := r.markAt(ctx, "open writer", tail, acceptLoss)
	if e := (*Error)(nil); errors.As(err, &e) && e.Kind == ErrDataLoss {
		e.Err = fmt.Errorf("the log's last position is unknown; restore the record or open with AcceptLoss: %w", e.Err)
	}
	return mark.Position, err
}

// firstCopy asks all nodes for the committed record x, and returns the position in the first valid
// copy. An ordinary read waits for one node first. That would delay a takeover if the node has
// failed together with the previous writer.
func (r *Reader) firstCopy(ctx context.Context, x protocol.LSN) (protocol.Position, bool) {
	v := r.view()
	if _, lost := r.lostAt(x); lost || x < v.TrimBefore {
		return 0, false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arrived := make(chan *protocol.ReadReply, len(v.Ensemble))
	ask := protocol.Read{Log: r.id, From: x, To: x, MaxBytes: chunkBytes, Raw: true}
	for i := range v.Ensemble {
		if !r.client.transport.Go(func() { arrived <- r.ask(ctx, v.Ensemble, i, ask, askTimeout) }) {
			return 0, false
		}
	}
	replies := make([]*protocol.ReadReply, len(v.Ensemble))
	for range v.Ensemble {
		reply := <-arrived
		if reply == nil {
			continue
		}
		i := v.Ensemble.Index(reply.Incarnation)
		replies[i] = reply
		r.setPreferred(i)
		r.mu.Lock()
		copies := r.merge.RawRun(x, x, replies, nil)
		r.mu.Unlock()
		if len(copies) > 0 {
			pos, _ := protocol.SplitPosition(copies[0].Data)
			return pos, true
		}
		if reply.ArchivedThrough >= x {
			break
		}
	}
	return 0, false
}

// record converts a stored payload to a Record without an epoch.
func (r *Reader) record(x protocol.LSN, payload []byte) Record {
	if !r.positions {
		return Record{LSN: LSN(x), Data: payload}
	}
	pos, data := protocol.SplitPosition(payload)
	return Record{LSN: LSN(x), Position: Position(pos), Data: data}
}
