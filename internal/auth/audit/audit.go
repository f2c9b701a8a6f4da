// Package audit keeps a node's audit log: a bounded series of files with one JSON object per line.
// It tells an operator who changed a log or the cluster, and when. The node decides what to record,
// and 'btrlog audit' merges the lines of all nodes. docs/SECURITY.md lists the actions.
//
//	Write → path → path.1 → path.2 → path.3 → overwritten
//
// Invariants:
//
//  1. Events are only appended, one line each. [Log.WriteTo] returns them oldest first.
//  2. An event survives a crash of the process once [Log.Write] has returned. It survives a power
//     cut after the next [Log.Sync].
//  3. A torn line never damages a later event. Opening the file adds the missing newline, and
//     WriteTo skips the torn line.
//  4. At most four files exist. A full file is rotated before the next event is written, which
//     drops the oldest file.
//  5. A failed write is not final. The next Write opens the file again.
//
// The files are not signed, so anyone who can write to them can change the history.
package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"
)

// Event is one line of the audit log. More fields may be added.
type Event struct {
	Time   time.Time `json:"time"`
	Node   string    `json:"node"`
	Action string    `json:"action"`
	Log    string    `json:"log,omitempty"`
	Detail string    `json:"detail,omitempty"`
	// Subject, Tenant and Credential identify the caller. They are empty if the caller had no
	// credentials, or if the node acted by itself. Credential is "token:ID" or
	// "certificate:SERIAL".
	Subject    string `json:"subject,omitempty"`
	Tenant     string `json:"tenant,omitempty"`
	Credential string `json:"credential,omitempty"`
	From       string `json:"from,omitempty"` // the caller's address
	// Failure is set only if an action did not clearly succeed. The log then has a second line for
	// that action, with this field set.
	Failure string `json:"failure,omitempty"`
	// Kafka is what the caller has said, like Detail in such an event. No node can check it.
	Kafka Kafka `json:"kafka,omitzero"`
}

// Kafka describes an action within the logs of Kafka's gateways.
type Kafka struct {
	// One of Topic, Group and User names what was changed.
	Topic string `json:"topic,omitempty"`
	Group string `json:"group,omitempty"`
	User  string `json:"user,omitempty"`
	// Login, LoginTenant and LoginCredential identify the Kafka client for which a gateway has
	// acted. The credential of a user with a password is "password".
	Login           string `json:"login,omitempty"`
	LoginTenant     string `json:"login_tenant,omitempty"`
	LoginCredential string `json:"login_credential,omitempty"`
}

const (
	// FileBytes is the size at which a file is rotated.
	FileBytes = 16 << 20
	// oldFiles is the number of rotated files that are kept, as path.1 (the newest) to path.3.
	oldFiles = 3
)

// Log is an audit log. It is safe for concurrent use.
type Log struct {
	path      string
	fileBytes int64

	mu     sync.Mutex
	file   *os.File // nil after a failure; the next Write opens it again
	size   int64
	dirty  bool
	closed bool
}

// Open opens or creates the audit log at path. A file is rotated when it has reached fileBytes.
func Open(path string, fileBytes int64) (*Log, error) {
	l := &Log{path: path, fileBytes: fileBytes}
	return l, l.open()
}

func (l *Log) open() (err error) {
	file, err := os.OpenFile(l.path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("audit log: %w", err)
	}
	last := []byte{'\n'}
	if l.size, err = file.Seek(0, io.SeekEnd); err == nil && l.size > 0 {
		_, err = file.ReadAt(last, l.size-1)
	}
	if err == nil && last[0] != '\n' { // end a torn line, or it would swallow the next event
		_, err = file.WriteString("\n")
	}
	if err != nil {
		return fmt.Errorf("audit log: %w", errors.Join(err, file.Close()))
	}
	l.file = file
	return nil
}

func (l *Log) name(age int) string {
	if age == 0 {
		return l.path
	}
	return fmt.Sprintf("%s.%d", l.path, age)
}

// Write appends an event. The event then survives a crash of the process. After the next Sync, it
// also survives a power cut.
func (l *Log) Write(e Event) error {
	line, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("audit log: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return fmt.Errorf("audit log: %w", os.ErrClosed)
	}
	if l.file != nil && l.size >= l.fileBytes {
		if err := l.rotate(); err != nil {
			return fmt.Errorf("audit log: %w", err)
		}
	}
	if l.file == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	n, err := l.file.Write(append(line, '\n'))
	l.size, l.dirty = l.size+int64(n), true
	if err != nil {
		return fmt.Errorf("audit log: %w", errors.Join(err, l.closeFile()))
	}
	return nil
}

// rotate renames the oldest file first. If it began with the newest, each file would overwrite the
// next.
func (l *Log) rotate() error {
	if err := l.closeFile(); err != nil {
		return err
	}
	for age := oldFiles; age > 0; age-- {
		if err := os.Rename(l.name(age-1), l.name(age)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (l *Log) closeFile() error {
	file := l.file
	if l.file, l.dirty = nil, false; file == nil {
		return nil
	}
	return errors.Join(file.Sync(), file.Close())
}

// Sync forces the events written so far to disk. It does not block Write.
func (l *Log) Sync() error {
	l.mu.Lock()
	file, dirty := l.file, l.dirty
	l.dirty = false
	l.mu.Unlock()
	if !dirty {
		return nil
	}
	if err := file.Sync(); err != nil && !errors.Is(err, os.ErrClosed) { // closeFile has synced it
		return fmt.Errorf("audit log: %w", err)
	}
	return nil
}

// Close syncs and closes the log.
func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	return l.closeFile()
}

// WriteTo copies all kept events to w, oldest first. It skips torn lines.
func (l *Log) WriteTo(w io.Writer) (written int64, err error) {
	files, err := l.openAll()
	for _, f := range files {
		defer f.Close() // it was only read
	}
	for i := 0; i < len(files) && err == nil; i++ {
		for lines := bufio.NewReader(files[i]); err == nil; {
			var line []byte
			if line, err = lines.ReadBytes('\n'); err == nil && json.Valid(bytes.TrimSpace(line)) {
				var n int
				n, err = w.Write(line)
				written += int64(n)
			}
		}
		if err == io.EOF {
			err = nil
		}
	}
	return written, err
}

// openAll opens all files while holding the lock, so that a concurrent rotation cannot make it skip
// or repeat a file.
func (l *Log) openAll() (files []*os.File, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for age := oldFiles; age >= 0; age-- {
		f, err := os.Open(l.name(age))
		if err == nil {
			files = append(files, f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return files, err
		}
	}
	return files, nil
}
