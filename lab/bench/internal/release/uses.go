package release

import (
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore/memory"
)

// uses runs the parts that compare one use of a log with another.
type uses struct {
	sides  [2]programs
	dir    string
	rounds int
	sizes  realdata.Sizes
	rows   *stats.Rows

	err error // the first failure, after which all blocks are skipped
}

// site is the store, the nodes and the client process of one side.
type site struct {
	store  *bucket.Proxy
	nodes  *cluster.Cluster
	client *load.Process
}

// part returns a function that adds rows on new sites, of this checkout and of the last release.
func (u *uses) part(addRows func(now, old *site)) func() error {
	return func() (err error) {
		var sites [2]site
		for i, p := range u.sides {
			s := &sites[i]
			s.store = bucket.NewStoreProxy(memory.New(memory.Options{Now: time.Now}))
			defer s.store.Close()
			s.nodes, err = cluster.Start(cluster.Config{Binary: p.node, Dir: u.dir, Nodes: 3, Store: s.store.URL})
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, s.nodes.Stop()) }()
			if s.client, err = load.Start(exec.Command(p.client, s.store.URL)); err != nil {
				return err
			}
			defer s.client.Stop()
		}
		addRows(&sites[0], &sites[1])
		return u.err
	}
}

// turn is a block on a site.
type turn struct {
	*site
	block
}

// ask runs one block. It then lets the nodes finish archiving, which would slow the next.
func (u *uses) ask(t turn) (o outcome) {
	if u.err != nil {
		return o
	}
	t.Sizes = u.sizes
	if err := t.client.Ask(t.block, &o); err != nil {
		u.err = fmt.Errorf("%q on the log %q: %w", t.Task, t.Log, err)
		return o
	}
	u.err = t.nodes.Rest(50*time.Millisecond, 10*time.Millisecond)
	return o
}

// inTurns returns the outcomes of each block, without those of a first round that warms up.
func (u *uses) inTurns(rounds int, turns ...turn) [][]outcome {
	all := make([][]outcome, len(turns))
	for round := range 1 + rounds {
		for i, t := range turns {
			o := u.ask(t)
			if round > 0 {
				all[i] = append(all[i], o)
			}
		}
	}
	return all
}

// rateRow adds the ratio of two rates, which must be at least so high.
func (u *uses) rateRow(what string, a, b []outcome, must, aim float64) {
	r := ratioOf([2][]outcome{a, b}, outcome.rate)
	u.rows.AtLeast(fmt.Sprintf("%s: %.0f over %.0f a second", what, r.A, r.B), r, must, aim)
}
