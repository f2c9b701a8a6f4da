package region

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// site is the host of one program in one region. A program that moves gets a new site, so it takes
// nothing along but its logs. A site is not safe for concurrent use.
type site struct {
	*dbhost.Host
	region    *Region
	processes []*process.Process
	// listsBoth means that its daemons know both clusters, and follow their logs.
	listsBoth bool
	// standbyDir, if not empty, is where its standby mounts a log.
	standbyDir string
}

var sitesMade atomic.Int64

func (r *Region) newSite(program string) (*site, error) {
	host, err := dbhost.New(filepath.Join(r.dir, fmt.Sprintf("%s-%s-%d", r.name, program, sitesMade.Add(1))))
	if err != nil {
		return nil, err
	}
	host.Launch = r.Host.Launch
	s := &site{Host: host, region: r}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sites = append(r.sites, s)
	return s, nil
}

func (rig *Rig) liveSites() []*site {
	rig.mu.Lock()
	defer rig.mu.Unlock()
	return slices.Clone(rig.sites)
}

// daemon prepares a command of btrlog that keeps running.
func (s *site) daemon(args ...string) *exec.Cmd {
	if s.listsBoth {
		return s.region.withContexts(append(args, "--context", "east,west")...)
	}
	return s.region.Command(args...)
}

// start runs a program until the site is destroyed.
func (s *site) start(cmd *exec.Cmd) (*process.Process, error) {
	return s.startWith(process.Options{}, cmd)
}

func (s *site) startWith(o process.Options, cmd *exec.Cmd) (*process.Process, error) {
	o.Launch = s.Launch
	p, err := o.Start(cmd)
	if err == nil {
		s.processes = append(s.processes, p)
	}
	return p, err
}

func (s *site) startShell(cmd *exec.Cmd) (ledger.Shell, error) {
	p, err := s.startWith(process.Options{Pipes: true}, cmd)
	return ledger.Shell{Process: p}, err
}

// startWriter starts a shell, and returns its writer.
func (s *site) startWriter(cmd *exec.Cmd, request string) (ledger.Put, error) {
	sh, err := s.startShell(cmd)
	return sh.Writer(request), err
}

// output returns the last lines that the site's programs have printed.
func (s *site) output() string {
	text := s.Output()
	for _, p := range s.processes {
		errors := p.Stderr()
		text += fmt.Sprintf("--- %s\n%s", strings.Join(p.Cmd.Args[:2], " "), errors[max(0, len(errors)-3000):])
	}
	return text
}

// destroy kills the site's programs and deletes its files. It may be called again.
func (s *site) destroy() error {
	for _, p := range s.processes {
		// A program that waits for a mount ends only with that mount.
		_ = p.Cmd.Process.Kill() // it may have ended
	}
	s.detachStandby()
	rig := s.region.Rig
	rig.mu.Lock()
	rig.sites = slices.DeleteFunc(rig.sites, func(other *site) bool { return other == s })
	rig.mu.Unlock()
	return s.Destroy()
}
