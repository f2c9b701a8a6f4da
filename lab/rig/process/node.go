//go:build unix

package process

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// Node is 'btrlog node' of any release. Its fields may change between starts. Starting it is not
// safe for concurrent use.
type Node struct {
	Program string // the path of btrlog
	ID      string
	Dir     string
	Store   string   // the object store's URL
	Listen  string   // empty means a free port on 127.0.0.1, and another one at each start
	Flags   []string // more flags; they override the fields above

	// Args, if not nil, replaces all arguments, for a program that embeds a node. When that node is
	// ready, the program must print a line such as {"address":"127.0.0.1:4460"}.
	Args []string
	// Wrapper is a command that runs the node, such as prlimit or taskset with its arguments.
	// Signals reach the node only if the wrapper replaces itself with it.
	Wrapper []string
	// Env is added to [Environ].
	Env []string
	// Prepare, if not nil, may change the command before each start: its SysProcAttr, its standard
	// error, its directory. It must leave standard output alone.
	Prepare func(*exec.Cmd)
	Options Options // without Pipes

	*Process         // of the latest start; nil before the first
	Address   string // host:port, as the node has reported it
	ReadyLine string // JSON if Flags has --json
}

// Command returns the command that Launch starts.
func (n *Node) Command() *exec.Cmd {
	args := n.Args
	if args == nil {
		args = append([]string{"node", "--id", n.ID, "--dir", n.Dir, "--store", n.Store,
			"--listen", cmp.Or(n.Listen, "127.0.0.1:0")}, n.Flags...)
	}
	words := slices.Concat(n.Wrapper, []string{n.Program}, args)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = Environ(n.Env...)
	if n.Prepare != nil {
		n.Prepare(cmd)
	}
	return cmd
}

// Running reports whether the node was started and has not exited.
func (n *Node) Running() bool { return n.Process != nil && !n.Exited() }

// Launch starts the node's process, and does not wait until it serves.
func (n *Node) Launch() error {
	if n.Running() {
		return fmt.Errorf("node %s is already running", n.ID)
	}
	p, err := n.Options.Start(n.Command())
	if err == nil {
		n.Process = p
	}
	return err
}

// Ready waits until the launched node serves, and sets Address and ReadyLine.
func (n *Node) Ready(ctx context.Context) error {
	return n.Await(ctx, "node "+n.ID+" to be ready", func() bool {
		for line := range strings.Lines(n.Stdout()) {
			if line, complete := strings.CutSuffix(line, "\n"); complete && addressIn(line) != "" {
				n.Address = addressIn(line)
				n.ReadyLine = line
				return true
			}
		}
		return false
	})
}

// addressIn returns the address in either form of the ready line, and "" for any other line.
func addressIn(line string) string {
	var ready struct{ Node, Address string }
	if json.Unmarshal([]byte(line), &ready) == nil {
		return ready.Address
	}
	if _, err := fmt.Sscanf(line, "node %s ready at %s", &ready.Node, &ready.Address); err != nil {
		return ""
	}
	return strings.TrimSuffix(ready.Address, ":")
}

// Start launches the node and waits until it serves. If that fails, no process is left.
func (n *Node) Start(ctx context.Context) error {
	if err := n.Launch(); err != nil {
		return err
	}
	err := n.Ready(ctx)
	if err != nil {
		n.Kill()
	}
	return err
}

// Restart stops the node in order if it is running, and starts it.
func (n *Node) Restart(ctx context.Context) error {
	if n.Running() {
		if err := n.Stop(); err != nil {
			return fmt.Errorf("stop node %s: %w\n%s", n.ID, err, n.Tail())
		}
	}
	return n.Start(ctx)
}

// Wipe kills the node and removes its directory.
func (n *Node) Wipe() error {
	n.Kill()
	return os.RemoveAll(n.Dir)
}
