//go:build upgrade && unix

package upgrade

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/process"
)

// A directory of the last release gets a second disk. That release's clients go on, but its node
// starts on neither directory: it would take the other one's logs for absent.
func TestLastReleaseRefusesOneDiskOfSeveral(t *testing.T) {
	t.Cleanup(build.Cleanup)
	old, err1 := build.LastRelease()
	current, err2 := build.Program(build.NoClouds)
	check(t, errors.Join(err1, err2))
	c := &cluster{t: t, clients: []string{old}, want: map[string]string{}}
	c.Group = process.Group{Program: old, Dir: t.TempDir(), Flags: []string{"--segment-file", "20MiB", "--shards", "2"}}
	c.MustStart(t, 3)
	for _, log := range logs {
		c.succeed(c.start(old, "log create "+log))
	}
	n := c.Nodes[0]
	flags, extra := slices.Clip(n.Flags), t.TempDir()
	c.underLoad(old, "second disk", func() {
		n.Program, n.Flags, n.Listen = current, append(flags, "--extra-dir", extra), n.Address
		check(t, n.Restart(t.Context()))
	})
	c.readBack(old)
	check(t, n.Stop())
	for _, dir := range []string{n.Dir, extra} {
		n.Program, n.Flags, n.Dir = old, flags, dir
		n.MustLaunch(t)
		if err := n.Wait(); err == nil || !strings.Contains(n.Tail(), "has format 2") {
			t.Errorf("the last release on %s: %v\n%s", dir, err, n.Tail())
		}
	}
}
