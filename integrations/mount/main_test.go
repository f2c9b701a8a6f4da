package mount_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

const guide = "integrations/mount/README.md"

func TestMain(m *testing.M) {
	if dir := os.Getenv(envWorker); dir != "" {
		work(dir)
		return
	}
	code := m.Run()
	testbed.Cleanup()
	os.Exit(code)
}

var (
	check = testbed.Check
	await = testbed.Await
)

// mounted starts a cluster and mounts the log "log". The test runs in parallel with others.
func mounted(t *testing.T, flags ...string) (*testbed.Cluster, *testbed.Mount) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	return c, c.Mount("log", testbed.Mountpoint(t), flags...)
}

func noise(seed uint64, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)}).Read(data)
	return data
}

// open opens or creates a file until the test ends.
func open(t *testing.T, path string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|flags, 0o644)
	check(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// put writes a file durably, without truncating it.
func put(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}

// installScript replaces a program with a shell script. No test may fork meanwhile: its child would
// hold the file open for writing, and the kernel would refuse to execute it.
func installScript(t *testing.T, program, script string) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	check(t, os.WriteFile(program+".new", []byte("#!/bin/sh\n"+script), 0o755))
	check(t, os.Rename(program+".new", program))
}

func wantContent(t *testing.T, path string, want []byte) {
	t.Helper()
	got, err := os.ReadFile(path)
	if check(t, err); !bytes.Equal(got, want) {
		t.Fatalf("%s has %d bytes %.20q; want %d bytes %.20q", path, len(got), got, len(want), want)
	}
}

func wantError(t *testing.T, what string, err error, want ...error) {
	t.Helper()
	for _, w := range want {
		if errors.Is(err, w) {
			return
		}
	}
	t.Errorf("%s: got %v, want %v", what, err, want)
}

func wantExit(t *testing.T, p *testbed.Process, code int, text string) {
	t.Helper()
	if got := p.Wait(); got != code || !strings.Contains(p.Output(), text) {
		t.Fatalf("exit code %d, want %d and %q in:\n%s", got, code, text, p.Output())
	}
}

// background runs f, and returns a channel for its result.
func background(f func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	return result
}

func result(t *testing.T, c chan error) error {
	t.Helper()
	await(t, "a call to return", func() bool { return len(c) > 0 })
	return <-c
}
