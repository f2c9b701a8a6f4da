package nodecmd

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

// settleHost checks --host-id, or fills in its default. That identifies the running kernel, which
// all containers of a machine share. Host names differ between containers, and cloned images share
// /etc/machine-id, so both would mislead. The id changes at a reboot, but then all nodes of the
// machine register again.
func settleHost(cfg *node.Config) error {
	if cfg.Host != "" {
		if err := meta.CheckName(cfg.Host); err != nil {
			return cli.Usagef("--host-id: %w", err)
		}
		return nil
	}
	boot, doubt := bootID()
	name, _ := os.Hostname()
	if id := cmp.Or(boot, name); id != "" {
		sum := sha256.Sum256([]byte(id))
		cfg.Host = fmt.Sprintf("machine-%x", sum[:6])
	}
	if doubt == "" || !cfg.Refuse.Has(hazard.OneMachine) {
		return nil
	}
	cfg.HostDoubt = hazard.Found{
		Name: hazard.OneMachine,
		Why:  "the node cannot tell which machine it is on, because " + doubt,
		Step: "start it with --host-id and the name of the physical machine, the same for all nodes there",
	}
	// A node that has served goes on, because it may hold records that exist nowhere else.
	if node.Claimed(cfg.Dir) || slices.ContainsFunc(cfg.ExtraDirs, node.Claimed) {
		return nil
	}
	return cli.Usagef("%s, so copies on one disk would pass for safe; %s", cfg.HostDoubt.Why, cfg.HostDoubt.Step)
}
