package nodecmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

const nodeSecurityHelp = `With --credentials, the node encrypts its traffic and serves only clients with a valid
certificate or token; see 'btrlog cert --help'. Without credentials, it listens only on a
loopback address, unless you give --insecure.

To secure a running cluster, restart each node with --credentials and --auth transitional.
Then give every client its credentials. Finally, restart each node without --auth. A
transitional node still gives all rights to clients without credentials.`

// securityFlags holds the node's security flags that do not map directly to node.Config.
type securityFlags struct {
	mode    string
	maxLife cli.LongDuration
}

func (s *securityFlags) flags(cmd *cobra.Command, cfg *node.Config) {
	f := cmd.Flags()
	s.maxLife = cli.LongDuration(auth.DefaultTokenLife)
	f.StringVar(&cfg.Credentials, "credentials", "",
		"the node's credentials `directory`, from 'btrlog cert issue --node'")
	f.StringVar(&s.mode, "auth", string(node.AuthRequired),
		"`mode` with --credentials: required, or transitional to also accept clients and nodes without credentials")
	f.BoolVar(&cfg.Insecure, "insecure", false,
		"run without credentials on any address; whoever reaches the port can read, change and delete every log")
	f.StringVar(&cfg.Tokens.Audience, "token-audience", auth.DefaultAudience,
		"accept only tokens that were issued for this cluster `name`")
	f.Var(&s.maxLife, "token-max-life", "refuse tokens from 'btrlog token issue' that have a longer life")
	f.StringVar(&cfg.AuditLog, "audit-log", "", "`file` for the audit log (default: audit.log in --dir)")
}

// apply validates the flags and completes cfg.
func (s *securityFlags) apply(cmd *cobra.Command, cfg *node.Config) error {
	cfg.Transitional, cfg.Tokens.MaxLife = node.AuthMode(s.mode) == node.AuthTransitional, time.Duration(s.maxLife)
	switch secure := cfg.Credentials != ""; {
	case node.AuthMode(s.mode) != node.AuthRequired && !cfg.Transitional:
		return cli.Usagef("--auth is %q; use required or transitional", s.mode)
	case secure && cfg.Insecure:
		return cli.Usagef("--credentials and --insecure cannot be combined; " +
			"--auth transitional accepts clients with and without credentials")
	case !secure && cmd.Flags().Changed("auth"):
		return cli.Usagef("--auth %s needs --credentials; 'btrlog cert issue --node %s' creates them", s.mode, cfg.ID)
	}
	return nil
}
