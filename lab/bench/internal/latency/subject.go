package latency

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/cluster"
	"github.com/btrlog/btrlog/lab/bench/floor"
	"github.com/btrlog/btrlog/lab/bench/load"
)

const clientRole = "client"

// smallBytes is the default size of a record, and the only one that the floor in C takes.
const smallBytes = 128

// warmBytes of large records are appended first. Otherwise their times would include the page
// faults of the nodes' new caches.
const warmBytes = 64 << 20

// productClient appends records through the public client, one at a time.
func productClient(ctx context.Context, store, credentials string) error {
	c, err := btrlog.Connect(ctx, btrlog.Config{
		StoreURL:    store,
		Opener:      "latency",
		Credentials: btrlog.Credentials{Dir: credentials},
		Logger:      slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	defer c.Close()
	const log = cluster.Tenant + ".wal"
	if _, err := c.Create(ctx, log, btrlog.LogOptions{Replicas: nodes, WriteQuorum: quorum}); err != nil {
		return err
	}
	w, err := c.OpenWriter(ctx, log, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	var record []byte
	prepare := func(size int) error {
		if size == len(record) {
			return nil
		}
		record = make([]byte, size)
		if size <= smallBytes {
			return nil
		}
		return warmUp(ctx, w, record)
	}
	one := func() error {
		lsn, err := w.Append(ctx, record)
		if err != nil {
			return err
		}
		return w.Sync(ctx, lsn)
	}
	return errors.Join(floor.Rounds(prepare, one), w.Close(context.WithoutCancel(ctx)))
}

func warmUp(ctx context.Context, w *btrlog.Writer, record []byte) (err error) {
	var last btrlog.LSN
	for range warmBytes / len(record) {
		if last, err = w.Append(ctx, record); err != nil {
			return err
		}
	}
	return w.Sync(ctx, last)
}

// subject is one of the systems being compared.
type subject struct {
	name    string
	servers []int // process ids
	client  *load.Process
	stops   []func()
}

func (s *subject) stop() {
	for i := len(s.stops) - 1; i >= 0; i-- {
		s.stops[i]()
	}
}

// floorSubject wraps a floor as a subject.
func floorSubject(name string, f *floor.Floor, err error) (*subject, error) {
	if err != nil {
		return &subject{name: name}, err
	}
	return &subject{
		name:    name,
		servers: f.Servers,
		client:  f.Client,
		stops:   []func(){f.Stop},
	}, nil
}

func (o *options) product(ctx context.Context, name, dir string) (*subject, error) {
	s := &subject{name: name}
	c, err := cluster.Start(cluster.Config{Binary: o.binary, Dir: dir, Nodes: nodes, Secure: name == secureName})
	if err != nil {
		return s, err
	}
	s.servers, s.stops = c.Pids(), []func(){c.Close} // the caller removes dir
	cmd := load.Self(ctx, clientRole, c.StoreURL(), c.Credentials)
	if s.client, _, err = load.StartReady(cmd); err == nil {
		s.stops = append(s.stops, s.client.Stop)
	}
	return s, err
}

// block makes some rounds and returns their times.
func (s *subject) block(count, bytes int) (*block, error) {
	servers, client := s.processor()
	request := []any{count}
	if bytes != smallBytes {
		request = append(request, bytes)
	}
	took, err := floor.Block(s.client, request...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	b, n := &block{took: took}, time.Duration(len(took))
	servers2, client2 := s.processor()
	b.servers, b.client = (servers2-servers)/n, (client2-client)/n
	return b, nil
}

// processor returns the CPU time of the servers and of the client.
func (s *subject) processor() (servers, client time.Duration) {
	for _, pid := range s.servers {
		servers += load.CPUTime(pid)
	}
	return servers, s.client.CPUTime()
}
