package latency

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/floor"
	"github.com/btrlog/btrlog/bench/load"
)

const clientRole = "client"

const recordBytes = 128

// productClient appends 128-byte records through the public client, and keeps the given number
// (depth) in flight. A round lasts from one commit to the next.
func productClient(ctx context.Context, store, nodes, quorum, depth string) error {
	n, err1 := strconv.Atoi(nodes)
	q, err2 := strconv.Atoi(quorum)
	d, err3 := strconv.Atoi(depth)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	c, err := btrlog.Connect(ctx, btrlog.Config{
		StoreURL: store,
		Opener:   "latency",
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Create(ctx, "wal", btrlog.LogOptions{Replicas: n, WriteQuorum: q}); err != nil {
		return err
	}
	w, err := c.OpenWriter(ctx, "wal", btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	record := make([]byte, recordBytes)
	one := func() error {
		lsn, err := w.Append(ctx, record)
		if err != nil || lsn < btrlog.LSN(d) {
			return err
		}
		return w.Sync(ctx, lsn-btrlog.LSN(d-1))
	}
	return errors.Join(floor.Rounds(nil, one), w.Close(context.WithoutCancel(ctx)))
}

// subject is one of the systems being compared.
type subject struct {
	name    string
	servers []int // process ids
	client  *exec.Cmd
	in      io.Writer
	out     *bufio.Reader
	stops   []func()
}

// process starts a program and returns the line in which it says that it is ready.
func (s *subject) process(ctx context.Context, name string, args ...string) (*exec.Cmd, string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		return nil, "", err
	}
	s.stops = append(s.stops, func() {
		_ = in.Close()
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	})
	s.in, s.out = in, bufio.NewReaderSize(out, 1<<20)
	line, err := s.out.ReadString('\n')
	if err != nil {
		return nil, "", fmt.Errorf("%s %s ended before it was ready", name, strings.Join(args, " "))
	}
	return cmd, strings.TrimSpace(line), nil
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
		client:  f.Client.Cmd,
		in:      f.Client.In(),
		out:     f.Client.Out(),
		stops:   []func(){f.Stop},
	}, nil
}

func (o *options) product(ctx context.Context, sc scenario, v variant, dir string) (*subject, error) {
	s := &subject{name: v.name}
	client, err := os.Executable()
	if err != nil {
		return s, err
	}
	binary := o.binary
	if v.binary != "" {
		binary = v.binary
	}
	if v.client != "" {
		client = v.client
	}
	dir = filepath.Join(dir, "v-"+v.name)
	store := "file://" + filepath.Join(dir, "store")
	for i := range sc.nodes {
		id := fmt.Sprintf("n%d", i+1)
		cmd, _, err := s.process(ctx, binary, append([]string{
			"node", "--id", id, "--dir", filepath.Join(dir, id), "--listen", "127.0.0.1:0", "--store", store,
		}, v.flags...)...)
		if err != nil {
			return s, err
		}
		s.servers = append(s.servers, cmd.Process.Pid)
	}
	s.client, _, err = s.process(ctx, client, clientRole, store, strconv.Itoa(sc.nodes), strconv.Itoa(sc.quorum),
		strconv.Itoa(o.depth))
	return s, err
}

// block makes some rounds and returns their times.
func (s *subject) block(count int) (*block, error) {
	servers, client := s.processor()
	took, err := floor.Block(s.in, s.out, count)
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
	return servers, load.CPUTime(s.client.Process.Pid)
}
