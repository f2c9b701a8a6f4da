//go:build linux

// Package history captures and checks the operations of log clients. It uses porcupine to check
// each log for linearizability. It also compares the operations with the log's final contents.
//
// An operation consists of a call event and a return event. Timestamps come from CLOCK_MONOTONIC,
// which all processes on a machine share. If the return is missing or its outcome is unknown, the
// operation stays pending. A pending operation may take effect at any time after its call, or
// never.
package history

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// Op is a kind of operation.
type Op string

// These are the recorded operations. Open is a call to OpenWriter, which finds the end of the log.
// Final is the scan at the end of the run, with one event per record and one summary event. Follow
// is the delivery of one record to a follower, and has no call event. End means that a writer
// ended without being closed. It has no call event either, and has the ID of the writer's Open.
// Trimmed is a record that a writer has read in order to trim it, and has no call event.
const (
	Append Op = "append"
	Read   Op = "read"
	Tail   Op = "tail"
	Open   Op = "open"
	Follow Op = "follow"
	Final  Op = "final"
	End    Op = "end"

	Trimmed Op = "trimmed"
)

// Outcome is the result of an operation.
type Outcome string

// These are the possible outcomes. A failed append is definitely not in the log. For other
// operations, Failed means that no reply arrived. Absent means that a read found no record at the
// requested LSN yet.
const (
	OK      Outcome = "ok"
	Failed  Outcome = "failed"
	Unknown Outcome = "unknown"
	Absent  Outcome = "absent"
)

// Event is one line of a history file. It is a call if Out is empty, and a return otherwise.
type Event struct {
	T   int64   `json:"t"` // ns
	ID  uint64  `json:"id,omitempty"`
	Op  Op      `json:"op"`
	Log string  `json:"log"`
	LSN uint64  `json:"lsn,omitempty"` // for Tail and Open, the highest committed LSN
	Val uint64  `json:"v,omitempty"`   // which record it is
	Out Outcome `json:"out,omitempty"`
	// Epoch is the epoch of the writer that an Open returned.
	Epoch uint64 `json:"epoch,omitempty"`
	// Bad is set if a read returned bytes that match no appended record.
	Bad string `json:"bad,omitempty"`
	Err string `json:"err,omitempty"`
	// Reader identifies the follower or final scan.
	Reader string `json:"reader,omitempty"`
}

// Now returns the current CLOCK_MONOTONIC time in nanoseconds.
func Now() int64 {
	var t syscall.Timespec
	// The system call cannot fail for this clock.
	_, _, _ = syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 1, uintptr(unsafe.Pointer(&t)), 0)
	return t.Nano()
}

// Recorder writes events to a file without buffering, so the events survive kill -9. It is safe for
// concurrent use.
type Recorder struct {
	mu   sync.Mutex
	file *os.File
	next uint64
	err  error
}

// Create creates a history file, which must not exist yet.
func Create(path string) (*Recorder, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return nil, fmt.Errorf("create history: %w", err)
	}
	return &Recorder{file: f}, nil
}

// Call notes the start of an operation and returns its ID. Call must run before the operation
// starts. Otherwise the operation could be missing from the history if the process is killed.
func (r *Recorder) Call(e Event) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next++
	e.ID, e.T = r.next, Now()
	r.write(e)
	return e.ID
}

// Return notes the end of an operation at the current time.
func (r *Recorder) Return(e Event) {
	e.T = Now() // before locking, so that lock waits do not lengthen the operation
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write(e)
}

func (r *Recorder) write(e Event) {
	line, err := json.Marshal(e)
	if err == nil {
		_, err = r.file.Write(append(line, '\n'))
	}
	if err != nil && r.err == nil {
		r.err = fmt.Errorf("history: %w", err)
	}
}

// Err returns the first write error.
func (r *Recorder) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Load reads a history file. It ignores an incomplete last line, which a killed process may leave.
func Load(path string) ([]Event, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("load history: %w", err)
	}
	defer f.Close()
	var out []Event
	in := bufio.NewReader(f)
	for n := 1; ; n++ {
		line, err := in.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		var e Event
		if err == nil {
			err = json.Unmarshal(line, &e)
		}
		if err != nil {
			return nil, fmt.Errorf("load history %s, line %d: %w", path, n, err)
		}
		out = append(out, e)
	}
}
