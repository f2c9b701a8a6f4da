//go:build unix

package process

import (
	"context"
	"os/exec"
)

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Cleanup(func())
	Failed() bool
	Fatalf(format string, args ...any)
	Logf(format string, args ...any)
}

// MustStart starts cmd for the rest of the test. If the test fails, the end of the output is
// logged.
func MustStart(t T, cmd *exec.Cmd) *Process {
	t.Helper()
	return Options{}.MustStart(t, cmd)
}

// MustStart is like the function [MustStart], with options.
func (o Options) MustStart(t T, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := o.Start(cmd)
	check(t, err)
	t.Cleanup(func() { p.finish(t) })
	return p
}

// MustLaunch launches the node for the rest of the test.
func (n *Node) MustLaunch(t T) {
	t.Helper()
	check(t, n.Launch())
	p := n.Process
	t.Cleanup(func() { p.finish(t) })
}

// MustStart is like MustLaunch, and waits until the node serves.
func (n *Node) MustStart(t T) {
	t.Helper()
	n.MustLaunch(t)
	check(t, n.Ready(context.Background()))
}

// MustStart adds count nodes, waits until they serve, and closes the group when the test ends.
func (g *Group) MustStart(t T, count int) {
	t.Helper()
	g.CloseAfter(t)
	check(t, g.Start(context.Background(), count))
}

// CloseAfter closes the group when the test ends.
func (g *Group) CloseAfter(t T) {
	t.Cleanup(func() {
		g.Close()
		for _, n := range g.Nodes {
			n.finish(t)
		}
	})
}

// finish acts only once for a process, although both its node and its group may call it.
func (p *Process) finish(t T) {
	if p == nil || p.finished.Swap(true) {
		return
	}
	p.Kill()
	if !p.Exited() {
		t.Fatalf("%v outlives SIGKILL:\n%s", p.Cmd, p.Tail())
	}
	if t.Failed() && p.Tail() != "" {
		t.Logf("%v:\n%s", p.Cmd, p.Tail())
	}
}

func check(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}
