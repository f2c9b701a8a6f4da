package csi

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// Daemons starts the volumes' daemons so that they outlive the plugin. [InPods] and [AsProcesses]
// return one.
type Daemons interface {
	// start is safe to repeat.
	start(context.Context, *publication) error
	// whyNotStarted describes a daemon that has not reported yet, or fails if it never will.
	whyNotStarted(context.Context, *publication) (string, error)
	// remove kills the daemon if it still runs, and removes what start has made.
	remove(context.Context, *publication) error
	// sweep removes the daemons that have no directory below root.
	sweep(ctx context.Context, root string) error
	// tell informs the owner of the pod that uses a volume.
	tell(context.Context, *publication, event)
	// user returns what has become of that pod. In doubt, it lives.
	user(context.Context, *publication) userState
	// replaceUser ends that pod.
	replaceUser(context.Context, *publication) error
}

// userState is how far the deletion of a volume's pod has come.
type userState int

const (
	userLives userState = iota
	userEnds            // its containers may still run
	userIsGone
)

// event is news about a volume.
type event struct {
	warning         bool
	reason, message string
}

// outputFile has the messages of a daemon that is a plain process.
const outputFile = "output"

// processes runs each daemon as a process of the machine.
type processes struct {
	command []string
	logger  *slog.Logger
}

// AsProcesses is for a plugin that runs on the machine itself, and not in a container. The command
// gets a directory as one more argument, and must pass that to [RunDaemon]. Nothing restarts a
// database whose daemon has died, so its supervisor must do that.
func AsProcesses(command []string, logger *slog.Logger) Daemons {
	return processes{command: command, logger: logger}
}

// start may start a second process, if the first has not reported yet. That one ends by itself.
func (d processes) start(_ context.Context, p *publication) error {
	output, err := os.OpenFile(p.path(outputFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = output.Close() }() // the daemon has its own descriptor
	cmd := exec.Command(d.command[0], append(slices.Clone(d.command[1:]), p.dir)...)
	cmd.Stderr = output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // its report says how it has ended
	return nil
}

func (processes) whyNotStarted(_ context.Context, p *publication) (string, error) {
	if output, _ := os.ReadFile(p.path(outputFile)); len(output) > 0 && !p.has(reportFile) {
		return "", errors.New("the volume's daemon cannot start: " + string(output))
	}
	return "its daemon has not started yet", nil
}

func (processes) remove(_ context.Context, p *publication) error { return p.killDaemon() }

// killDaemon believes the id in the report only while that process holds its lock.
func (p *publication) killDaemon() error {
	state, r, err := p.daemon()
	if err != nil || state == notStarted || state == ended || r.Process <= 0 {
		return err
	}
	if err := syscall.Kill(r.Process, syscall.SIGKILL); !errors.Is(err, syscall.ESRCH) {
		return os.NewSyscallError("kill", err)
	}
	return nil
}

// sweep has nothing to do, because a daemon ends when its directory is gone.
func (processes) sweep(context.Context, string) error { return nil }

func (d processes) tell(_ context.Context, p *publication, e event) {
	d.logger.Info(e.message, "volume", p.Volume, "reason", e.reason)
}

func (processes) user(context.Context, *publication) userState { return userLives }

func (processes) replaceUser(context.Context, *publication) error { return nil }
