//go:build unix

package process

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Environ returns this process's environment and the given entries. It leaves out the user's BtrLog
// settings, which could point to a real cluster. Nodes accept what a test's machine may have:
// they all run on it, and its temporary directory may be in memory.
func Environ(more ...string) []string {
	env := slices.DeleteFunc(os.Environ(), func(e string) bool {
		// .ci/thrifty sets GOGC for the tests themselves, and programs must run as users run them.
		return strings.HasPrefix(e, "BTRLOG_") || strings.HasPrefix(e, "GOGC=")
	})
	return append(append(env, "BTRLOG_CONFIG=/dev/null", AcceptUnsafe), more...)
}

// AcceptUnsafe is the entry of the environment with which nodes accept every unsafe set-up.
const AcceptUnsafe = "BTRLOG_NODE_ACCEPT_UNSAFE=one-machine,tmpfs,nobarrier,nfs,minio"

// Options holds what an exec.Cmd cannot express.
type Options struct {
	// Merge sends standard error to the same place as standard output, so that their order is kept.
	Merge bool
	// Pipes connects standard input and output to [Process.In] and [Process.Out], for a dialogue.
	Pipes bool
	// Launch, if not nil, is called instead of cmd.Start. It may start the command on another
	// thread, such as one in a network namespace. The child dies when that thread ends.
	Launch func(cmd *exec.Cmd) error
	// Trace, if not nil, is called instead of cmd.Wait, on the thread that called cmd.Start, as
	// ptrace demands. It must reap the child. The exit code is then unknown.
	Trace func(cmd *exec.Cmd) error
}

// Process is a program in the background. Its methods are safe for concurrent use.
type Process struct {
	Cmd *exec.Cmd
	Pid int
	In  io.WriteCloser // nil without Options.Pipes
	Out *bufio.Reader  // nil without Options.Pipes; it can still be read after the exit

	// The output goes to files without names. With pipes, cmd.Wait would also wait for the child's
	// children. The garbage collector closes the files.
	stdout, stderr *os.File
	done           chan struct{}
	err            error       // valid when done is closed
	finished       atomic.Bool // a test has cleaned up after it
}

// Start starts cmd. It captures standard output and error, unless cmd directs them elsewhere.
func Start(cmd *exec.Cmd) (*Process, error) { return Options{}.Start(cmd) }

// Start is like the function [Start], with options.
func (o Options) Start(cmd *exec.Cmd) (*Process, error) {
	p := &Process{Cmd: cmd, done: make(chan struct{})}
	if o.Pipes {
		in, err1 := cmd.StdinPipe()
		out, childsEnd, err2 := os.Pipe() // cmd.Wait would close a StdoutPipe that has unread lines
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		defer func() { _ = childsEnd.Close() }() // the child has its own copy
		p.In = in
		p.Out = bufio.NewReaderSize(out, 1<<16)
		cmd.Stdout = childsEnd
	}
	var err1, err2 error
	p.stdout, err1 = capture(&cmd.Stdout)
	if o.Merge {
		cmd.Stderr = cmd.Stdout
	}
	if p.stderr, err2 = capture(&cmd.Stderr); err1 != nil || err2 != nil {
		return nil, errors.Join(err1, err2)
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	dieWithParent(cmd.SysProcAttr)
	started := make(chan error)
	go p.attend(o, started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %v: %w", cmd, err)
	}
	return p, nil
}

// attend starts the child and waits for it. The kernel kills the child when the thread that started
// it ends, so no other goroutine may have that thread in the meantime.
func (p *Process) attend(o Options, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if o.Launch == nil {
		o.Launch = (*exec.Cmd).Start
	}
	if o.Trace == nil {
		o.Trace = (*exec.Cmd).Wait
	}
	if err := o.Launch(p.Cmd); err != nil {
		if p.Cmd.Process != nil { // Launch failed after the start
			_ = p.Cmd.Process.Kill()
			_ = p.Cmd.Wait()
		}
		started <- err
		return
	}
	p.Pid = p.Cmd.Process.Pid
	started <- nil
	p.err = o.Trace(p.Cmd)
	close(p.done)
}

// capture directs a stream to a new file, unless the stream has a destination.
func capture(stream *io.Writer) (*os.File, error) {
	if *stream != nil {
		return nil, nil
	}
	f, err := os.CreateTemp("", "btrlog-output-")
	if err != nil {
		return nil, err
	}
	*stream = f
	return f, os.Remove(f.Name())
}

func captured(f *os.File) string {
	if f == nil {
		return ""
	}
	var text strings.Builder
	if _, err := io.Copy(&text, io.NewSectionReader(f, 0, math.MaxInt64)); err != nil {
		return fmt.Sprintf("%s\n(the rest is unreadable: %v)", &text, err)
	}
	return text.String()
}

// Stdout returns what has been captured of standard output so far.
func (p *Process) Stdout() string { return captured(p.stdout) }

// Stderr returns what has been captured of standard error so far.
func (p *Process) Stderr() string { return captured(p.stderr) }

// Output returns Stdout followed by Stderr.
func (p *Process) Output() string { return p.Stdout() + p.Stderr() }

var crashLine = regexp.MustCompile(`(?m)^(panic: |fatal error: |SIG[A-Z]+: )`)

// Tail returns the end of Output, or the beginning of a crash's report, for a message.
func (p *Process) Tail() string {
	const room = 4000
	text := p.Output()
	// The stacks of all goroutines follow the cause of a crash, and would push it out.
	if at := crashLine.FindStringIndex(text); at != nil && at[0] < len(text)-room {
		return strings.TrimSpace(text[max(0, at[0]-room/4):][:room])
	}
	return strings.TrimSpace(text[max(0, len(text)-room):])
}

// Await waits for a condition, as wait.Poll does. It fails as soon as the process has exited and
// the condition is still false. An error includes the end of the output.
func (p *Process) Await(ctx context.Context, what string, done func() bool) error {
	err := wait.Poll(ctx, what, func() (bool, error) {
		exited := p.Exited() // first, so that done sees all that the process did
		if ok := done(); ok || !exited {
			return ok, nil
		}
		return false, fmt.Errorf("waiting for %s: the process has ended (%v)", what, p.Cmd.ProcessState)
	})
	if err != nil {
		return fmt.Errorf("%v: %w\n%s", p.Cmd, err, p.Tail())
	}
	return nil
}

// FirstLine waits for the first line of the captured standard output.
func (p *Process) FirstLine(ctx context.Context) (line string, err error) {
	err = p.Await(ctx, "its first line", func() (complete bool) {
		line, _, complete = strings.Cut(p.Stdout(), "\n")
		return complete
	})
	return line, err
}

// Done is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Exited reports whether the process has ended.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// ExitCode returns -1 while the process runs, and if a signal has ended it.
func (p *Process) ExitCode() int {
	if !p.Exited() {
		return -1
	}
	return p.Cmd.ProcessState.ExitCode()
}

// ErrStuck means that a process did not exit in time, and was killed.
var ErrStuck = errors.New("the process did not exit in time")

// Wait is WaitWithin(wait.Patience).
func (p *Process) Wait() error { return p.WaitWithin(wait.Patience) }

// WaitWithin returns the result of cmd.Wait, or [ErrStuck]. It may be called more than once.
func (p *Process) WaitWithin(limit time.Duration) error {
	select {
	case <-p.done:
		return p.err
	case <-time.After(limit):
	}
	p.Signal(syscall.SIGKILL)
	select {
	case <-p.done:
	case <-time.After(wait.Patience): // a dead file system can hold even a killed process
	}
	return fmt.Errorf("%v: %w (%v)", p.Cmd, ErrStuck, limit)
}

// Signal sends a signal, unless the process has exited. With SIGSTOP, it waits as [Freeze] does.
func (p *Process) Signal(sig syscall.Signal) {
	if p.Cmd.Process.Signal(sig) == nil && sig == syscall.SIGSTOP {
		_ = Freeze(p.Cmd.Process.Pid) // it may have exited
	}
}

// Pause freezes the process until Resume or Stop.
func (p *Process) Pause() { p.Signal(syscall.SIGSTOP) }

// Resume undoes Pause.
func (p *Process) Resume() { p.Signal(syscall.SIGCONT) }

// End sends a signal and returns the result of Wait.
func (p *Process) End(sig syscall.Signal) error {
	p.Signal(sig)
	return p.Wait()
}

// Kill sends SIGKILL and waits for the exit. It does nothing if p is nil.
func (p *Process) Kill() {
	if p != nil {
		_ = p.End(syscall.SIGKILL) // the error says that it was killed
	}
}

// Stop closes In, sends SIGTERM and returns the result of Wait. It does nothing if p is nil.
func (p *Process) Stop() error {
	if p == nil {
		return nil
	}
	if p.In != nil {
		_ = p.In.Close() // cmd.Wait may have closed it
	}
	p.Resume()
	return p.End(syscall.SIGTERM)
}
