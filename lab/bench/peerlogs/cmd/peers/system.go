package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/lab/bench/bookkeeper"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/jvm"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/peerlogs/aeron"
	"github.com/btrlog/btrlog/lab/bench/peerlogs/kafka"
)

// system is one set-up of a peer, or the product.
type system struct {
	name, what string
	peer       string // groups the configurations of one peer; the best one counts
	prepare    func(ctx context.Context, o *options) error
	start      starter
	spins      bool // its threads use the CPUs even when it is idle
}

type starter func(ctx context.Context, o *options, p place) (*running, error)

// place is a system's directory on the disk that is measured, and its directory on tmpfs.
type place struct{ dir, memory string }

const product, natsPeer, kafkaPeer, aeronPeer = "btrlog", "NATS R3", "Kafka", "Aeron Cluster"

// hasFollowers reports whether the delivery test includes a peer.
func hasFollowers(peer string) bool { return peer == natsPeer || peer == kafkaPeer }

var systems = []*system{
	{
		name:    product,
		what:    "3 nodes, quorum 2, direct synced writes",
		peer:    product,
		prepare: func(_ context.Context, o *options) error { return cluster.Build(&o.binary) },
		start:   startProduct,
	},
	{name: "file", what: "prewritten local file, write and fdatasync, not replicated", peer: "local file",
		start: func(_ context.Context, o *options, p place) (*running, error) {
			return &running{kind: load.FileKind, words: []string{p.dir}, own: true}, nil
		}},
	{name: "etcd", what: "v3, 3 members, put", peer: "etcd",
		start: func(_ context.Context, o *options, p place) (*running, error) { return startEtcd(o, p.dir) }},
	{name: "nats", what: "JetStream R3, sync always, a stream for each log", peer: natsPeer,
		start: func(_ context.Context, o *options, p place) (*running, error) { return startNATS(o, p.dir, false) }},
	{name: "nats-one", what: "JetStream R3, sync always, one stream for all logs", peer: natsPeer,
		start: func(_ context.Context, o *options, p place) (*running, error) { return startNATS(o, p.dir, true) }},
	{
		name:    "bookkeeper",
		what:    "3 bookies, acknowledgement quorum 2, default",
		peer:    "BookKeeper default",
		prepare: fetch("bookkeeper", bookkeeper.Files),
		start:   startJava("bookkeeper", bookkeeper.Start, "default"),
	},
	{
		name:    "bookkeeper-tuned",
		what:    "no group wait, flush when the queue is empty, two journals",
		peer:    "BookKeeper tuned",
		prepare: fetch("bookkeeper", bookkeeper.Files),
		start:   startJava("bookkeeper", bookkeeper.Start, "tuned"),
	},
	{
		name:    "bookkeeper-busy",
		what:    "the same with busy-waiting threads",
		peer:    "BookKeeper tuned",
		prepare: fetch("bookkeeper", bookkeeper.Files),
		start:   startJava("bookkeeper", bookkeeper.Start, "busy"),
		spins:   true,
	},
	{
		name:    "kafka",
		what:    "3 brokers, acks=all, flush.messages=1, a partition for each log",
		peer:    kafkaPeer,
		prepare: fetch("kafka", kafka.Files),
		start:   startJava("kafka", kafka.Start, "each"),
	},
	{
		name:    "kafka-one",
		what:    "the same with one partition for all logs, and linger.ms=5",
		peer:    kafkaPeer,
		prepare: fetch("kafka", kafka.Files),
		start:   startJava("kafka", kafka.Start, "one"),
	},
	{
		name:    "aeron",
		what:    "Aeron Cluster, 3 members, file sync, yielding threads",
		peer:    aeronPeer,
		prepare: fetch("aeron", aeron.Files),
		start: func(ctx context.Context, o *options, p place) (*running, error) {
			return inJava(aeron.Start(ctx, o.installation("aeron"), p.dir, p.memory))
		},
		spins: true,
	},
}

// javaKind is the kind of the clients that are written in Java.
const javaKind = "java"

func (o *options) installation(name string) jvm.Installation {
	return jvm.Installation(filepath.Join(o.cache, name))
}

func fetch(name string, files fs.FS) func(context.Context, *options) error {
	return func(ctx context.Context, o *options) error { return o.installation(name).Fetch(ctx, files) }
}

type javaStarter func(ctx context.Context, o jvm.Installation, dir, setup string) (*jvm.Cluster, error)

func startJava(name string, start javaStarter, setup string) starter {
	return func(ctx context.Context, o *options, p place) (*running, error) {
		return inJava(start(ctx, o.installation(name), p.dir, setup))
	}
}

func inJava(c *jvm.Cluster, err error) (*running, error) {
	if err != nil {
		return nil, err
	}
	return &running{nodes: c.Nodes, helpers: c.Helpers, kind: javaKind, words: c.Client}, nil
}

// startProduct puts the archive on tmpfs, because no peer writes one to the disk.
func startProduct(_ context.Context, o *options, p place) (*running, error) {
	return startNodes(o, p, "")
}

// startTraceable makes the same writes as startProduct, but never through io_uring, where strace
// cannot see them.
func startTraceable(_ context.Context, o *options, p place) (*running, error) {
	return startNodes(o, p, engine.Threads)
}

func startNodes(o *options, p place, kind engine.Kind) (*running, error) {
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: p.dir, Nodes: 3, Store: "file://" + p.memory,
		Engine: kind})
	if err != nil {
		return nil, err
	}
	return &running{product: c, kind: cluster.Kind}, nil
}

// running is a system that has been started.
type running struct {
	place
	spins   bool
	product *cluster.Cluster
	nodes   []*load.Process // those that hold data
	helpers []*load.Process
	kind    string // of its client
	words   []string
	own     bool // the client's process does it all
	clients []*load.Client
	files   []*os.File
}

func (r *running) run(dir string, env []string, name string, args ...string) (*load.Process, error) {
	f, err := os.Create(filepath.Join(dir, fmt.Sprintf("stderr%d", len(r.files))))
	if err != nil {
		return nil, err
	}
	r.files = append(r.files, f)
	cmd := exec.Command(name, args...)
	cmd.Stderr, cmd.Dir, cmd.Env = f, dir, env
	return load.Start(cmd)
}

func (r *running) node(dir, name string, env []string, args ...string) error {
	p, err := r.run(dir, env, name, args...)
	if err == nil {
		r.nodes = append(r.nodes, p)
	}
	return err
}

func (r *running) client() (*load.Client, error) {
	const cpus = "all"
	var c *load.Client
	var err error
	if r.product != nil {
		c, err = r.product.Client(cpus, fmt.Sprintf("c%d-", len(r.clients)), 2, "disk")
	} else {
		c, err = load.StartClient(r.kind, cpus, r.words...)
	}
	if err == nil {
		r.clients = append(r.clients, c)
	}
	return c, err
}

// pids are the processes that hold data.
func (r *running) pids() (pids []int) {
	if r.product != nil {
		return r.product.Pids()
	}
	for _, n := range r.nodes {
		pids = append(pids, n.Pid)
	}
	if r.own {
		for _, c := range r.clients {
			pids = append(pids, c.Pid)
		}
	}
	return pids
}

func (r *running) processor() (sum time.Duration) {
	if r.product != nil {
		return r.product.CPUTime()
	}
	for _, p := range append(r.nodes, r.helpers...) {
		sum += p.CPUTime()
	}
	return sum
}

func (r *running) stop() (err error) {
	for _, c := range r.clients {
		c.Stop()
	}
	if r.product != nil {
		err = r.product.Stop()
	}
	for _, n := range append(r.nodes, r.helpers...) {
		n.Kill() // its directory is removed
	}
	for _, f := range r.files {
		err = errors.Join(err, f.Close())
	}
	return err
}
