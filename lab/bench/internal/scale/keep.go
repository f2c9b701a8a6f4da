package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog/lab/bench/cluster"
)

// filled returns a site with the given logs, whose nodes are stopped and whose store is versitygw.
// The caller must close it, even after an error.
func (o *options) filled(ctx context.Context, idle, deleted int) (*site, error) {
	kept := filepath.Join(o.keep, fmt.Sprint(idle, "-", deleted))
	if _, err := os.Stat(kept); o.keep != "" && err == nil {
		progress("using the logs in %s", kept)
		return o.restore(ctx, kept)
	}
	progress("making %d idle logs, and %d deleted ones", idle, deleted)
	s, err := o.start(logNodes, nil)
	if err == nil {
		err = s.fill(ctx, idle, deleted)
	}
	if err == nil {
		err = s.moveStore(ctx)
	}
	if err == nil && o.keep != "" {
		err = copySite(ctx, s.Dir, kept)
	}
	return s, err
}

func (o *options) restore(ctx context.Context, kept string) (*site, error) {
	s, err := o.start(0, nil)
	for i := 0; err == nil && i < logNodes; i++ {
		_, err = s.Add()
	}
	if err == nil {
		err = copySite(ctx, kept, s.Dir)
	}
	if err != nil {
		return s, err
	}
	address, err := s.startVersitygw(ctx)
	if err != nil {
		return s, err
	}
	s.serveProxy(address)
	return s, nil
}

// copySite copies the nodes' directories, and links the objects, which are never changed in place.
func copySite(ctx context.Context, from, to string) error {
	nodes, _ := filepath.Glob(filepath.Join(from, "n?")) // the pattern is valid
	cp := func(args ...string) error {
		if said, err := exec.CommandContext(ctx, "cp", append(args, "-a", "-t", to)...).CombinedOutput(); err != nil {
			return fmt.Errorf("cp: %w: %s", err, said)
		}
		return nil
	}
	return errors.Join(os.MkdirAll(to, 0o755), cp(nodes...), cp("--link", filepath.Join(from, s3Dir)))
}

// s3Dir is versitygw's directory, beside those of the nodes.
const s3Dir = "s3"

func (s *site) startVersitygw(ctx context.Context) (address string, _ error) {
	server, address, err := cluster.StartVersitygw(ctx, s.versitygw, filepath.Join(s.Dir, s3Dir))
	if err == nil {
		s.stops = append(s.stops, server.Kill)
	}
	return address, err
}
