//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// mode says whether the database syncs its log before it acknowledges a write.
type mode int

const (
	synced mode = iota
	unsynced
)

// pick returns the setting for the mode.
func (m mode) pick(ifSynced, ifUnsynced string) string { return []string{ifSynced, ifUnsynced}[m] }

const (
	nodeCount = 3
	logName   = "drill"
)

// site is everything that one series of rounds uses.
type site struct {
	*dbhost.Host // replaced in each round

	mode   mode
	backup string // a directory that outlives the hosts
	// fromHistory counts the files that restores have read from the mount's history.
	fromHistory      int
	duringCheckpoint int // see noteCheckpoint

	binary, dir string
	kind        kind
	oldBackup   bool // the previous round did not take a backup
	nodes       process.Group
	db          database
	ledger      *ledger.Ledger
	rng         *rand.Rand
}

// series starts a cluster and a database, and runs rounds until one loses a write.
func (o *options) series(ctx context.Context, k kind, m mode, rounds int) (r result, err error) {
	dir, err := dbhost.TempDir(o.dir)
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	s := &site{
		mode: m, backup: filepath.Join(dir, "backup"), binary: o.binary, dir: dir, kind: k,
		ledger: &ledger.Ledger{LargeBytes: k.largeBytes}, rng: rand.New(rand.NewPCG(o.seed, uint64(m))),
	}
	s.db = k.new(s)
	s.nodes = process.Group{Program: o.binary, Dir: dir}
	defer s.nodes.Close()
	if err := s.nodes.Start(ctx, nodeCount); err != nil {
		return r, err
	}
	if err := dbhost.CreateLog(ctx, s.binary, logName, s.nodes.Addresses()); err != nil {
		return r, err
	}
	defer func() {
		if s.Host != nil {
			if err != nil {
				err = fmt.Errorf("%w\n%s%s", err, s.Output(), s.nodeOutput())
			}
			err = errors.Join(err, s.Destroy())
		}
	}()
	if err := s.newHost(ctx); err != nil {
		return r, err
	}
	version, err := s.Run(ctx, k.version[0], k.version[1:]...)
	if err != nil {
		return r, err
	}
	r = result{Database: k.name, Version: regexp.MustCompile(`\d+(\.\d+)+`).FindString(version)}
	if err := s.db.create(ctx); err != nil {
		return r, err
	}
	for r.Rounds < rounds && r.Lost == 0 {
		p := s.plan(r.Rounds)
		r.Rounds++
		if r.Lost, err = s.round(ctx, p); err != nil {
			return r, fmt.Errorf("round %d (%v): %w", r.Rounds, p, err)
		}
		r.Acknowledged, r.FromHistory, r.DuringCheckpoint = s.ledger.Acknowledged(), s.fromHistory, s.duringCheckpoint
		fmt.Fprintf(os.Stderr, "%s %s: %v: acknowledged=%d lost=%d\n",
			k.name, m.pick(fmt.Sprint("round ", r.Rounds), "control"), p, r.Acknowledged, r.Lost)
	}
	r.TrimmedRecords, err = s.trimmed(ctx)
	return r, err
}

func (s *site) nodeOutput() (text string) {
	for _, n := range s.nodes.Nodes {
		text += fmt.Sprintf("--- node %s\n%s\n", n.ID, n.Tail())
	}
	return text
}

// trimmed returns the number of records that are trimmed from the log.
func (s *site) trimmed(ctx context.Context) (uint64, error) {
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: s.nodes.Addresses(), Timeout: dbhost.Patience})
	if err != nil {
		return 0, err
	}
	defer client.Close()
	info, err := client.Info(ctx, logName)
	return uint64(info.TrimBefore) - 1, err
}

func (s *site) newHost(ctx context.Context) (err error) {
	if s.Host, err = dbhost.New(filepath.Join(s.dir, "host")); err != nil {
		return err
	}
	return s.Mount(ctx, s.binary, logName, s.nodes.Addresses(), strings.Fields(s.kind.flags)...)
}

// plan holds the random choices of a round.
type plan struct {
	clients   int
	writes    [3]int // before the backup, after it, and before the host dies
	newBackup bool
	victims   []int         // the nodes to kill; the first stays down until the end of the round
	outage    time.Duration // the longest time for which the host lives without a quorum
	kill      kill
}

func (s *site) plan(round int) plan {
	p := plan{
		clients:   cmp.Or(s.kind.clients, 1+s.rng.IntN(8)),
		newBackup: s.rng.IntN(2) == 0 || round == 0 || s.oldBackup,
		victims:   s.rng.Perm(nodeCount)[:nodeCount-round%(nodeCount+1)],
		outage:    time.Duration(s.rng.IntN(300)) * time.Millisecond,
		kill:      kill{duringOutage: round%5 < 2, backend: round%2 == 1},
	}
	p.newBackup = p.newBackup && !strings.HasPrefix(s.kind.flags, wholeFlags)
	if s.oldBackup = !p.newBackup; s.mode == unsynced {
		p.victims, p.outage = s.rng.Perm(nodeCount), 2*time.Second
	}
	for i := range p.writes {
		p.writes[i] = 50 + s.rng.IntN(400)
	}
	return p
}

func (p plan) String() string {
	return fmt.Sprintf("clients=%d new_backup=%v nodes_killed=%d", p.clients, p.newBackup, len(p.victims))
}

// round returns the number of acknowledged writes that the restored server lacks.
func (s *site) round(ctx context.Context, p plan) (lost int, err error) {
	if err := s.disaster(ctx, p); err != nil {
		return 0, err
	}
	stillDown := p.victims[:min(1, len(p.victims))]
	if err := s.startNodes(ctx, p.victims[len(stillDown):]); err != nil {
		return 0, err
	}
	if err := s.newHost(ctx); err != nil {
		return 0, err
	}
	if err := s.db.restore(ctx); err != nil {
		return 0, fmt.Errorf("restore: %w", err)
	}
	rows, err := s.db.rows(ctx)
	if err != nil {
		return 0, err
	}
	if lost, err = s.ledger.Lost(rows); err != nil {
		return 0, err
	}
	return lost, s.startNodes(ctx, stillDown)
}

func (s *site) startNodes(ctx context.Context, nodes []int) error {
	for _, i := range nodes {
		if err := s.nodes.Nodes[i].Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) startLoad(ctx context.Context, p plan) *ledger.Load {
	// The pause bounds the data that piles up while a backup runs on a slow machine.
	return s.ledger.Start(ctx, p.clients, time.Millisecond, s.db.connect)
}

// disaster runs the load, takes the backup, and destroys the host.
func (s *site) disaster(ctx context.Context, p plan) error {
	if s.mode == synced {
		dismiss, err := s.startSurvivor(ctx)
		if err != nil {
			return err
		}
		defer dismiss()
		if err := s.killClients(ctx, p); err != nil {
			return fmt.Errorf("killing the clients: %w", err)
		}
	}

	load := s.startLoad(ctx, p)
	defer load.Drain()
	if err := load.Await(ctx, p.writes[0]); err != nil {
		return err
	}
	if p.newBackup {
		if err := errors.Join(os.RemoveAll(s.backup), dbhost.Mkdir(s.backup)); err != nil {
			return err
		}
		if err := s.db.save(ctx); err != nil {
			return fmt.Errorf("backup: %w", err)
		}
	}
	if err := load.Await(ctx, p.writes[1]); err != nil {
		return err
	}
	if s.mode == synced { // In the control, this step could make the server wait for a sync.
		if err := s.db.deleteLogs(ctx); err != nil {
			return err
		}
	}
	if len(p.victims) > 0 {
		s.nodes.Nodes[p.victims[0]].Kill()
	}
	if err := load.Await(ctx, p.writes[2]); err != nil {
		return err
	}
	if len(p.victims) > 1 {
		for _, i := range p.victims[1:] {
			s.nodes.Nodes[i].Kill()
		}
		// Nothing can become durable now. Whatever the server still acknowledges will be lost.
		outage, cancel := context.WithTimeout(ctx, p.outage)
		defer cancel()
		_ = load.Await(outage, 50)
	}
	if err := s.noteCheckpoint(ctx); err != nil {
		return err
	}
	// The clients stop after the host is gone, so they count every acknowledgement that it sent.
	return s.Destroy()
}
