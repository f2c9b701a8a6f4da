package postgres

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/login"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// keepaliveEvery is how often a streaming client is asked for a sign of life.
	keepaliveEvery = clientTimeout / 6
	// batchBytes is how much stored WAL one message gathers.
	batchBytes = 128 << 10
)

var errClientDone = errors.New("the client has ended the stream")

// stream sends the WAL of one timeline until that timeline or the client ends. It then names the
// next timeline, if there is one.
func (s *session) stream(ctx context.Context, timeline Timeline, from LSN) error {
	span, next, err := s.find(timeline)
	if err != nil {
		return err
	}
	if from > span.End {
		return commandError(stateInternal, "requested starting point %v on timeline %d is not in the log's history, "+
			"which leaves that timeline at %v", from, timeline, span.End)
	}
	if from < span.End {
		s.logger.Info("streaming", "client", s.Socket.RemoteAddr().String(), "name", s.Parameters["application_name"],
			"timeline", timeline, "from", from)
		o := &outflow{session: s, timeline: timeline, sent: from}
		if err := o.run(ctx); err != nil {
			return err
		}
		if span, next, err = s.find(timeline); err != nil {
			return err
		}
	}
	if next != 0 {
		s.sendRow("next_tli", next, "next_tli_startpos", span.End)
	}
	s.Send(&pgproto3.CommandComplete{CommandTag: []byte("START_STREAMING")})
	return nil
}

// find returns a timeline's part in the log's history, and its successor or zero.
func (s *session) find(timeline Timeline) (span Span, next Timeline, err error) {
	lineage, err := s.log.Lineage(s.log.end.last().Timeline)
	if err != nil {
		return span, 0, err
	}
	for i, span := range lineage {
		if span.Timeline == timeline {
			return span, append(lineage, Span{})[i+1].Timeline, nil
		}
	}
	return span, 0, commandError(stateInternal, "requested timeline %d is not in the history of the log's timeline %d",
		timeline, s.log.end.last().Timeline)
}

// outflow is one stream to a client. It sends only what a Reader returns, which is committed.
type outflow struct {
	*session
	timeline Timeline

	sending sync.Mutex // keeps messages whole, and guards the fields below
	sent    LSN        // the end of the WAL that was sent or is in message
	end     LSN        // of the log, as far as it is known
	message []byte     // WAL that was not yet sent, after space for its header
	done    bool       // the stream has ended, so no keepalive may follow
}

// walHeaderBytes covers a CopyData header, the letter w, two LSNs and a time.
const walHeaderBytes = 5 + 1 + 3*8

func (o *outflow) run(ctx context.Context) error {
	o.message = make([]byte, walHeaderBytes, 16<<10)
	o.Send(&pgproto3.CopyBothResponse{})
	if o.Flush() != nil {
		return io.EOF
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var background sync.WaitGroup
	var heard error
	background.Go(func() {
		heard = o.listen()
		stop(heard)
	})
	background.Go(func() {
		for retry.Sleep(ctx, keepaliveEvery) == nil {
			if err := o.keepalive(pleaseReply); err != nil {
				stop(err)
			}
		}
	})
	err := o.copy(ctx)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	stop(nil)
	if errors.Is(err, ErrGap) {
		err = login.Fatal(stateFileRemoved, "%v; replace this standby with 'btrlog pg restore --standby'", err)
	} else if e := (*btrlog.Error)(nil); errors.As(err, &e) {
		err = login.Fatal(stateNotReady, "cannot read the log: %v", err)
	}
	o.sending.Lock()
	o.done = true
	if errors.Is(err, errClientDone) || err == nil {
		o.Send(&pgproto3.CopyDone{})
		err = cmp.Or(o.Socket.SetWriteDeadline(time.Now().Add(clientTimeout)), o.Flush())
	}
	if err != nil {
		o.Refuse(err)
		_ = o.Socket.Close() // This ends listen.
	}
	o.sending.Unlock()
	background.Wait()
	if err == nil && !errors.Is(heard, errClientDone) {
		return heard
	}
	return err
}

// listen reads the client's messages until the end of the stream. Its positions mean nothing here.
func (o *outflow) listen() error {
	const statusBytes = 34
	for {
		if err := o.Socket.SetReadDeadline(time.Now().Add(clientTimeout)); err != nil {
			return err
		}
		message, err := o.Receive()
		switch m := message.(type) {
		case *pgproto3.CopyDone:
			return errClientDone
		case *pgproto3.CopyData:
			if len(m.Data) == statusBytes && m.Data[0] == 'r' && replyRequest(m.Data[statusBytes-1]) == pleaseReply {
				err = o.keepalive(noReply)
			}
		default:
			err = cmp.Or(err, io.EOF)
		}
		if err != nil {
			return err
		}
	}
}

// copy returns nil when the timeline has ended.
func (o *outflow) copy(ctx context.Context) error {
	for {
		last := o.log.end.last()
		span, next, err := o.find(o.timeline)
		if err != nil {
			return nil // An accepted fork has abandoned this timeline, which the caller reports.
		}
		o.sending.Lock()
		o.end = last.End
		o.sending.Unlock()
		if to := min(span.End, last.End); o.sent < to {
			if err := o.log.ReadWAL(ctx, Span{last.Timeline, o.sent, to}, o); err != nil {
				return err
			}
		}
		if err := o.flush(); err != nil || next != 0 && o.sent >= span.End {
			return err
		}
		if o.log.end.cut != nil {
			return fmt.Errorf("%w after %v: %w", ErrGap, last.End, o.log.end.cut)
		}
		if err := o.follow(ctx); err != nil {
			return err
		}
		if err := o.refresh(ctx); err != nil {
			return err
		}
	}
}

// follow sends each new chunk at once. It returns nil if the log does anything else than extend its
// last extent.
func (o *outflow) follow(ctx context.Context) error {
	for record, err := range o.log.reader.Follow(ctx, o.log.tail+1) {
		if errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, btrlog.ErrDataLoss) {
			return nil
		} else if err != nil {
			return err
		}
		c, isChunk := parseChunk(record.Data)
		switch {
		case !isChunk:
			if catalog, _ := parseCatalog(record.Data); len(catalog.Extents) != len(o.log.end.Extents) {
				return nil
			}
		case c.timeline != o.timeline || c.start > o.sent:
			return nil
		case c.end() > o.sent: // A standby that has streamed from the primary may be ahead of the log.
			if _, err := o.Write(c.wal[o.sent-c.start:]); err != nil {
				return err
			}
			if err := o.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Write adds a chunk's WAL to the next message. A message thus ends where one of the primary's did.
func (o *outflow) Write(wal []byte) (int, error) {
	o.sending.Lock()
	o.message = append(o.message, wal...)
	o.sent += LSN(len(wal))
	full := len(o.message) >= batchBytes
	o.sending.Unlock()
	if full {
		return len(wal), o.flush()
	}
	return len(wal), nil
}

func (o *outflow) flush() error {
	o.sending.Lock()
	defer o.sending.Unlock()
	b := o.message
	o.message = b[:walHeaderBytes]
	if len(b) == walHeaderBytes {
		return nil
	}
	b[5] = 'w'
	binary.BigEndian.PutUint64(b[6:], uint64(o.sent)-uint64(len(b)-walHeaderBytes))
	return o.send(b, 14)
}

func (o *outflow) keepalive(reply replyRequest) error {
	o.sending.Lock()
	defer o.sending.Unlock()
	if o.done {
		return nil
	}
	b := [5 + 1 + 2*8 + 1]byte{5: 'k', 22: byte(reply)}
	return o.send(b[:], 6)
}

// send completes a CopyData message, with the end of the log and the time at the given offset.
func (o *outflow) send(b []byte, at int) error {
	now := time.Now()
	b[0] = 'd'
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-1))
	binary.BigEndian.PutUint64(b[at:], uint64(max(o.end, o.sent)))
	binary.BigEndian.PutUint64(b[at+8:], uint64(now.UnixMicro()-serverEpoch))
	if err := o.Socket.SetWriteDeadline(now.Add(clientTimeout)); err != nil {
		return err
	}
	_, err := o.Socket.Write(b)
	return err
}
