package main

// #include <stdlib.h>
// #include <btrlog.h>
import "C"

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/guest"
)

// view returns the host's array as a slice. An absurd length would make unsafe.Slice panic.
func view[To, From any](p *From, n C.size_t) []To {
	return unsafe.Slice((*To)(unsafe.Pointer(p)), min(n, 1<<30))
}

// wipe clears the host's memory as bytes. Storing a pointer shows the old value to the garbage
// collector, which ends the process if that value is garbage.
func wipe[T any](p *T) { clear(view[byte](p, C.size_t(unsafe.Sizeof(*p)))) }

// ops keeps an append from allocating.
var ops = sync.Pool{New: func() any { return new(guest.Op) }}

// borrowOp converts an operation. Its records stay in the host's memory. The caller must pass the
// result to returnOp, even after an error.
func borrowOp(in *C.btrlog_op) (*guest.Op, error) {
	op := ops.Get().(*guest.Op)
	*op = guest.Op{
		Code: guest.OpCode(in.code), Handle: guest.Handle(in.handle), Timeout: time.Duration(in.timeout),
		Number: uint64(in.number), Text: C.GoString(in.text), Records: op.Records[:0],
	}
	if in.options != nil {
		// The list ends with NULL. The view is longer than that, and is never read beyond it.
		for rest := view[*C.char](in.options, 1<<20); len(rest) > 0 && rest[0] != nil; rest = rest[2:] {
			if rest[1] == nil {
				return op, guest.Refuse(btrlog.ErrInvalid, "option %q has no value", C.GoString(rest[0]))
			}
			op.Options = append(op.Options, [2]string{C.GoString(rest[0]), C.GoString(rest[1])})
		}
	}
	if in.count == 0 {
		return op, nil
	}
	return op, borrowRecords(op, in)
}

// borrowRecords never loads the address of an empty record. Rust uses 1, which Go rejects.
func borrowRecords(op *guest.Op, in *C.btrlog_op) error {
	switch {
	case in.records == nil:
		return guest.Refuse(btrlog.ErrInvalid, "the records are NULL")
	case in.count > btrlog.MaxBatchRecords:
		return guest.Refuse(btrlog.ErrTooLarge, "a batch has at most %d records", btrlog.MaxBatchRecords)
	}
	records := view[C.struct_iovec](in.records, in.count)
	room := C.size_t(btrlog.MaxRecordBytes)
	for i := range records {
		r := &records[i]
		switch {
		case r.iov_len == 0:
			op.Records = append(op.Records, nil)
		case r.iov_base == nil:
			return guest.Refuse(btrlog.ErrInvalid, "the data of record %d is NULL", i)
		case r.iov_len > room:
			return guest.Refuse(btrlog.ErrTooLarge, "a record or a batch has at most %d bytes", btrlog.MaxRecordBytes)
		default:
			room -= r.iov_len
			op.Records = append(op.Records, view[byte]((*byte)(r.iov_base), r.iov_len))
		}
	}
	return nil
}

// returnOp drops every pointer into the host's memory, and keeps the operation for another call.
func returnOp(op *guest.Op) {
	clear(op.Records)
	// They may hold keys.
	op.Text = ""
	op.Options = nil
	ops.Put(op)
}

// putResult copies the bytes into memory from malloc, which the host then owns.
func putResult(out *C.btrlog_result, r guest.Result) {
	wipe(out)
	out.number = C.uint64_t(r.Number)
	out.handle = C.btrlog_handle(r.Handle)
	if r.Bytes != nil {
		out.bytes.size = C.size_t(len(r.Bytes))
		out.bytes.data = (*C.char)(C.malloc(out.bytes.size + 1))
		data := view[byte](out.bytes.data, out.bytes.size+1)
		copy(data, r.Bytes)
		data[len(r.Bytes)] = 0
	}
}

// putEvent is like putResult. The host also owns the event's error.
func putEvent(out *C.btrlog_event, event guest.Event) {
	wipe(out)
	out.kind = C.uint64_t(event.Kind)
	out.tag = C.uint64_t(event.Tag)
	putResult(&out.result, event.Result)
	if event.Err != nil {
		out.error = (*C.btrlog_error)(C.malloc(C.sizeof_btrlog_error))
		report(out.error, event.Err)
	}
}

// report returns the code for an error, and describes the error in out if that is not nil. It
// prints news of undecided records that would otherwise reach nobody.
func report(out *C.btrlog_error, err error) C.int {
	code := C.int(guest.Code(err))
	if code <= 0 { // a success, or a call that api.c must resume
		return code
	}
	if out == nil {
		guest.Announce(err)
		return code
	}
	guest.Told(err)
	e := guest.Details(err)
	*out = C.btrlog_error{
		code: code, unknown: flag(e.Unknown), retryable: flag(e.Retryable),
		denied: flag(errors.Is(err, btrlog.ErrDenied)), retry_after_ns: C.int64_t(e.RetryAfter),
		from: C.uint64_t(e.From), to: C.uint64_t(e.To), epoch: C.uint64_t(e.Epoch),
	}
	incompatible := ""
	for _, node := range slices.Sorted(maps.Keys(e.Incompatible)) {
		incompatible += node + "=" + e.Incompatible[node] + "\n"
	}
	putText(out.op[:], e.Op)
	putText(out.log[:], e.Log)
	putText(out.missing[:], strings.Join(e.Missing, ","))
	putText(out.replaced[:], strings.Join(e.Replaced, ","))
	putText(out.incompatible[:], incompatible)
	putText(out.message[:], e.Error())
	return code
}

func flag(set bool) C.uint8_t {
	if set {
		return 1
	}
	return 0
}

// putText stores valid UTF-8 in a field that is all zeros.
func putText(field []C.char, text string) {
	if len(text) >= len(field) {
		text = text[:len(field)-4] + "..."
	}
	copy(view[byte](&field[0], C.size_t(len(field))), strings.ToValidUTF8(text, "?"))
}
