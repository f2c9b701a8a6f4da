package raftlst

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// machine is a state machine that shows whether two servers applied the same entries in the same
// order. Commands are numbers. A command that is repeated after a lost reply is ignored.
type machine struct {
	mu    sync.Mutex
	state machineState
}

type machineState struct {
	Index, Chain, Next uint64 // of the last entry; a checksum over all of them; the next number that counts
}

var chain = crc64.MakeTable(crc64.ECMA)

func (m *machine) Apply(l *raft.Log) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state.Index = l.Index
	m.state.Chain = crc64.Update(m.state.Chain^l.Index, chain, l.Data)
	if n := binary.BigEndian.Uint64(l.Data); n == m.state.Next {
		m.state.Next++
	}
	return nil
}

func (m *machine) now() machineState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) { return m.now(), nil }

func (m *machine) Restore(r io.ReadCloser) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return errors.Join(binary.Read(r, binary.BigEndian, &m.state), r.Close())
}

// Persist implements raft.FSMSnapshot.
func (s machineState) Persist(sink raft.SnapshotSink) error {
	return errors.Join(binary.Write(sink, binary.BigEndian, s), sink.Close())
}

// Release implements raft.FSMSnapshot.
func (s machineState) Release() {}

// cluster is three servers on TCP. Each keeps its directory when it stops, and gets another port
// when it starts again.
type cluster struct {
	t       *testing.T
	dir     string
	servers [3]*server
	next    uint64 // command
	// configure changes the configuration of servers that start; it may be nil.
	configure func(*raft.Config)
	disks     [3]*vfs.Mem // of the stores; nil for the file system

	mu        sync.Mutex
	addresses map[raft.ServerID]raft.ServerAddress
	log       bytes.Buffer
}

type server struct {
	*raft.Raft
	store     *Store
	machine   *machine
	transport *raft.NetworkTransport
}

// ServerAddr implements raft.ServerAddressProvider.
func (c *cluster) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addresses[id], nil
}

// Write buffers the servers' log output, which is printed if the test fails.
func (c *cluster) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.Write(p)
}

func newCluster(t *testing.T, disks ...*vfs.Mem) *cluster {
	c := &cluster{t: t, dir: t.TempDir(), addresses: make(map[raft.ServerID]raft.ServerAddress)}
	copy(c.disks[:], disks)
	t.Cleanup(func() {
		for i := range c.servers {
			c.stop(i)
		}
		if t.Failed() {
			t.Log(c.log.String())
		}
	})
	var members raft.Configuration
	for i := range c.servers {
		id := raft.ServerID(fmt.Sprint("server ", i))
		members.Servers = append(members.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	for i := range c.servers {
		c.start(i)
	}
	if err := c.servers[0].BootstrapCluster(members).Error(); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) start(i int) {
	c.t.Helper()
	id := raft.ServerID(fmt.Sprint("server ", i))
	dir := filepath.Join(c.dir, string(id))
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = id, c
	config.HeartbeatTimeout, config.ElectionTimeout = 300*time.Millisecond, 300*time.Millisecond
	config.LeaderLeaseTimeout, config.CommitTimeout = 300*time.Millisecond, 5*time.Millisecond
	config.SnapshotThreshold, config.TrailingLogs = 1<<40, 10 // the test takes the snapshots
	if c.configure != nil {
		c.configure(config)
	}
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, c)
	if err != nil {
		c.t.Fatal(err)
	}
	s := &server{machine: &machine{}}
	opt := Options{Snapshots: snapshots}
	if c.disks[i] != nil {
		opt.FS = c.disks[i]
	}
	s.store = mustOpen(c.t, filepath.Join(dir, "log"), opt)
	s.transport, err = raft.NewTCPTransportWithConfig("127.0.0.1:0", nil, &raft.NetworkTransportConfig{
		ServerAddressProvider: c, MaxPool: 3, Timeout: 5 * time.Second,
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.addresses[id] = s.transport.LocalAddr()
	c.mu.Unlock()
	if s.Raft, err = raft.NewRaft(config, s.machine, s.store, s.store, snapshots, s.transport); err != nil {
		c.t.Fatal(err)
	}
	c.servers[i] = s
}

func (c *cluster) stop(i int) {
	s := c.servers[i]
	if s == nil {
		return
	}
	c.servers[i] = nil
	if err := errors.Join(s.Shutdown().Error(), s.transport.Close(), s.store.Close()); err != nil {
		c.t.Errorf("server %d stops: %v", i, err)
	}
}

// until waits for a condition.
func (c *cluster) until(what string, ok func() bool) {
	c.t.Helper()
	wait.For(c.t, what, ok)
}

func (c *cluster) leader() (at int) {
	c.t.Helper()
	c.until("a leader", func() bool {
		for i, s := range c.servers {
			if s != nil && s.State() == raft.Leader && s.VerifyLeader().Error() == nil {
				at = i
				return true
			}
		}
		return false
	})
	return at
}

func command(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// apply runs n more commands on the current leader.
func (c *cluster) apply(n int) {
	c.t.Helper()
	for end := c.next + uint64(n); c.next < end; {
		s := c.servers[c.leader()]
		var last raft.ApplyFuture
		for i := c.next; i < end; i++ {
			last = s.Apply(command(i), 0)
		}
		_ = last.Error() // if the leader has changed, those that are missing are sent again
		c.next = s.machine.now().Next
	}
}

// agree waits until all running servers have applied the same commands, and compares their logs.
func (c *cluster) agree() {
	c.t.Helper()
	lead := c.servers[c.leader()]
	c.until("agreement", func() bool {
		want := lead.machine.now()
		for _, s := range c.servers {
			if s != nil && s.machine.now() != want {
				return false
			}
		}
		return want.Next == c.next
	})
	for i, s := range c.servers {
		if s == nil || s == lead {
			continue
		}
		first, err := s.store.FirstIndex()
		if err != nil {
			c.t.Fatal(err)
		}
		compared := 0
		for index := first; index <= lead.machine.now().Index; index++ {
			var a, b raft.Log
			if lead.store.GetLog(index, &a) != nil {
				continue // compacted there
			}
			if err := s.store.GetLog(index, &b); err != nil || a.Term != b.Term || !bytes.Equal(a.Data, b.Data) {
				c.t.Fatal(violation.Errorf("entry %d of server %d is %+v, %v; the leader has %+v", index, i, b, err, a))
			}
			compared++
		}
		if compared == 0 {
			c.t.Errorf("no entry of server %d was compared", i)
		}
	}
}

func (c *cluster) snapshot(i int) {
	c.t.Helper()
	if err := c.servers[i].Snapshot().Error(); err != nil {
		c.t.Fatal(err)
	}
}

// Three servers lose their leader, compact their logs, restart, and bring one up to date that has
// missed too much.
func TestCluster(t *testing.T) {
	c := newCluster(t)
	c.apply(200)
	c.agree()

	// A follower misses entries that the others compact. It installs a snapshot, and its log begins
	// after that snapshot.
	away := (c.leader() + 1) % 3
	last, err := c.servers[away].store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	c.stop(away)
	c.apply(300)
	for i := range c.servers {
		if i != away {
			c.snapshot(i)
		}
	}
	c.apply(5)
	c.start(away)
	c.agree()
	if first, err := c.servers[away].store.FirstIndex(); err != nil || first <= last {
		t.Errorf("the log of the follower begins at %d, %v; it ended at %d when its server stopped", first, err, last)
	}

	// The leader stops.
	old := c.leader()
	c.stop(old)
	c.apply(100)
	c.start(old)
	c.agree()

	// All servers stop.
	for i := range c.servers {
		c.stop(i)
	}
	for i := range c.servers {
		c.start(i)
	}
	c.apply(50)
	c.agree()
}

// A leader stores entries that reach nobody else. The others go on without it; when it comes back,
// its end is replaced.
func TestConflictingEndIsReplaced(t *testing.T) {
	c := newCluster(t)
	c.apply(20)
	c.agree()
	old := c.leader()
	lead := c.servers[old]
	for i := range c.servers {
		if i != old {
			c.stop(i)
		}
	}
	last, err := lead.store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for range 30 {
		lead.Apply([]byte("an entry that is never committed"), 0)
	}
	c.until("an entry on the lonely leader", func() bool {
		now, err := lead.store.LastIndex()
		return err == nil && now > last
	})
	var lonely raft.Log
	if err := lead.store.GetLog(last+1, &lonely); err != nil {
		t.Fatal(err)
	}
	c.stop(old)
	for i := range c.servers {
		if i != old {
			c.start(i)
		}
	}
	c.apply(10)
	c.start(old)
	c.agree()
	var now raft.Log
	if err := c.servers[old].store.GetLog(last+1, &now); err != nil || now.Term <= lonely.Term {
		t.Error(violation.Errorf("entry %d is of term %d, %v; the one of term %d was overruled",
			last+1, now.Term, err, lonely.Term))
	}
}

// The disk of a follower is full for a while. The others go on, and it catches up without a
// restart.
func TestFollowerOnFullDisk(t *testing.T) {
	disks := make([]*vfs.Mem, 3)
	for i := range disks {
		disks[i] = vfs.NewMem(vfs.MemOptions{Seed: uint64(i)})
	}
	c := newCluster(t, disks...)
	c.apply(10)
	c.agree()
	full := (c.leader() + 1) % 3
	disks[full].SetCapacity(disks[full].UsedBytes())
	c.until("a full disk", func() bool {
		c.servers[c.leader()].Apply(bytes.Repeat([]byte{0xff}, 10_000), 0)
		c.mu.Lock()
		defer c.mu.Unlock()
		return bytes.Contains(c.log.Bytes(), []byte(lst.ErrNoSpace.Error()))
	})
	c.apply(50)
	disks[full].SetCapacity(0)
	c.agree()
}
