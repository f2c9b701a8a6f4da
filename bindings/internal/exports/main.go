// Command exports is the Go half of libbtrlog, built as a C archive. It converts between the types
// of btrlog.h and those of package guest. Only c/api.c calls it.
package main

// #cgo CFLAGS: -I${SRCDIR}/../../c/include
// #include <btrlog.h>
import "C"

import (
	"log/slog"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog/bindings/internal/guest"
	_ "github.com/btrlog/btrlog/bindings/internal/stores"
)

func main() {}

//export goReady
func goReady() {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // this silences package log too
	time.Sleep(time.Nanosecond)                    // the poller takes its descriptors while there are some
}

// goAdoptThread has no work of its own. The runtime prepares a thread at its first call.
//
//export goAdoptThread
func goAdoptThread() {}

//export goBeforeExit
func goBeforeExit() { guest.BeforeExit() }

//export goCall
func goCall(in *C.btrlog_op, out *C.btrlog_result, e *C.btrlog_error) C.int {
	op, err := borrowOp(in)
	defer returnOp(op)
	if err != nil {
		return report(e, err)
	}
	result, err := guest.Call(op)
	putResult(out, result)
	return report(e, err)
}

//export goResume
func goResume(out *C.btrlog_result, e *C.btrlog_error) C.int {
	result, err := guest.Resume(guest.Handle(out.handle))
	putResult(out, result)
	return report(e, err)
}

//export goCancel
func goCancel(h C.btrlog_handle, e *C.btrlog_error) C.int {
	return report(e, guest.Cancel(guest.Handle(h)))
}

//export goHeartbeat
func goHeartbeat(h C.btrlog_handle, e *C.btrlog_error) C.int {
	return report(e, guest.Heartbeat(guest.Handle(h)))
}

//export goProgress
func goProgress(h C.btrlog_handle, words *C.btrlog_words, e *C.btrlog_error) C.int {
	return report(e, guest.Progress(guest.Handle(h), (*guest.Words)(unsafe.Pointer(words))))
}

//export goPublish
func goPublish(h C.btrlog_handle, words *C.btrlog_words, e *C.btrlog_error) C.int {
	return report(e, guest.Publish(guest.Handle(h), (*guest.Words)(unsafe.Pointer(words))))
}

//export goScan
func goScan(h C.btrlog_handle, from, to C.uint64_t, mode C.int, out *C.btrlog_handle, e *C.btrlog_error) C.int {
	cursor, err := guest.Scan(guest.Handle(h), uint64(from), uint64(to), guest.ScanMode(mode))
	if err == nil {
		*out = C.btrlog_handle(cursor)
	}
	return report(e, err)
}

//export goNext
func goNext(
	h C.btrlog_handle, buffer *C.char, capacity C.size_t, records *C.btrlog_record, limit C.size_t, count *C.size_t,
	e *C.btrlog_error,
) C.int {
	n, err := guest.Next(guest.Handle(h), view[byte](buffer, capacity), view[guest.Record](records, limit))
	if err == nil {
		*count = C.size_t(n)
	}
	return report(e, err)
}

//export goNewQueue
func goNewQueue(out *C.btrlog_handle, descriptor *C.int, e *C.btrlog_error) C.int {
	q, fd, err := guest.NewQueue()
	if err == nil {
		*out = C.btrlog_handle(q)
		*descriptor = C.int(fd)
	}
	return report(e, err)
}

//export goSubmit
func goSubmit(q C.btrlog_handle, in *C.btrlog_op, tag C.uint64_t, e *C.btrlog_error) C.int {
	op, err := borrowOp(in)
	defer returnOp(op)
	if err == nil {
		err = guest.Submit(guest.Handle(q), op, uint64(tag))
	}
	return report(e, err)
}

//export goWatch
func goWatch(q, h C.btrlog_handle, tag C.uint64_t, e *C.btrlog_error) C.int {
	return report(e, guest.Watch(guest.Handle(q), guest.Handle(h), uint64(tag)))
}

//export goPoll
func goPoll(q C.btrlog_handle, events *C.btrlog_event, limit C.size_t, count *C.size_t, e *C.btrlog_error) C.int {
	out := view[C.btrlog_event](events, limit)
	n, err := guest.Poll(guest.Handle(q), len(out), func(i int, event guest.Event) { putEvent(&out[i], event) })
	if err == nil {
		*count = C.size_t(n)
	}
	return report(e, err)
}
