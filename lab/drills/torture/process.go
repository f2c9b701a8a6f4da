//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// child is a process on a host. Its standard error goes to a file.
type child struct {
	*process.Process
	clock *wallClock // nil where the wall clock cannot be moved
}

// on returns the options that start the child on a host, with its standard error in dir/name.log.
func (c *child) on(h *fabric.Host, dir, name string) process.Options {
	return process.Options{Launch: func(cmd *exec.Cmd) error {
		log, err := os.OpenFile(filepath.Join(dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		defer log.Close() // the child has its own copy
		cmd.Stderr, cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Ptrace = log, true, clockMoves
		return h.In(func() error {
			if err = cmd.Start(); err == nil && clockMoves {
				c.clock, err = patchClock(cmd.Process.Pid) // by the thread that started it, which traces it
			}
			return err
		})
	}}
}

// spawn starts this program on a host, and waits until it prints its first line.
func (c *cluster) spawn(ctx context.Context, h *fabric.Host, args ...string) (_ *child, err error) {
	p := new(child)
	options := p.on(h, c.dir, h.Name)
	options.Pipes = true
	if p.Process, err = options.Start(exec.Command(c.self, args...)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	defer context.AfterFunc(ctx, p.Kill)()
	if _, err := p.Out.ReadString('\n'); err != nil {
		return nil, fmt.Errorf("%s did not become ready: %w; see %s.log",
			h.Name, cmp.Or(context.Cause(ctx), p.Wait(), err), filepath.Join(c.dir, h.Name))
	}
	return p, nil
}
