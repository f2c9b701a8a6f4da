package owntest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/btrlogtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// fixture is a cluster, the processes of the program, and a ledger of what they have confirmed.
// Only the goroutine of the test uses it.
type fixture struct {
	*btrlogtest.Cluster
	*disasters
	operator   *btrlog.Client // of no kind
	newProgram func(Host) Program
	processes  []*process
	name       string // that the processes get
	keyFile    string // of the ring that they have, or empty

	tried     int   // the entries up to this one were given to the program
	confirmed []int // ascending
}

// disasters is the rig behind the cluster. It also loses disks and buckets, and recovers from that.
type disasters = cluster.Cluster

type process struct {
	Program
	crash func() // ends it without an orderly close
	ended chan struct{}
	err   error // of Run; read it only after ended is closed
}

func newFixture(t *testing.T, setUp func(*testing.T) func(Host) Program) *fixture {
	c, _ := btrlogtest.Start(t)
	f := &fixture{Cluster: c, disasters: *cluster.Private[*disasters](c, "rig"), name: "owned"}
	f.operator = f.connect(nil)
	f.newProgram = setUp(t)
	return f
}

// connect returns a client that is patient enough for a busy machine. The keys may be nil.
func (f *fixture) connect(keys *btrlog.KeyRing) *btrlog.Client {
	return f.Connect(btrlog.Config{Opener: f.T.Name(), Timeout: time.Minute, Keys: keys})
}

// start starts a process with a client of its own.
func (f *fixture) start() *process {
	client := f.newClient()
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{Program: f.newProgram(f.host(client)), ended: make(chan struct{})}
	p.crash = func() {
		_ = client.Close() // the store is not the client's, so this cannot fail
		cancel()
		<-p.ended
		f.processes = slices.DeleteFunc(f.processes, func(other *process) bool { return other == p })
	}
	go func() {
		defer close(p.ended)
		p.err = p.Run(ctx)
	}()
	f.T.Cleanup(p.crash)
	f.processes = append(f.processes, p)
	return p
}

func (f *fixture) host(client *btrlog.Client) Host {
	return Host{Client: client, Nodes: strings.Join(f.Addresses(), ","), Log: f.name, KeyFile: f.keyFile}
}

func (f *fixture) crashAll() {
	for _, p := range slices.Clone(f.processes) {
		p.crash()
	}
}

// withOwner tries an action on each process until it succeeds. On a busy machine, the log may
// change hands at any time.
func (f *fixture) withOwner(what string, action func(context.Context, Program) error) {
	f.T.Helper()
	ctx := cluster.Patient(f.T)
	wait.Until(f.T, wait.Patience, func() string {
		var failures error
		for _, p := range f.processes {
			select {
			case <-p.ended:
				f.T.Fatalf("before it could %s, the program has ended: %v", what, p.err)
			default:
			}
			err := action(ctx, p.Program)
			if err == nil {
				return ""
			}
			failures = errors.Join(failures, err)
		}
		return "no process can " + what + ": " + failures.Error()
	})
}

// owners returns the processes that serve.
func (f *fixture) owners() []*process {
	return slices.DeleteFunc(slices.Clone(f.processes), func(p *process) bool {
		_, err := p.Entries(f.T.Context())
		return err != nil
	})
}

func (f *fixture) newEntry() int {
	f.tried++
	return f.tried
}

// add has so many new entries confirmed. An entry is never repeated, because a failed one may be in
// the log.
func (f *fixture) add(count int) {
	f.T.Helper()
	for range count {
		f.withOwner("add an entry", func(ctx context.Context, p Program) error { return p.Add(ctx, f.newEntry()) })
		f.confirmed = append(f.confirmed, f.tried)
	}
}

func (f *fixture) checkpoint() {
	f.T.Helper()
	f.withOwner("make a checkpoint", func(ctx context.Context, p Program) error { return p.Checkpoint(ctx) })
}

func (f *fixture) wantAll() {
	f.T.Helper()
	f.wantPrefix(len(f.confirmed))
}

// wantPrefix checks that the program has the confirmed entries up to some point, and at least the
// first safe ones. The ledger then forgets those that are lost.
func (f *fixture) wantPrefix(safe int) {
	f.T.Helper()
	var entries []int
	f.withOwner("list its entries", func(ctx context.Context, p Program) (err error) {
		// A commit shows that the process is still the owner, so its entries are not stale.
		if err := p.Add(ctx, f.newEntry()); err != nil {
			return err
		}
		entries, err = p.Entries(ctx)
		return err
	})
	if slices.ContainsFunc(entries, func(entry int) bool { return entry < 1 || entry > f.tried }) {
		f.T.Fatal(violation.Errorf("the program has entries that nobody has added: %v", entries))
	}
	missing := func(entry int) bool { return !slices.Contains(entries, entry) }
	kept := slices.DeleteFunc(slices.Clone(f.confirmed), missing)
	if len(kept) < safe || !slices.Equal(kept, f.confirmed[:len(kept)]) {
		f.T.Fatal(violation.Errorf("want a prefix of the confirmed entries %v with %d or more, got %v",
			f.confirmed, safe, kept))
	}
	f.confirmed = kept
	f.confirmed = append(f.confirmed, f.tried)
}

// wantWritesToLast checks that the state after a disaster, and the writes on top of it, survive a
// new host and a second disaster. It fails if the program has built on records that the log lacks.
func (f *fixture) wantWritesToLast() {
	f.T.Helper()
	f.add(2)
	f.crashAll()
	f.start()
	f.wantAll()
	f.archive()
	f.LoseDisks(cluster.Three...)
	f.acceptLoss(cluster.Three...)
	f.start()
	f.wantAll()
}

func (f *fixture) info() btrlog.LogInfo {
	f.T.Helper()
	info, err := f.operator.Info(cluster.Patient(f.T), f.entryLog())
	cluster.Must(f.T, err)
	return info
}

func (f *fixture) tail() btrlog.LSN {
	f.T.Helper()
	tail, err := f.Reader(f.operator, f.entryLog()).Tail(cluster.Patient(f.T))
	cluster.Must(f.T, err)
	return tail
}

// archive ends all processes, and returns when all their logs are in the bucket.
func (f *fixture) archive() {
	f.T.Helper()
	f.crashAll()
	f.ArchiveAll()
}

func (f *fixture) acceptLoss(gone ...string) {
	f.T.Helper()
	f.AcceptLoss(gone...)
	f.operator = f.connect(nil) // the old one remembers trims that an older bucket lacks
}

// entryLog returns the name of a log that gets entries.
func (f *fixture) entryLog() string {
	f.T.Helper()
	return f.entryLogs()[0]
}

// entryLogs returns the logs that may get the next entry, the likeliest first.
func (f *fixture) entryLogs() []string {
	f.T.Helper()
	name := f.name
	if _, many := feature[ManyLogs](f.processes[0].Program); many {
		f.withOwner("name its log", func(ctx context.Context, p Program) (err error) {
			logs, _ := feature[ManyLogs](p)
			name, err = logs.EntryLog(ctx)
			return err
		})
		return []string{name}
	}
	info, err := f.operator.Info(cluster.Patient(f.T), name)
	cluster.Must(f.T, err)
	b, err := f.operator.Belongings(cluster.Patient(f.T), info)
	cluster.Must(f.T, err)
	return append(b.Parts(), name)
}

// tails returns the ends of those of the entries' logs that have records.
func (f *fixture) tails() map[string]btrlog.LSN {
	f.T.Helper()
	tails := map[string]btrlog.LSN{}
	for _, log := range f.entryLogs() {
		tail, err := f.Reader(f.operator, log).Tail(cluster.Patient(f.T))
		cluster.Must(f.T, err)
		if tail > 0 {
			tails[log] = tail
		}
	}
	return tails
}

// newKeys makes all further processes use a new key ring.
func (f *fixture) newKeys() {
	f.keyFile = cluster.NewKeyFile(f.T)
}

func (f *fixture) newClient() *btrlog.Client {
	if f.keyFile == "" {
		return f.connect(nil)
	}
	keys, err := btrlog.LoadKeyRing(f.keyFile)
	cluster.Must(f.T, err)
	return f.connect(keys)
}
