package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
)

// processes tracks the children of one measurement, which are stopped in reverse order.
type processes struct{ stops []func() }

func (p *processes) stop() {
	for i := len(p.stops) - 1; i >= 0; i-- {
		p.stops[i]()
	}
	p.stops = nil
}

// start starts a command and decodes the first line that it prints.
func (p *processes) start(cmd *exec.Cmd, out any) error {
	child, line, err := load.StartReady(cmd)
	if err != nil {
		return err
	}
	p.stops = append(p.stops, child.Stop)
	return json.Unmarshal([]byte(line), out)
}

// backend is an object store under test.
type backend struct {
	name string
	front
}

// url is the store's URL for one of its ports.
func (b *backend) url(port string) string {
	if b.name == embedded {
		return port
	}
	return cluster.S3URL(port)
}

const (
	embedded  = "embedded"
	versitygw = "versitygw"
)

// elsewhere returns a command that runs at low priority, to imitate a process on another machine.
func elsewhere(name string, args ...string) []string {
	return append([]string{"nice", "-n", "10", name}, args...)
}

// backend starts a store with its files in dir, and a proxy in front of it. If apart is set, both
// run at low priority (see elsewhere).
func (o *options) backend(ctx context.Context, p *processes, name, dir string, apart bool) (*backend, error) {
	command := func(name string, args ...string) []string { return append([]string{name}, args...) }
	if apart {
		command = elsewhere
	}
	what := "dir:" + dir
	if name == versitygw {
		server, endpoint, err := cluster.StartVersitygw(ctx, command(o.versitygw), dir)
		if err != nil {
			return nil, err
		}
		p.stops = append(p.stops, server.Kill)
		what = endpoint
	}
	b := &backend{name: name}
	args := command(o.self, storeRole, what, o.rtt.String(), fmt.Sprint(o.linkBytes()))
	return b, p.start(exec.CommandContext(ctx, args[0], args[1:]...), &b.front)
}

// nodes starts three log nodes with their directories below dir.
func (o *options) nodes(p *processes, store, dir string) (*cluster.Cluster, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: dir, Nodes: 3, Store: store})
	if err == nil {
		p.stops = append(p.stops, c.Close) // the caller removes dir
	}
	return c, err
}

func (b *backend) counts(ctx context.Context) (counts, error) {
	c := counts{}
	return c, cluster.GetJSON(ctx, b.Node+countsPath, &c)
}

// awaitArchived waits until every node reports the log as archived up to lsn.
func awaitArchived(ctx context.Context, nodes *cluster.Cluster, log string, lsn btrlog.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for _, n := range nodes.Addresses() {
		for {
			var s struct {
				Shards []struct {
					Logs []struct {
						Name            string     `json:"name"`
						ArchivedThrough btrlog.LSN `json:"archived_through"`
					} `json:"logs"`
				} `json:"shard_status"`
			}
			if err := cluster.GetJSON(ctx, "http://"+n+"/btrlog/v1/status", &s); err != nil {
				return err
			}
			through := btrlog.LSN(0)
			for _, sh := range s.Shards {
				for _, l := range sh.Logs {
					if l.Name == log {
						through = l.ArchivedThrough
					}
				}
			}
			if through >= lsn {
				break
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return fmt.Errorf("waiting for node %s to know log %s archived up to %d, it is at %d: %w",
					n, log, lsn, through, ctx.Err())
			}
		}
	}
	return nil
}

// role runs this program in another role and decodes its output.
func (o *options) role(ctx context.Context, out any, args ...string) error {
	cmd := exec.CommandContext(ctx, o.self, args...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	text, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%s: %w", args[0], err)
	}
	return json.Unmarshal(text, out)
}
