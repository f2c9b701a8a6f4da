package nodecmd

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/node"
)

// leastReplaceAfter allows for two lost heartbeats.
const leastReplaceAfter = 3 * time.Second

func healFlags(f *pflag.FlagSet, cfg *node.Config) {
	f.StringVar(&cfg.Host, "host-id", "",
		"name of the node's machine or rack; nodes that share it count as one (default: taken from the machine)")
	f.DurationVar(&cfg.Heal.ReplaceAfter, "replace-after", heal.DefaultReplaceAfter,
		"how long a node may give no sign of life before its logs move to other nodes; negative means never")
	f.DurationVar(&cfg.Heal.ReplaceStoppedAfter, "replace-stopped-after", heal.DefaultReplaceStoppedAfter,
		"the same for a node that was shut down in order; negative means never")
	f.IntVar(&cfg.Heal.MaxFailed, "max-failed", heal.DefaultMaxFailed,
		"move no logs while more nodes than this are silent; a whole zone or host counts as one")
	f.IntVar(&cfg.Heal.SwapsPerSecond, "heal-rate", heal.DefaultSwapsPerSecond,
		"most conditional writes per second that moving logs may cause; a move takes two")
}

// checkHealFlags validates the flags and fills in the host id.
func checkHealFlags(cfg *node.Config) error {
	for name, d := range map[string]time.Duration{
		"replace-after": cfg.Heal.ReplaceAfter, "replace-stopped-after": cfg.Heal.ReplaceStoppedAfter,
	} {
		if d >= 0 && d < leastReplaceAfter {
			return cli.Usagef("--%s is %v; give at least %v, or a negative value for never", name, d, leastReplaceAfter)
		}
	}
	if cfg.Heal.MaxFailed < 1 || cfg.Heal.SwapsPerSecond < 1 {
		return cli.Usagef("--max-failed is %d and --heal-rate is %d; both must be positive",
			cfg.Heal.MaxFailed, cfg.Heal.SwapsPerSecond)
	}
	return settleHost(cfg)
}
