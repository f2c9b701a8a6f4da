package vfs

import (
	"errors"
	"io/fs"
)

// Op is a kind of operation that a Fault can affect.
type Op uint16

// The kinds of operations; combine them with |.
const (
	OpRead Op = 1 << iota
	OpWrite
	OpSync
	OpSyncDir
	OpCreate
	OpOpen
	OpRemove
	OpList
	OpAllocate
	OpLock
	OpMkdir
)

// Fault describes which operations of a Mem should fail, and how.
type Fault struct {
	// Ops selects the kinds of operations.
	Ops Op
	// Path restricts the fault to file names that contain this string. Empty matches all names.
	Path string
	// After is the number of matching operations that succeed before the first failure.
	After int
	// Times is the number of operations that fail. 0 means no limit.
	Times int
	// Err is the error to return, for example syscall.EIO or syscall.ENOSPC.
	Err error
	// ShortBytes is the number of bytes that a failing write still writes.
	ShortBytes int
	// Forget makes a failing Sync, or a failing write with DSync but without Direct, behave as on
	// Linux. The file's unsynced data stays readable, but no later Sync writes it.
	Forget bool
}

// Inject adds a fault. The fault stays active until it has caused f.Times failures or ClearFaults
// is called.
func (m *Mem) Inject(f Fault) {
	m.mu.Lock()
	m.faults = append(m.faults, &f)
	m.mu.Unlock()
}

// ClearFaults removes all faults.
func (m *Mem) ClearFaults() {
	m.mu.Lock()
	m.faults = nil
	m.mu.Unlock()
}

// CrashAfter schedules a crash after n more modifying operations (writes, syncs, creates, removes
// and allocations). All later operations fail with ErrCrashed. If the first failing operation is a
// write, its data reaches the cache but is not synced, even with DSync. Call Crash to get the disk
// as it is after the restart.
func (m *Mem) CrashAfter(n int64) {
	m.mu.Lock()
	m.crashAt = m.ops + n + 1
	m.mu.Unlock()
}

// Operations returns the number of modifying operations so far.
func (m *Mem) Operations() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ops
}

var errCrashNow = errors.New("vfs: crash in this operation")

// begin accounts for one operation and decides whether it fails. It returns the fault along with
// the error, so that a failing write can still write some of its bytes.
func (m *Mem) begin(op Op, name string) (*Fault, error) {
	if m.crashed {
		return nil, ErrCrashed
	}
	if op&(OpRead|OpOpen|OpList|OpLock|OpMkdir) == 0 {
		m.ops++
		if m.crashAt != 0 && m.ops >= m.crashAt {
			m.crashed = true
			if op == OpWrite {
				return nil, errCrashNow
			}
			return nil, ErrCrashed
		}
	}
	for k, f := range m.faults {
		if f.Ops&op == 0 || !matches(f.Path, name) {
			continue
		}
		if f.After > 0 {
			f.After--
			continue
		}
		if f.Times > 0 {
			if f.Times--; f.Times == 0 {
				m.faults = append(m.faults[:k:k], m.faults[k+1:]...)
			}
		}
		return f, &fs.PathError{Op: op.String(), Path: name, Err: f.Err}
	}
	return nil, nil
}

// String returns the name of the operation as it appears in error messages.
func (o Op) String() string {
	names := map[Op]string{
		OpRead: "read", OpWrite: "write", OpSync: "sync", OpSyncDir: "sync directory", OpCreate: "create",
		OpOpen: "open", OpRemove: "remove", OpList: "list", OpAllocate: "allocate", OpLock: "lock", OpMkdir: "mkdir",
	}
	if s, ok := names[o]; ok {
		return s
	}
	return "operation"
}

// Crashed reports whether the disk has crashed.
func (m *Mem) Crashed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.crashed
}
