package mount

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// starterFD is the pipe on which a daemon in the background reports that the directory is mounted.
const starterFD = 3

// startInBackground starts the daemon as a copy of the program, and waits until it has mounted the
// directory. The daemon keeps this process's output.
func startInBackground(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	ours, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = ours.Close() }()
	cmd := &exec.Cmd{
		Path: program, Args: os.Args, Env: append(os.Environ(), envRole+"="+roleDaemon),
		Stdout: os.Stdout, Stderr: os.Stderr, ExtraFiles: []*os.File{theirs},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	err = cmd.Start()
	_ = theirs.Close() // Nothing was written.
	if err != nil {
		return fmt.Errorf("starting the daemon: %w", err)
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(syscall.SIGTERM) })()
	if n, _ := ours.Read(make([]byte, 1)); n == 1 && ctx.Err() == nil {
		return nil
	}
	err = cmd.Wait()
	if cmd.ProcessState.ExitCode() <= 0 {
		return fmt.Errorf("the daemon ended while it was starting: %w", cmp.Or(ctx.Err(), err, os.ErrProcessDone))
	}
	os.Exit(cmd.ProcessState.ExitCode()) // The daemon has reported its error.
	return nil
}

// starter is the daemon's handle on the process that waits in startInBackground.
type starter struct{ pipe *os.File }

func inheritStarter() *starter {
	syscall.CloseOnExec(starterFD)
	return &starter{os.NewFile(starterFD, "starter")}
}

// release lets the waiting process return. It does nothing for a nil starter.
func (s *starter) release() {
	if s != nil {
		_, _ = s.pipe.Write([]byte{1}) // It fails only if that process is gone.
		_ = s.pipe.Close()
	}
}
