//go:build linux && !nomount

package mountcmd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/cli"
)

const howToUnmount = "to unmount, send SIGTERM to the process that 'btrlog mount --status DIR' shows"

// guesses maps the words that users take for subcommands of mount to what they are looking for.
var guesses = map[string]string{
	"status":         "for the state of a mount, run 'btrlog mount --status DIR'",
	"restart":        "to restart a mount, run 'btrlog mount --restart DIR'",
	"replace":        "to replace a node, run 'btrlog mount --replace OLD=NEW DIR'",
	"checkpoint":     "to take a checkpoint, run 'btrlog mount --checkpoint-now DIR'",
	"checkpoint-now": "to take a checkpoint, run 'btrlog mount --checkpoint-now DIR'",
	"fork":           "to make a fork, name two logs: 'btrlog mount fork LOG NEW'",
	"start":          "to mount a log, run 'btrlog mount LOG DIR'",
	"stop":           howToUnmount,
	"umount":         howToUnmount,
	"unmount":        howToUnmount,
}

// looksGuessed reports whether the log's name looks like a subcommand.
func looksGuessed(cmd *cobra.Command) bool {
	return cli.LooksLikeSubcommand(cmd, 0, slices.Collect(maps.Keys(guesses))...)
}

// mountGuessed mounts a log with such a name, and leaves nothing behind if there is none.
//
// It does not look the log up first. The daemon's guard and its successor in a restart run this
// command line too, and must not wait for the cluster.
func mountGuessed(ctx context.Context, cfg mount.Config) error {
	// The advice comes first, because the attempt fails for another reason if DIR is mounted.
	advice := cmp.Or(guesses[cfg.Log], "see 'btrlog mount --help'")
	cfg.Logger.Warn(cfg.Log + " is taken as the name of a log; " + advice)

	missing := missingDirectories(cli.Absolute(cfg.Dir))
	err := mount.Run(ctx, cfg)
	if err != nil {
		for _, dir := range missing {
			_ = syscall.Rmdir(dir) // one that is mounted or has files stays
		}
	}
	return err
}

// missingDirectories returns dir and its parents, as far as they do not exist. It only lists the
// parent, because a restarting daemon that examined its own mount would wait for itself.
func missingDirectories(dir string) []string {
	parent := filepath.Dir(dir)
	if parent == dir {
		return nil
	}
	f, err := os.Open(parent)
	if errors.Is(err, os.ErrNotExist) {
		return append([]string{dir}, missingDirectories(parent)...)
	} else if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // it was only read

	names, err := f.Readdirnames(0)
	if err != nil || slices.Contains(names, filepath.Base(dir)) {
		return nil
	}
	return []string{dir}
}
