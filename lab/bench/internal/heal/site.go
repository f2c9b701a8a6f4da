package heal

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// site is a cluster on the loopback device, with its workers. Node i is in zone i mod 3, and counts
// as a host of its own.
type site struct {
	*cluster.Cluster
	*bench
	workers []worker
}

func (b *bench) startSite(nodes int, replaceAfter time.Duration) (*site, error) {
	c, err := cluster.Start(cluster.Config{Binary: b.binary, Dir: b.dir, Nodes: nodes,
		Flags: []string{"--replace-after", replaceAfter.String()},
		Configure: func(i int, n *process.Node) {
			n.Flags = append(n.Flags, "--zone", string(rune('a'+i%3)), "--host-id", fmt.Sprint("host", i))
		}})
	return &site{Cluster: c, bench: b}, err
}

func (s *site) close() {
	for _, w := range s.workers {
		w.Kill()
	}
	err := s.Stop()
	s.require(err == nil, "cannot clean up: %v", err)
}

// jobs returns n logs with the profile "zone" that are not archived by age.
func (s *site) jobs(prefix string, n int, records btrlog.LSN, nodes ...int) (jobs []job) {
	o := btrlog.LogOptions{Survive: btrlog.SurviveZone, FlushAge: -1}
	for _, i := range nodes {
		o.Nodes = append(o.Nodes, s.NodeName(i))
	}
	for i := range n {
		jobs = append(jobs, job{fmt.Sprintf("%s-%d", prefix, i), o, records, s.every})
	}
	return jobs
}

// worker starts a worker and gives it its first order.
func (s *site) worker(v verb, jobs []job) (worker, tallies, error) {
	w, err := startWorker(nil, s.StoreURL(), "")
	if err != nil {
		return w, nil, err
	}
	s.workers = append(s.workers, w)
	t, err := w.do(v, jobs)
	return w, t, err
}

// destroy kills a node and removes its directory.
func (s *site) destroy(i int) error {
	s.KillNode(i)
	return os.RemoveAll(s.DataDir(i))
}

// verify reads back all acknowledged records in a new process, which has nothing cached.
func (s *site) verify(groups ...tallies) error {
	all := tallies{}
	for _, g := range groups {
		maps.Copy(all, g)
	}
	_, read, err := s.worker(readBack, all.acked())
	if err == nil {
		s.requireRead(all, read)
	}
	return err
}

func (b *bench) requireRead(written, read tallies) {
	want, got := written.sum().Acked, read.sum()
	fmt.Printf("read back %d of %d acknowledged records of %d logs\n", got.Read, want, len(written))
	b.require(got.Read == want && got.Error == "", "%d records were not read back: %s", want-got.Read, got.Error)
}

// cli runs 'btrlog cluster' and returns its standard output.
func (s *site) cli(args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, s.binary, append([]string{"cluster", "--store", s.StoreURL()}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("btrlog cluster %s: %w: %s", strings.Join(args, " "), err, stderr.String())
	}
	return out, err
}

// protection is the part of 'cluster status --json' that the parts use.
type protection struct {
	Logs []struct {
		Log        string
		N          int
		Copies     int
		Archived   bool   `json:"all_archived"`
		Below      string `json:"below_profile"`
		Unarchived uint64 `json:"at_risk_bytes"`
	} `json:"log_protection"`
}

func (s *site) protection() (p protection, err error) {
	out, err := s.cli("status", "--json")
	if err == nil {
		err = json.Unmarshal(out, &p)
	}
	return p, err
}

// awaitProtection waits until the given number of logs meet their profiles, and each record is on N
// nodes or archived.
func (s *site) awaitProtection(logs int) error {
	return await("full protection in 'cluster status'", 250*time.Millisecond, func() (bool, error) {
		p, err := s.protection()
		protected := 0
		for _, l := range p.Logs {
			if l.Below == "" && (l.Copies >= l.N || l.Archived) {
				protected++
			}
		}
		return protected == logs, err
	})
}

// get decodes a reply of node i.
func (s *site) get(i int, path string, out any) error {
	return cluster.GetJSON(context.Background(), "http://"+s.Addresses()[i]+path, out)
}

// awaitEmptied waits until the healer reports that no log names node 0. Polling 'cluster status'
// instead would read every log's metadata, and slow down what is being measured.
func (s *site) awaitEmptied() (status heal.Status, err error) {
	err = await("the healer to replace "+s.NodeName(0), 100*time.Millisecond, func() (bool, error) {
		status = heal.Status{}
		err := s.get(1, heal.StatusPath, &status)
		return slices.ContainsFunc(status.Emptying, func(e heal.Emptying) bool {
			return string(e.Node) == s.NodeName(0) && e.Done
		}), err
	})
	if err != nil {
		err = fmt.Errorf("%w; its status is %+v", err, status)
	}
	return status, err
}
