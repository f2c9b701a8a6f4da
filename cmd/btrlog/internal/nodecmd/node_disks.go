package nodecmd

import (
	"cmp"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const nodeDisksHelp = `With several disks, give the first with --dir and each other one with --extra-dir. Their
order does not matter. If a disk fails, or is empty or not mounted, the node goes on with
the others, and repairs that disk's logs from the other nodes.`

// settleDisks completes the list of directories, and then the number of shards.
func (o *nodeFlags) settleDisks(cmd *cobra.Command) error {
	dirs := o.cfg.ExtraDirs
	from := cli.SourceOf(cmd, "extra-dir")
	if from.Rank != cli.FromFlag && len(dirs) == 1 { // a variable or a key can be given only once
		dirs = filepath.SplitList(dirs[0])
	}
	for i, given := range dirs {
		var err error
		if dirs[i], err = input.Path(input.Unquote(given)); err != nil {
			return cli.Usagef("%s: %q: %w", from.Place, given, err)
		}
	}
	// An empty value is often a variable that was not set. Without its disk, logs would lose a
	// copy.
	if slices.Contains(dirs, "") {
		return cli.Usagef("%s: a directory's name is empty", from.Place)
	}
	o.cfg.ExtraDirs = dirs
	disks := 1 + len(dirs)
	switch {
	case o.cfg.Shards == cli.Auto:
		// The runtime has applied the CPU affinity and the cgroup's limit.
		o.cfg.Shards = autoShards(runtime.GOMAXPROCS(0), disks, o.mostShards())
	case o.cfg.Shards == 0, !cmd.Flags().Changed("shards"):
		o.cfg.Shards = disks
	}
	return nil
}

// mostShards returns how many shards the budgets allow.
func (o *nodeFlags) mostShards() int {
	most := min(seal.MaxShards, int64(cmp.Or(o.memory, defaultMemoryBudget)>>20))
	if o.budget > 0 {
		most = min(most, int64(o.budget/(3*cmp.Or(o.segment, defaultSegmentFile))))
	}
	return int(most)
}

const (
	defaultMemoryBudget = 64 << 20
	// maxShardsPerDisk bounds --shards auto. More shards only split a disk's group commits.
	maxShardsPerDisk = 4
)

// autoShards gives each disk the same number of shards, so that a hash spreads new logs evenly. It
// leaves half of the cores to the network and to archiving.
func autoShards(cores, disks, most int) int {
	return disks * max(1, min(cores/2/disks, most/disks, maxShardsPerDisk))
}
