package drill

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Program is a background process that can be killed and started again.
type Program struct {
	Name    string
	Process *pgserver.Process // nil before Start and after Kill

	launch func() (*process.Process, error)
	latest *process.Process // it outlasts Kill, for its output
}

// NewProgram does not start the program.
func NewProgram(name string, command func() *exec.Cmd) *Program {
	return &Program{Name: name, launch: func() (*process.Process, error) {
		return process.Options{Merge: true}.Start(command())
	}}
}

// Start does nothing if the program was already started.
func (p *Program) Start() error {
	if p.Process != nil {
		return p.Check()
	}
	started, err := p.launch()
	if err == nil {
		p.Process, p.latest = &pgserver.Process{Process: started}, started
	}
	return err
}

// Output returns what the program has printed since its latest start.
func (p *Program) Output() string {
	if p.latest == nil {
		return ""
	}
	return p.latest.Output()
}

// Check returns an error if the program has exited by itself.
func (p *Program) Check() error {
	if p.Process == nil || !p.Process.Exited() {
		return nil
	}
	output := strings.TrimSpace(p.Output())
	return fmt.Errorf("%s exited (%v): %s", p.Name, p.Process.Wait(), output[strings.LastIndexByte(output, '\n')+1:])
}

// Started returns the programs that were started and not killed.
func Started(programs []*Program) []*Program {
	return slices.DeleteFunc(slices.Clone(programs), func(p *Program) bool { return p.Process == nil })
}

// Kill sends SIGKILL to all the programs at once, and then waits until they are gone.
func Kill(programs ...*Program) (err error) {
	programs = Started(programs)
	for _, p := range programs {
		_ = p.Process.Signal(syscall.SIGKILL) // It may have exited by itself.
	}
	for _, p := range programs {
		if timeout := p.Process.Wait(); !p.Process.Exited() {
			err = errors.Join(err, timeout)
		}
		p.Process = nil
	}
	return err
}
