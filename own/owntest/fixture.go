package owntest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// world is a cluster, the processes of the program, and a ledger of what they have confirmed. Only
// the goroutine of the test uses it.
type world struct {
	*cluster.Cluster
	operator   *btrlog.Client // of no kind
	newProgram func(Host) Program
	processes  []*process
	name       string // that the processes get
	keyFile    string // of the ring that they have, or empty

	tried     int   // the entries up to this one were given to the program
	confirmed []int // ascending
}

type process struct {
	Program
	crash func() // ends it without an orderly close
	ended chan struct{}
	err   error // of Run; read it only after ended is closed
}

func newWorld(t *testing.T, setUp func(*testing.T) func(Host) Program) *world {
	c := cluster.New(t, cluster.Three...)
	return &world{Cluster: c, operator: c.Client(), newProgram: setUp(t), name: "owned"}
}

// start starts a process with a client of its own.
func (w *world) start() *process {
	client := w.newClient()
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{Program: w.newProgram(w.host(client)), ended: make(chan struct{})}
	p.crash = func() {
		_ = client.Close() // the store is not the client's, so this cannot fail
		cancel()
		<-p.ended
		w.processes = slices.DeleteFunc(w.processes, func(other *process) bool { return other == p })
	}
	go func() {
		defer close(p.ended)
		p.err = p.Run(ctx)
	}()
	w.T.Cleanup(p.crash)
	w.processes = append(w.processes, p)
	return p
}

func (w *world) host(client *btrlog.Client) Host {
	var addresses []string
	for _, name := range cluster.Three {
		addresses = append(addresses, w.Address(name))
	}
	return Host{Client: client, Nodes: strings.Join(addresses, ","), Log: w.name, KeyFile: w.keyFile}
}

func (w *world) crashAll() {
	for _, p := range slices.Clone(w.processes) {
		p.crash()
	}
}

// withOwner tries an action on each process until it succeeds. On a busy machine, the log may
// change hands at any time.
func (w *world) withOwner(what string, action func(context.Context, Program) error) {
	w.T.Helper()
	ctx := cluster.Patient(w.T)
	wait.Until(w.T, wait.Patience, func() string {
		var failures error
		for _, p := range w.processes {
			select {
			case <-p.ended:
				w.T.Fatalf("before it could %s, the program has ended: %v", what, p.err)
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
func (w *world) owners() []*process {
	return slices.DeleteFunc(slices.Clone(w.processes), func(p *process) bool {
		_, err := p.Entries(w.T.Context())
		return err != nil
	})
}

func (w *world) newEntry() int {
	w.tried++
	return w.tried
}

// add has so many new entries confirmed. An entry is never repeated, because a failed one may be in
// the log.
func (w *world) add(count int) {
	w.T.Helper()
	for range count {
		w.withOwner("add an entry", func(ctx context.Context, p Program) error { return p.Add(ctx, w.newEntry()) })
		w.confirmed = append(w.confirmed, w.tried)
	}
}

func (w *world) checkpoint() {
	w.T.Helper()
	w.withOwner("make a checkpoint", func(ctx context.Context, p Program) error { return p.Checkpoint(ctx) })
}

func (w *world) wantAll() {
	w.T.Helper()
	w.wantPrefix(len(w.confirmed))
}

// wantPrefix checks that the program has the confirmed entries up to some point, and at least the
// first safe ones. The ledger then forgets those that are lost.
func (w *world) wantPrefix(safe int) {
	w.T.Helper()
	var entries []int
	w.withOwner("list its entries", func(ctx context.Context, p Program) (err error) {
		// A commit shows that the process is still the owner, so its entries are not stale.
		if err := p.Add(ctx, w.newEntry()); err != nil {
			return err
		}
		entries, err = p.Entries(ctx)
		return err
	})
	if slices.ContainsFunc(entries, func(entry int) bool { return entry < 1 || entry > w.tried }) {
		w.T.Fatal(violation.Errorf("the program has entries that nobody has added: %v", entries))
	}
	missing := func(entry int) bool { return !slices.Contains(entries, entry) }
	kept := slices.DeleteFunc(slices.Clone(w.confirmed), missing)
	if len(kept) < safe || !slices.Equal(kept, w.confirmed[:len(kept)]) {
		w.T.Fatal(violation.Errorf("want a prefix of the confirmed entries %v with %d or more, got %v",
			w.confirmed, safe, kept))
	}
	w.confirmed = kept
	w.confirmed = append(w.confirmed, w.tried)
}

// wantWritesToLast checks that the state after a disaster, and the writes on top of it, survive a
// new host and a second disaster. It fails if the program has built on records that the log lacks.
func (w *world) wantWritesToLast() {
	w.T.Helper()
	w.add(2)
	w.crashAll()
	w.start()
	w.wantAll()
	w.archive()
	w.LoseDisks(cluster.Three...)
	w.acceptLoss(cluster.Three...)
	w.start()
	w.wantAll()
}

func (w *world) info() btrlog.LogInfo {
	w.T.Helper()
	info, err := w.operator.Info(cluster.Patient(w.T), w.entryLog())
	cluster.Must(w.T, err)
	return info
}

func (w *world) tail() btrlog.LSN {
	w.T.Helper()
	tail, err := w.Reader(w.operator, w.entryLog()).Tail(cluster.Patient(w.T))
	cluster.Must(w.T, err)
	return tail
}

// archive ends all processes, and returns when all their logs are in the bucket.
func (w *world) archive() {
	w.T.Helper()
	w.crashAll()
	w.ArchiveAll()
}

func (w *world) acceptLoss(gone ...string) {
	w.T.Helper()
	w.AcceptLoss(gone...)
	w.operator = w.Client() // the old one remembers trims that an older bucket lacks
}

// entryLog returns the name of the log that gets the entries.
func (w *world) entryLog() string {
	w.T.Helper()
	name := w.name
	if _, many := feature[ManyLogs](w.processes[0].Program); many {
		w.withOwner("name its log", func(ctx context.Context, p Program) (err error) {
			logs, _ := feature[ManyLogs](p)
			name, err = logs.EntryLog(ctx)
			return err
		})
	}
	return name
}

// newKeys makes all further processes use a new key ring.
func (w *world) newKeys() {
	w.keyFile = cluster.NewKeyFile(w.T)
}

func (w *world) newClient() *btrlog.Client {
	if w.keyFile == "" {
		return w.Client()
	}
	keys, err := btrlog.LoadKeyRing(w.keyFile)
	cluster.Must(w.T, err)
	return w.Client(func(cfg *btrlog.Config) { cfg.Keys = keys })
}
