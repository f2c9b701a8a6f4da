package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// site is what survives the loss of a host: an S3 server with a bucket for each system, and three
// nodes with their default settings.
type site struct {
	dir      string
	endpoint string // of the S3 server, behind its delay
	nodes    process.Group
	hosts    []*host
	names    int
}

func withSite(parent string, use func(*site) error) (err error) {
	s := new(site)
	if s.dir, err = os.MkdirTemp(parent, "btrlog-sqlite-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(s.dir)) }()
	if *baseline != "" { // Neither a commit nor a read waits for the store, so a directory will do.
		s.nodes = process.Group{Dir: s.dir}
		return s.run(use)
	}
	port, release, err := testport.Take()
	if err != nil {
		return err
	}
	defer release()
	address := fmt.Sprint("127.0.0.1:", port)
	server, err := startS3(filepath.Join(s.dir, "store"), address)
	defer server.Kill()
	if err != nil {
		return err
	}
	proxy := bucket.NewS3Proxy(address)
	defer proxy.Close()
	// Without the latency of a cloud's store, serial requests would be free.
	proxy.SetDistance(bucket.Distance{Request: *storeDelay})
	s.endpoint = proxy.URL

	s.nodes = process.Group{
		Dir:       s.dir,
		Store:     "s3://btrlog?path-style=true&endpoint=" + s.endpoint,
		Configure: func(_ int, n *process.Node) { n.Env = bucket.Env },
	}
	return s.run(use)
}

func (s *site) run(use func(*site) error) (err error) {
	if s.nodes.Program, err = build.Program(build.Full); err != nil {
		return err
	}
	defer s.nodes.Close()
	if err = s.nodes.Start(context.Background(), 3); err != nil {
		return err
	}
	err = use(s)
	for _, h := range s.hosts {
		_ = h.kill() // Some are left only after an error, which has been reported.
	}
	return err
}

// startS3 starts versitygw, for which a bucket is a directory. The caller kills it, even after an
// error.
func startS3(dir, address string) (*process.Process, error) {
	for _, name := range []string{"btrlog", "litestream"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			return nil, err
		}
	}
	cmd := exec.Command("versitygw", "--quiet", "--port", address, "posix", dir)
	cmd.Env = process.Environ("ROOT_ACCESS_KEY=test", "ROOT_SECRET_KEY=test") // those of bucket.Env
	server, err := process.Start(cmd)
	if err != nil {
		return nil, err
	}
	return server, server.Await(context.Background(), "versitygw to listen", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
}

// newName returns a name for a database or a host.
func (s *site) newName(prefix string) string {
	s.names++
	return fmt.Sprint(prefix, s.names)
}
