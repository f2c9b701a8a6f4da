package world_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/world"
)

// changesNothing lists the commands and groups that change nothing in a cluster or a bucket.
var changesNothing = []string{
	"archive ls", "archive verify", "audit", "cert init", "cert issue", "cert renew", "cert rotate", "cert show",
	"completion", "config", "context", "cost", "dashboard", "debug", "events", "key",
	"group info", "log cat", "log export", "log follow", "log list", "lst", "nodes", "proof record",
	"sim", "sqlite history", "tenant show", "token inspect", "token issue", "token rotate", "top", "version",
}

// outside gives the reason for each other command or group that the world does not run.
var outside = map[string]string{
	"node":             "the world starts its nodes as this command does, without the signals and the flags",
	"dev":              "it only starts nodes",
	"cluster roll":     "it restarts nodes by a shell command; the step reboot-if-ok is one of its turns",
	"cluster finalize": "it needs nodes of an earlier release; see test/upgrade",
	"doctor":           "it probes real disks and networks, and changes only objects of its own",
	"pg":               "it needs PostgreSQL",
	"sqlite restore":   "it needs a log of the extension, which is written in C",
	"csi":              "they serve sockets; the world calls the controller itself, and the rest needs the kernel",
}

func TestEveryCommandThatChangesAnythingIsInTheWorld(t *testing.T) {
	inside := world.Commands()
	unused := slices.Concat(inside, changesNothing, slices.Collect(maps.Keys(outside)))
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), "btrlog ")
		unused = slices.DeleteFunc(unused, func(listed string) bool { return listed == path })
		excused := slices.Contains(changesNothing, path) || outside[path] != ""
		switch {
		case excused && slices.Contains(inside, path):
			t.Errorf("'%s' is in the world; remove its excuse", path)
		case excused:
			return
		case !cmd.HasSubCommands() && !slices.Contains(inside, path):
			t.Errorf("'%s' is not in the world; docs/CONTRIBUTING.md shows how to add it, or else list it "+
				"in changesNothing or outside", path)
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(commands.Tree())
	if len(unused) > 0 {
		t.Errorf("these are no commands, or their groups are excused: %q", unused)
	}
}
