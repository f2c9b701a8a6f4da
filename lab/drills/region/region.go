package region

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Region is a network namespace with three nodes, their store, and the mirror that reads the other
// region. Every program reaches a store only through its nodes.
type Region struct {
	*Rig
	name   string
	other  *Region
	Host   *fabric.Host
	Nodes  process.Group
	Client *btrlog.Client

	Mirror     *process.Process
	mirrorArgs []string
}

func newRegion(rig *Rig, name, ip string) *Region {
	r := &Region{Rig: rig, name: name, Host: &fabric.Host{Name: name, Zone: name, IP: ip}}
	r.Nodes = process.Group{Dir: filepath.Join(rig.dir, name), Program: rig.btrlog, Configure: r.place}
	return r
}

func (r *Region) place(i int, n *process.Node) {
	n.ID = fmt.Sprint(r.name, i+1)
	n.Listen = fmt.Sprint(r.Host.IP, ":", 4460+10*i)
	n.Flags = []string{"--insecure", "--host-id", n.ID}
	n.Options.Launch = r.Host.Launch
}

func (r *Region) startCluster(ctx context.Context) (err error) {
	if err := r.Nodes.Start(ctx, 3); err != nil {
		return err
	}
	r.Client, err = btrlog.Connect(ctx, btrlog.Config{
		Nodes:   r.Nodes.Addresses(),
		Timeout: dbhost.Patience,
		// It measures how far the copies have come.
		AcceptLag: true,
		Logger:    slog.New(slog.DiscardHandler),
	})
	return err
}

// Addresses returns the value for the flag --nodes.
func (r *Region) Addresses() string { return strings.Join(r.Nodes.Addresses(), ",") }

// Command prepares btrlog to use this region's cluster.
func (r *Region) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(r.btrlog, args...)
	cmd.Env = process.Environ("BTRLOG_NODES=" + r.Addresses())
	return cmd
}

// Start starts a program in the region's network.
func (r *Region) Start(cmd *exec.Cmd) (*process.Process, error) {
	return process.Options{Launch: r.Host.Launch}.Start(cmd)
}

// finish runs a program in the region until it ends.
func (r *Region) finish(ctx context.Context, cmd *exec.Cmd) (*process.Process, error) {
	p, err := r.Start(cmd)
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
func (r *Region) outputOf(ctx context.Context, cmd *exec.Cmd) (string, error) {
	p, err := r.finish(ctx, cmd)
	if err != nil {
		return "", err
	}
	return p.Stdout(), nil
}

// decode is like finish, for a program that prints JSON.
func (r *Region) decode(ctx context.Context, cmd *exec.Cmd, result any) error {
	out, err := r.outputOf(ctx, cmd)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// Does returns the step that runs a command of btrlog.
func (r *Region) Does(args ...string) Step {
	return func(ctx context.Context) error {
		_, err := r.finish(ctx, r.Command(args...))
		return err
	}
}

func (r *Region) trim(ctx context.Context, log string, before btrlog.LSN) error {
	_, err := r.finish(ctx, r.Command("log", "trim", "--before", fmt.Sprint(before), log))
	return err
}

// Inbound returns the arguments of a command of 'btrlog mirror' whose home is the other region.
func (r *Region) Inbound(verb string, args ...string) []string {
	return append([]string{"mirror", verb, "--nodes", r.other.Addresses(), "--to-nodes", r.Addresses()}, args...)
}

// RestartMirror kills the region's mirror, if it has one, and starts another.
func (r *Region) RestartMirror() (err error) {
	r.Mirror.Kill()
	r.Mirror, err = r.Start(r.Command(r.Inbound("run", r.mirrorArgs...)...))
	return err
}

func (rig *Rig) startMirrors(args ...string) error {
	for _, r := range rig.regions() {
		r.mirrorArgs = args
		if err := r.RestartMirror(); err != nil {
			return err
		}
	}
	return nil
}

// logs returns all but those of the mirrors.
func (r *Region) logs(ctx context.Context) (logs []btrlog.LogInfo, _ error) {
	for log, err := range r.Client.Logs(ctx, "") {
		if err != nil {
			return nil, err
		}
		if log.Mark.Kind != mirror.Kind {
			logs = append(logs, log)
		}
	}
	return logs, nil
}

func (r *Region) tail(ctx context.Context, log string) (btrlog.LSN, error) {
	reader, err := r.Client.OpenReader(ctx, log)
	if err != nil {
		return 0, err
	}
	return reader.Tail(ctx)
}

func (r *Region) close() {
	r.Mirror.Kill()
	if r.Client != nil {
		_ = r.Client.Close() // its writers have ended
	}
	r.Nodes.Close()
	// The next part lays a cable of the same name. This fails if none was laid.
	_ = exec.Command("ip", "link", "delete", r.name).Run()
}
