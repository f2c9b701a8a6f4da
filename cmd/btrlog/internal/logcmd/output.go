package logcmd

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// recordForm selects the output format for records.
type recordForm struct{ lines, prefixed, json bool }

func (f *recordForm) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.lines, "lines", false, "print a newline after each record")
	cmd.Flags().BoolVar(&f.prefixed, "length-prefixed", false, "print a four-byte big-endian length before each record")
	cli.JSONFlag(cmd, &f.json,
		"one line of JSON per record, with lsn, epoch (if known), position (unless 0), size_bytes and base64 data")
}

func (f *recordForm) check() error {
	forms := 0
	for _, b := range []bool{f.lines, f.prefixed, f.json} {
		if b {
			forms++
		}
	}
	if forms > 1 {
		return cli.Usagef("--lines, --length-prefixed and --json cannot be combined")
	}
	return nil
}

// recordJSON is the JSON form of a record.
type recordJSON struct {
	LSN      btrlog.LSN      `json:"lsn"`
	Epoch    btrlog.Epoch    `json:"epoch,omitempty"` // absent: not known
	Position btrlog.Position `json:"position,omitempty"`
	Size     int             `json:"size_bytes"`
	Data     []byte          `json:"data"` // in base64
}

// append appends the formatted record to dst.
func (f *recordForm) append(dst []byte, rec btrlog.Record) ([]byte, error) {
	switch {
	case f.json:
		data := rec.Data
		if data == nil {
			data = []byte{} // an empty record is "", not null
		}
		text, err := json.Marshal(recordJSON{rec.LSN, rec.Epoch, rec.Position, len(data), data})
		if err != nil {
			return dst, err
		}
		return append(append(dst, text...), '\n'), nil
	case f.prefixed:
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(rec.Data))) // a record has at most 8 MiB
		return append(dst, rec.Data...), nil
	case f.lines:
		return append(append(dst, rec.Data...), '\n'), nil
	}
	return append(dst, rec.Data...), nil
}

// output prints records from a separate goroutine. A single record is printed immediately, and a
// burst is combined into one write. The goroutine also lets a signal end the command while a write
// is blocked, since a write cannot be interrupted.
type output struct {
	w    io.Writer
	form *recordForm

	mu      sync.Mutex
	buf     []byte     // complete records waiting to be written
	last    btrlog.LSN // last LSN added to buf
	printed btrlog.LSN // last LSN written to w
	err     error      // write or encoding error

	work  chan struct{} // there is something in buf
	room  chan struct{} // buf was drained
	ended chan struct{} // the goroutine has ended
}

// outputBytes is the buffer size at which put blocks.
const outputBytes = 1 << 20

func newOutput(w io.Writer, form *recordForm) *output {
	o := &output{
		w:     w,
		form:  form,
		work:  make(chan struct{}, 1),
		room:  make(chan struct{}, 1),
		ended: make(chan struct{}),
	}
	go o.run()
	return o
}

func (o *output) run() {
	defer close(o.ended)
	var taken []byte
	for range o.work {
		for {
			o.mu.Lock()
			taken, o.buf = o.buf, taken[:0]
			last, err := o.last, o.err
			o.mu.Unlock()
			poke(o.room)
			if err != nil || len(taken) == 0 {
				break
			}
			_, err = o.w.Write(taken)
			o.mu.Lock()
			if o.err = err; err == nil {
				o.printed = last
			}
			o.mu.Unlock()
		}
	}
}

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// put buffers a copy of rec. If the buffer is full, put blocks until there is space or ctx ends. It
// also returns any earlier write error.
func (o *output) put(ctx context.Context, rec btrlog.Record) error {
	for {
		o.mu.Lock()
		if o.err != nil || len(o.buf) < outputBytes {
			break
		}
		o.mu.Unlock()
		select {
		case <-o.room:
		case <-ctx.Done():
			return cli.ErrInterrupted
		}
	}
	defer o.mu.Unlock()
	if o.err != nil {
		return o.err
	}
	if o.buf, o.err = o.form.append(o.buf, rec); o.err != nil {
		return o.err
	}
	o.last = rec.LSN
	poke(o.work)
	return nil
}

// lastWrite is how long finish waits for the output after a signal.
const lastWrite = time.Second

// finish waits until all records are printed, but at most lastWrite after ctx ends. It returns the
// last completely printed LSN and any output error. Do not call put afterwards.
func (o *output) finish(ctx context.Context) (btrlog.LSN, error) {
	close(o.work)
	select {
	case <-o.ended:
	case <-ctx.Done():
		limit := time.NewTimer(lastWrite)
		defer limit.Stop()
		select {
		case <-o.ended:
		case <-limit.C:
			o.mu.Lock()
			defer o.mu.Unlock()
			return o.printed, errNobodyReads
		}
	}
	return o.printed, o.err
}

// errNobodyReads means that the output stayed blocked after a signal.
var errNobodyReads = errors.New("interrupted while nobody reads the output")
