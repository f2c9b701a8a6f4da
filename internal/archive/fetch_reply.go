package archive

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Scan reads records as Reader.Scan does.
type Scan func(ctx context.Context, from, to protocol.LSN, wm Watermark) iter.Seq2[Record, error]

// Answer fills in the archive's reply to a writer that is opening a log. If the writer is allowed
// to accept data loss, it asks the archive for copies of records, just as it asks the nodes (P5).
// Answer applies the normal read rules and returns the records as a separate segment. A record
// counts as damaged only if that is proved, because the writer will give it up for ever.
//
// After any other failure, and if a previously listed object is missing, Answer leaves reply.Status
// unchanged and returns the cause. The writer then retries.
func Answer(ctx context.Context, scan Scan, ask *protocol.ArchiveRead, reply *protocol.FetchReply) error {
	f := &ask.Fetch
	reply.From, reply.Through = f.From, f.To
	wm := Watermark{LSN: ask.B, Epoch: f.Epoch, History: ask.History}
	off, next := uint64(0), f.From
	for rec, err := range scan(ctx, f.From, f.To, wm) {
		var miss *NotFoundError
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.As(err, &miss) && miss.Cause == nil:
			if len(reply.Records) == 0 {
				return err
			}
		case err != nil && !Lost(err):
			return err
		}
		if err != nil || rec.Label != f.Label {
			reply.Damaged = []protocol.Range{{From: next, To: next}}
			break
		}
		reply.Records = append(reply.Records, protocol.Record{
			LSN:      rec.LSN,
			Label:    rec.Label,
			More:     rec.More,
			SegStart: f.From,
			SegOff:   off,
			Data:     slices.Clone(rec.Data),
		})
		off += uint64(protocol.EncodedSize(len(rec.Data)))
		next = rec.LSN + 1
		if off >= uint64(f.MaxBytes) {
			reply.Through = rec.LSN
			break
		}
	}
	reply.Status = protocol.StatusOK
	return nil
}
