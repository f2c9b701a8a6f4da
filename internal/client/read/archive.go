package btrlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

// OpenArchiveReader opens a reader that uses only the object store. It is meant for use when all
// nodes of a log are gone. The Client should therefore access the object store directly, not
// through [Config.Nodes]. OpenArchiveReader can fail like [Client.OpenReader].
//
// The reader's [Reader.Tail] is the last committed record that the archive lists. Later records may
// have been acknowledged, but the reader reports them as [ErrNotFound]. The reader reports a gap in
// the archive as [ErrDataLoss] at once, even if a node could still fill the gap or the store's
// listing is merely lagging. [Reader.Follow] checks for new objects every two seconds.
func (c *Client) OpenArchiveReader(ctx context.Context, name string) (*Reader, error) {
	r, err := c.OpenReader(ctx, name)
	if err != nil {
		return nil, err
	}
	r.archiveOnly = true
	return r, nil
}

// archiveTail returns the end of the archive. Trimmed records count as archived, even if their
// objects have been deleted.
func (r *Reader) archiveTail(ctx context.Context) (protocol.LSN, error) {
	from := max(r.view().TrimBefore, protocol.LSN(r.Committed())+1)
	end, err := r.cold.End(ctx, from, r.coldWatermark())
	if err == nil {
		err = r.reload(ctx) // if the log was deleted meanwhile, the listing may have lacked objects
	}
	if err != nil {
		return 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.archiveEnd = max(r.archiveEnd, end)
	return r.archiveEnd, nil
}

// archiveRound replaces round for a reader that asks no nodes.
func (r *Reader) archiveRound(ctx context.Context, op string, from protocol.LSN, miss *coldMiss) (fetchResult, error) {
	if miss == nil {
		return fetchResult{cold: protocol.MaxLSN}, nil
	}
	// A trim or a declared loss may explain why the record is missing.
	if err := r.reload(ctx); err != nil {
		return fetchResult{}, err
	}
	if before := r.view().TrimBefore; from < before {
		return fetchResult{}, r.trimmed(op, LSN(from), before)
	}
	if err := r.lost(ctx, op, from); err != nil {
		return fetchResult{}, err
	}
	end := protocol.LSN(r.Committed())
	why := errors.New("no archived object has a copy, and this reader does not ask the log's nodes")
	switch {
	case miss.Cause != nil && !archive.Lost(miss.Cause):
		return fetchResult{}, miss.Cause
	case miss.Cause != nil:
		why = fmt.Errorf("the archived copy cannot be read: %w", miss.Cause)
	case miss.Next == 0 && from > end:
		return fetchResult{}, nil
	case miss.Next == 0 && miss.lookups == 1:
		return fetchResult{cold: end}, nil // a concurrent Tail may have found it after the miss
	}
	if miss.Next > from {
		end = miss.Next - 1
	}
	end = r.intactThrough(from, max(from, end))
	return fetchResult{}, &Error{Kind: ErrDataLoss, Op: op, Log: r.name, From: LSN(from), To: LSN(end), Err: why}
}
