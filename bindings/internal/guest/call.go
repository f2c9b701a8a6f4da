package guest

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// OpCode is a btrlog_op_code.
type OpCode uint64

const (
	opConnect OpCode = iota + 1
	opClose
	opState
	opMetrics
	opMessages
	opUpdateKeys
	opNodes
	opCreate
	opUpdate
	opDelete
	opInfo
	opList
	opTrim
	opTrimPosition
	opOpenWriter
	opReopen
	opAppend
	opAppendAt
	opSync
	opOpenReader
	opRead
	opTail
	opSeek
	opWriterSilence
	opAwait
	opSetHold
	opReleaseHold
	opDeleteHeld
	opArchived
	opArchive
	opClusterTime
	opConfirm
	opRecalls
	opPutBack
	opCodes
)

func (c OpCode) appends() bool { return c == opAppend || c == opAppendAt }

func (c OpCode) destroys() bool {
	return c == opTrim || c == opTrimPosition || c == opDelete || c == opDeleteHeld
}

func (c OpCode) neverWaits() bool { return c == opRecalls || c == opPutBack }

// Op is a btrlog_op. No function keeps it, or its records.
type Op struct {
	Code    OpCode
	Handle  Handle
	Timeout time.Duration // negative for the default
	Number  uint64
	Text    string
	Options [][2]string
	Records [][]byte
}

// Result is a btrlog_result. Bytes is nil unless the operation returns some.
type Result struct {
	Number uint64
	Handle Handle
	Bytes  []byte
}

// number makes a result of what a method of the client has returned.
func number[N ~uint64 | ~int64](n N, err error) (Result, error) {
	return Result{Number: uint64(n)}, err
}

// target returns the object of a valid operation.
func (op *Op) target() (performer, error) {
	mayNotWait := op.Code.appends() || op.Code == opSync || op.Code == opClose || op.Code == opAwait ||
		op.Code == opRead || op.Code.neverWaits()
	switch {
	case op.Code == 0 || op.Code >= opCodes:
		return nil, Refuse(btrlog.ErrInvalid, "this version of the library has no operation %d", op.Code)
	case op.Timeout == 0 && !mayNotWait:
		return nil, Refuse(btrlog.ErrInvalid, "this operation must wait; pass a timeout above 0, or the default")
	case op.Code == opConnect:
		return newClient(), nil
	}
	return find[performer](op.Handle)
}

// limitedAsAWhole reports whether the client's timeout is for the operation, and not for each step.
func (op *Op) limitedAsAWhole() bool {
	archives := op.Code == opArchive || op.Code == opTrim && len(op.Options) > 0
	return op.Code.appends() || op.Code == opAwait || op.Code == opClose || archives
}

// performer is an object that has operations.
type performer interface {
	object
	perform(ctx context.Context, op *Op) (Result, error)
}

// Call implements btrlog_call. It takes at most one slice of time. If the error's code is negative,
// pass the result's handle to Resume.
func Call(op *Op) (Result, error) {
	o, err := op.target()
	if err != nil {
		return Result{}, err
	}
	if c, isCursor := o.(*cursor); isCursor && op.Code.neverWaits() {
		return c.perform(noTime, op)
	}
	if op.Code == opRead {
		result, err := o.perform(noTime, op)
		if err == nil || op.Timeout == 0 {
			return result, blameClose(o, err)
		}
	}
	// This is loaded before the first slice, so that a Cancel during that slice also ends the rest.
	waits := o.base().waits.Load()
	w, isWriter := o.(*writer)
	hot := isWriter && (op.Code.appends() || op.Code == opSync)
	if hot {
		if result, err := w.briefly(op); err != errAgain {
			return result, err
		}
	}
	c := &call{done: make(chan struct{})}
	h, _ := register(c, nil) // it cannot fail without an owner
	start(waits, o, op, func(result Result, err error) {
		c.result = result
		c.err = err
		close(c.done)
	})
	if hot { // briefly may have used up this slice
		return Result{Handle: h}, errAgain
	}
	return Resume(h)
}

// call is a blocking operation in progress. It has a handle, so that the host's thread can leave Go
// between two slices. result and err are set before done is closed.
type call struct {
	common
	done   chan struct{}
	result Result
	err    error
}

func (*call) release(context.Context) error { return nil }

// Resume waits for another slice of time, and returns like Call.
func Resume(h Handle) (Result, error) {
	c, err := find[*call](h)
	if err != nil {
		return Result{}, err
	}
	select {
	case <-c.done:
		discard(h)
		return c.result, c.err
	case <-time.After(sliceLength):
		return Result{Handle: h}, errAgain
	}
}

// start runs an operation in the background, and calls done once with its outcome. It copies the
// records first, because they are in the host's memory, which is valid only until this call
// returns.
func start(ctx context.Context, o performer, borrowed *Op, done func(Result, error)) {
	op := *borrowed
	op.Records = make([][]byte, len(borrowed.Records))
	for i, r := range borrowed.Records {
		op.Records[i] = bytes.Clone(r)
	}
	// The client applies its default to each step of an operation, so a long listing can finish.
	withTimeout := context.WithTimeout
	if c := o.base().client; op.Timeout < 0 && c != nil && op.limitedAsAWhole() {
		op.Timeout = c.timeout
		if op.Code == opClose {
			withTimeout = objstore.WithStallTimeout // each commit restarts it
		}
	}
	cancel := func() {}
	if op.Timeout >= 0 {
		ctx, cancel = withTimeout(ctx, op.Timeout)
	}
	// The place is taken before the goroutine starts, or appends would get their LSNs in any order.
	var place *turn
	if w, ok := o.(*writer); ok && (op.Code.appends() || op.Code == opClose) {
		place = w.line.join()
	}
	go func() {
		defer cancel()
		var result Result
		err := place.await(ctx)
		if op.Code == opClose {
			err = closeObject(ctx, o) // even if its time ran out in the line
		} else {
			if err == nil {
				result, err = o.perform(ctx, &op)
			}
			err = blameClose(o, err)
		}
		place.leave()
		if op.Code.destroys() {
			recalls.now() // even after an error, which may hide a success
		}
		if err != nil {
			result = Result{}
		}
		done(result, err)
	}()
}

// blameClose names the true cause if a close has cancelled the wait.
func blameClose(o object, err error) error {
	if !errors.Is(err, context.Canceled) || !o.base().closed.Load() {
		return err
	}
	e := *Details(err)
	e.Kind = btrlog.ErrClosed
	e.Retryable = false
	return &e
}
