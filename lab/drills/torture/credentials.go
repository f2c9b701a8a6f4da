//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

const (
	// tenant owns all logs of the workload.
	tenant = "torture"
	// A session ends when its credential expires, and a client replaces the session halfway to that
	// point. With these times, sessions change during every kind of fault, both by age and because
	// of new files.
	credentialLife = 40 * time.Second
	renewEvery     = 24 * time.Second
	// rotationStep is the time that all processes get to reload their files. They check them every
	// second.
	rotationStep = 3 * time.Second
)

// authority issues the credentials of a secure run, with the commands that an operator would use.
// The first client has a token, and the second has a certificate.
type authority struct {
	binary, dir string
	admin       *auth.Files
	mu          sync.Mutex // held while commands run
}

func newAuthority(ctx context.Context, binary, dir string) (a *authority, err error) {
	a = &authority{binary: binary, dir: dir}
	life := "--life=" + credentialLife.String()
	err = a.do(ctx, []string{"cert", "init"},
		[]string{"cert", "issue", "--node", strings.Join(allNodes, ","), life},
		[]string{"cert", "issue", "--client", clients[1], "--tenant", tenant, life},
		a.issueToken())
	if err == nil {
		a.admin, err = auth.OpenFiles(a.holder("admin"), "")
	}
	return a, err
}

// holder returns a credentials directory.
func (a *authority) holder(path ...string) string {
	return filepath.Join(a.dir, filepath.Join(path...))
}

func (a *authority) issueToken() []string {
	return []string{"token", "issue", clients[0], "--tenant", tenant, "--life", credentialLife.String(),
		"--out", a.holder("clients", clients[0])}
}

func (a *authority) do(ctx context.Context, commands ...[]string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, args := range commands {
		if err := run(ctx, a.binary, append(args, "--ca", a.dir)...); err != nil {
			return err
		}
	}
	return nil
}

func (a *authority) renew(ctx context.Context) error {
	return a.do(ctx, a.issueToken(), []string{"cert", "renew", "--all"})
}

// keepRenewing renews all credentials in the background, until stop is called.
func (a *authority) keepRenewing(ctx context.Context, fatal context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(renewEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			if err := a.renew(ctx); err != nil && ctx.Err() == nil {
				fatal(fmt.Errorf("renew the credentials: %w", err))
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// renewFor replaces all credentials about twice as often as the processes reload them.
func (t *trial) renewFor(ctx context.Context, d time.Duration) error {
	for end := time.Now().Add(d); time.Now().Before(end); {
		if err := t.cluster.authority.renew(ctx); err != nil {
			return err
		}
		if err := t.wait(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// rotateCA replaces the CA and the token key, and all credentials that they have signed.
func (t *trial) rotateCA(ctx context.Context) error {
	a := t.cluster.authority
	for _, step := range []string{"add", "switch", "drop"} {
		if step != "add" {
			if err := t.wait(ctx, rotationStep); err != nil {
				return err
			}
		}
		err := a.do(ctx, []string{"cert", "rotate", step}, []string{"token", "rotate", step}, a.issueToken())
		if err != nil {
			return err
		}
	}
	return nil
}
