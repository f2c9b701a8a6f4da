//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// kill says how a round kills programs that use the mount. No other one may lose a write by that.
type kill struct {
	duringOutage bool
	backend      bool // of PostgreSQL, which then recovers by itself
}

// The nodes stay away for this long before and after a kill. The mount's lease lasts three seconds.
const (
	outageBeforeKill = 3500 * time.Millisecond
	outageAfterKill  = time.Second
)

// holdFiles opens every file of the mount, as a backup does. The server may delete some meanwhile.
const holdFiles = `ulimit -n hard
	read -r
	for file in $(find log -name .history -prune -o -type f -print); do exec {fd}<"$file"; done
	echo 1
	read -r`

// startSurvivor starts an idle worker, if the database is a library for several processes. Without
// one, the next worker would rebuild the state that they share, and so hide any damage to it.
func (s *site) startSurvivor(ctx context.Context) (dismiss func(), err error) {
	if s.kind.clients < 2 {
		return func() {}, nil
	}
	worker, err := s.db.connect(ctx)
	if err != nil {
		return nil, err
	}
	return worker.Close, s.ledger.Record(ctx, worker.Put)
}

// killClients runs a load, and kills its clients and a reader with SIGKILL.
func (s *site) killClients(ctx context.Context, p plan) error {
	victims, killVictims := context.WithCancel(ctx)
	defer killVictims()
	load := s.startLoad(victims, p)
	defer load.Drain()
	if err := load.Await(ctx, 50); err != nil {
		return err
	}
	reader, err := newShell(s.Command(victims, "bash", "-c", holdFiles), "%d %s")
	if err != nil {
		return err
	}
	defer reader.Close()
	if err := reader.Put(ctx, 0, ""); err != nil {
		return err
	}
	// These writes leave changed pages in the files that the reader holds.
	if err := load.Await(ctx, 50); err != nil {
		return err
	}

	if !p.kill.backend || !strings.HasPrefix(s.kind.name, "postgresql") {
		s.strike(p.kill, killVictims)
		return nil
	}
	backend, err := s.findBackend()
	if err != nil {
		return err
	}
	s.strike(p.kill, func() {
		err = backend.Kill()
		killVictims()
	})
	if err != nil {
		return err
	}
	return s.Await(ctx, "PostgreSQL to recover", func() error {
		if backend.Signal(syscall.Signal(0)) == nil {
			return errors.New("the killed backend has not ended")
		}
		return s.IsPrimary(ctx)
	})
}

// strike does not wait for its victims: one that writes pages back ends only after the outage.
func (s *site) strike(k kill, killVictims func()) {
	if !k.duringOutage {
		killVictims()
		return
	}
	s.nodes.Signal(syscall.SIGSTOP)
	defer s.nodes.Signal(syscall.SIGCONT)
	time.Sleep(outageBeforeKill)
	killVictims()
	time.Sleep(outageAfterKill)
}

// findBackend returns a process of this host's PostgreSQL that serves a client. The server cannot
// tell its id, because it has a PID namespace of its own.
func (s *site) findBackend() (*os.Process, error) {
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	for _, entry := range processes {
		pid, err := strconv.Atoi(entry.Name())
		dir, _ := os.Readlink(filepath.Join("/proc", entry.Name(), "cwd"))
		if err != nil || !strings.HasPrefix(dir, s.Path()+"/") {
			continue
		}
		title, _ := os.ReadFile(filepath.Join("/proc", entry.Name(), "cmdline"))
		if strings.Contains(string(title), "[local]") {
			return os.FindProcess(pid)
		}
	}
	return nil, fmt.Errorf("no backend of PostgreSQL runs in %s", s.Path())
}
