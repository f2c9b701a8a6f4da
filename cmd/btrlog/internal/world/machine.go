package world

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

const (
	nodePort     = 4460
	restartAfter = 2 * time.Second
	// The long delays of a node are shortened, because idle time costs heartbeats.
	collectEvery = 20 * time.Second
	walkEvery    = 128 * collectEvery
	packEvery    = 5 * time.Second
	replaceAfter = time.Minute
)

// machine runs a node, and restarts it after a failure, as systemd does.
type machine struct {
	world       *world
	region      *region
	name        string
	addr        netip.Addr
	disks       []*disk
	credentials string
	snapshot    []image // of its disks, or nil

	// These describe the present or the last boot.
	shutDown func()
	serving  chan struct{} // closed when the node has first started
	halted   <-chan struct{}

	mu      sync.Mutex
	process *process
}

func newMachine(w *world, r *region, index int, ca *authtest.CA) *machine {
	m := &machine{world: w, region: r, name: nodeName(r.name, index), addr: r.address(nodeKind, index+1)}
	for i := range w.disks {
		m.disks = append(m.disks, &disk{dir: w.path(m.name, fmt.Sprint("disk", i+1)), lag: w.diskLag})
	}
	m.replaceDisks()
	if ca != nil {
		m.credentials = ca.Node(w.credentials(m.name), m.name)
	}
	return m
}

// replaceDisks gives a halted machine empty disks.
func (m *machine) replaceDisks() {
	m.snapshot = nil
	for _, d := range m.disks {
		d.mem = vfs.NewMem(vfs.MemOptions{Seed: uint64(m.world.luck)<<8 + uint64(m.addr.As4()[3])})
		parsed(0, os.RemoveAll(d.dir))
		parsed(0, os.MkdirAll(d.dir, 0o700))
	}
}

func (m *machine) address() string { return netip.AddrPortFrom(m.addr, nodePort).String() }

func (m *machine) isBooted() bool { return m.shutDown != nil }

func (m *machine) boot() {
	if m.isBooted() {
		return
	}
	var files mounts
	for _, d := range m.disks {
		files = append(files, mounted{d, d.mem})
	}
	booted, shutDown := context.WithCancel(m.world.ctx)
	serving := make(chan struct{})
	served := sync.OnceFunc(func() { close(serving) })
	m.shutDown = shutDown
	m.serving = serving

	first := m.newProcess()
	m.halted = m.world.aside(func() {
		for p := first; booted.Err() == nil; p = m.newProcess() {
			err := m.runNode(booted, p, files, served)
			p.kill()
			if booted.Err() != nil {
				return
			}
			m.world.note("  %s has ended: %v", m.name, err)
			m.judgeRollback(err)
			if m.isRetired() {
				served() // nobody needs to wait for it
				return
			}
			awaits(booted.Done(), restartAfter)
		}
	})
}

func (m *machine) isRetired() bool {
	registered, err := m.region.bucket.catalog.LoadNode(context.Background(), protocol.NodeID(m.name))
	return err == nil && registered.Record.State == meta.Retired
}

func (m *machine) newProcess() *process {
	p := m.world.newProcessAt(m.name, m.addr)
	p.daemon = nodeDaemon
	p.machine = m
	p.consents = []consent{{act: trim, byRetention: true}}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.process = p
	return p
}

func (m *machine) runNode(booted context.Context, p *process, files mounts, served func()) error {
	cfg := node.Config{
		Dir:          m.disks[0].dir,
		FS:           files,
		ID:           protocol.NodeID(m.name),
		Listen:       m.address(),
		Store:        p.store(m.region),
		Credentials:  m.credentials,
		MaxLogs:      m.world.maxLogs,
		SegmentBytes: 1 << 20,
		Engine:       engine.Plain,
		CollectEvery: collectEvery,
		PackEvery:    packEvery,
		PackSettled:  collectEvery,
		PackBytes:    m.world.packBytes,
		Heal:         heal.Config{ReplaceAfter: replaceAfter},
		Logger:       p.logger(),
	}
	for _, d := range m.disks[1:] {
		cfg.ExtraDirs = append(cfg.ExtraDirs, d.dir)
	}
	mover.Enable(&cfg)

	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	defer context.AfterFunc(booted, cancel)()
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}
	served()
	err = n.Wait(ctx)
	_ = n.Close() // in place of the exit of a process, which a failed node relies on
	return err
}

// halting is a way in which a machine stops.
type halting int

const (
	inOrder halting = iota
	killed
	powerCut
)

// halt returns when the node is gone. A disk that hung works again afterwards.
func (m *machine) halt(how halting) {
	if !m.isBooted() {
		m.thaw()
		return
	}
	if how != inOrder {
		m.mu.Lock()
		m.process.kill()
		m.mu.Unlock()
		for _, d := range m.disks {
			d.mem = cutOff(d.mem, how)
		}
	}
	m.shutDown()
	m.shutDown = nil
	m.thaw()
	if !awaits(m.halted, 5*time.Minute) {
		m.world.fail(Recovery, "the node %s does not stop", m.name)
	}
}

// cutOff makes all further calls of a disk fail, and returns what the next boot finds.
func cutOff(mem *vfs.Mem, how halting) *vfs.Mem {
	if how == powerCut {
		return mem.Crash()
	}
	whole := mem.Clone()
	mem.CrashAfter(0)
	return whole
}

func (m *machine) thaw() {
	for _, d := range m.disks {
		d.thaw()
	}
}
