package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/dbhost"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/testkit/process"
	"github.com/btrlog/btrlog/torture/fabric"
)

// region is a network namespace with three nodes, their store, and the mirror that reads the other
// region. Every program reaches a store only through its nodes.
type region struct {
	*world
	name   string
	other  *region
	host   *fabric.Host
	nodes  process.Group
	client *btrlog.Client

	mirror     *process.Process
	mirrorArgs []string
}

func newRegion(w *world, name, ip string) *region {
	r := &region{world: w, name: name, host: &fabric.Host{Name: name, Zone: name, IP: ip}}
	r.nodes = process.Group{Dir: filepath.Join(w.dir, name), Program: w.btrlog, Configure: r.place}
	return r
}

func (r *region) place(i int, n *process.Node) {
	n.ID = fmt.Sprint(r.name, i+1)
	n.Listen = fmt.Sprint(r.host.IP, ":", 4460+10*i)
	n.Flags = []string{"--insecure", "--host-id", n.ID}
	n.Options.Launch = r.host.Launch
}

func (r *region) startCluster(ctx context.Context) (err error) {
	if err := r.nodes.Start(ctx, 3); err != nil {
		return err
	}
	r.client, err = btrlog.Connect(ctx, btrlog.Config{
		Nodes:   r.nodes.Addresses(),
		Timeout: dbhost.Patience,
		Logger:  slog.New(slog.DiscardHandler),
	})
	return err
}

func (r *region) addresses() string { return strings.Join(r.nodes.Addresses(), ",") }

// command prepares btrlog to use this region's cluster.
func (r *region) command(args ...string) *exec.Cmd {
	cmd := exec.Command(r.btrlog, args...)
	cmd.Env = process.Environ("BTRLOG_NODES=" + r.addresses())
	return cmd
}

func (r *region) start(cmd *exec.Cmd) (*process.Process, error) {
	return process.Options{Launch: r.host.Launch}.Start(cmd)
}

// finish runs a program in the region until it ends.
func (r *region) finish(ctx context.Context, cmd *exec.Cmd) (*process.Process, error) {
	p, err := r.start(cmd)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, p.Kill)()
	if err := p.Wait(); err != nil {
		return nil, fmt.Errorf("%v: %w\n%s", cmd, err, p.Tail())
	}
	return p, nil
}

// outputOf is like finish, and returns the standard output.
func (r *region) outputOf(ctx context.Context, cmd *exec.Cmd) (string, error) {
	p, err := r.finish(ctx, cmd)
	if err != nil {
		return "", err
	}
	return p.Stdout(), nil
}

// decode is like finish, for a program that prints JSON.
func (r *region) decode(ctx context.Context, cmd *exec.Cmd, result any) error {
	out, err := r.outputOf(ctx, cmd)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// does returns the step that runs a command of btrlog.
func (r *region) does(args ...string) step {
	return func(ctx context.Context) error {
		_, err := r.finish(ctx, r.command(args...))
		return err
	}
}

func (r *region) trim(ctx context.Context, log string, before btrlog.LSN) error {
	_, err := r.finish(ctx, r.command("log", "trim", "--before", fmt.Sprint(before), log))
	return err
}

// inbound returns the arguments of a command of 'btrlog mirror' whose home is the other region.
func (r *region) inbound(verb string, args ...string) []string {
	return append([]string{"mirror", verb, "--nodes", r.other.addresses(), "--to-nodes", r.addresses()}, args...)
}

// restartMirror kills the region's mirror, if it has one, and starts another.
func (r *region) restartMirror() (err error) {
	r.mirror.Kill()
	r.mirror, err = r.start(r.command(r.inbound("run", r.mirrorArgs...)...))
	return err
}

func (w *world) startMirrors(args ...string) error {
	for _, r := range w.regions() {
		r.mirrorArgs = args
		if err := r.restartMirror(); err != nil {
			return err
		}
	}
	return nil
}

// logs returns all but those of the mirrors.
func (r *region) logs(ctx context.Context) (logs []btrlog.LogInfo, _ error) {
	for log, err := range r.client.Logs(ctx, "") {
		if err != nil {
			return nil, err
		}
		if log.Mark.Kind != mirror.Kind {
			logs = append(logs, log)
		}
	}
	return logs, nil
}

func (r *region) tail(ctx context.Context, log string) (btrlog.LSN, error) {
	reader, err := r.client.OpenReader(ctx, log)
	if err != nil {
		return 0, err
	}
	return reader.Tail(ctx)
}

func (r *region) close() {
	r.mirror.Kill()
	if r.client != nil {
		_ = r.client.Close() // its writers have ended
	}
	r.nodes.Close()
	// The next part lays a cable of the same name. This fails if none was laid.
	_ = exec.Command("ip", "link", "delete", r.name).Run()
}
