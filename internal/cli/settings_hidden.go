package cli

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// machineConfig is the configuration file of a user who has none. Only tests change it.
var machineConfig = "/etc/btrlog/btrlog.conf"

// keyFileName is the flag, and the key, that turns encryption on.
const keyFileName = "key-file"

// protective lists the keys whose absence would make a command less safe without making it fail.
var protective = []string{
	keyFileName, "kafka.no-auto-create", "kafka.replicas", "kafka.survive", "kafka.token-audience",
	"kafka.token-max-life", "mirror.delay", "node.audit-log", "node.credentials", "node.host-id", "node.max-failed",
	"node.token-audience", "node.token-max-life", "node.zone",
}

// refuseHiddenProtection refuses if the user's own file, by merely existing, costs the command a
// protective setting of the machine's file. Call it when the flags are filled in.
func (c *config) refuseHiddenProtection(cmd *cobra.Command) (err error) {
	if !c.hidesMachines {
		return nil
	}
	// A file that the user cannot read, or that no command accepts, has never protected this user.
	text, _ := input.ReadFile(machineConfig)
	hidden, _ := parseConfig(string(text))
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		i := slices.IndexFunc(hidden, func(e entry) bool { return e.key == KeyOf(f) })
		if err == nil && i >= 0 && !f.Changed && slices.Contains(protective, KeyOf(f)) {
			err = Usagef("%s:%d sets %s, but only %s is read, which does not; copy that line into it, or choose a "+
				"file with --config or %s", machineConfig, hidden[i].line, KeyOf(f), c.path, EnvConfig)
		}
	})
	return err
}
