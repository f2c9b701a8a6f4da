package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
)

const nodeSecurityHelp = `With --credentials, the node encrypts its traffic and serves only clients with a valid
certificate or token; see 'btrlog cert --help'. Without credentials, it listens only on a
loopback address, unless you give --insecure. The exception is a node of release 0.1.0: it
keeps its address, with a warning, until it or its cluster gets credentials.

To secure a running cluster, restart each node with --credentials and --auth transitional.
Then give every client its credentials. Finally, restart each node without --auth. A
transitional node still gives all rights to clients without credentials.`

// securityFlags holds the node's security flags that do not map directly to node.Config.
type securityFlags struct {
	mode    string
	maxLife longDuration
}

func (s *securityFlags) flags(cmd *cobra.Command, cfg *node.Config) {
	f := cmd.Flags()
	s.maxLife = longDuration(auth.DefaultTokenLife)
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
		return usagef("--auth is %q; use required or transitional", s.mode)
	case secure && cfg.Insecure:
		return usagef("--credentials and --insecure cannot be combined; " +
			"--auth transitional accepts clients with and without credentials")
	case !secure && cmd.Flags().Changed("auth"):
		return usagef("--auth %s needs --credentials; 'btrlog cert issue --node %s' creates them", s.mode, cfg.ID)
	}
	return nil
}

// authWarning describes a mode that gives strangers on other hosts all rights. It returns "" for
// the other modes.
func authWarning(mode node.AuthMode) string {
	switch mode {
	case node.AuthInsecure:
		return "runs with --insecure: whoever reaches its port controls every log"
	case node.AuthTransitional:
		return "runs with --auth transitional: clients without credentials still have all rights"
	}
	return ""
}

// nodeSecurity says how a node is protected. It is part of several JSON outputs.
type nodeSecurity struct {
	Auth node.AuthMode `json:"auth,omitempty"` // empty if unknown
	// Warnings lists what an operator must fix, such as a certificate that expires soon.
	Warnings []string `json:"security_warnings,omitempty"`
	// Expires has the expiry of the node's "certificate" and of its "ca".
	Expires map[string]time.Time `json:"credentials_expire,omitempty"`
	// Anonymous counts what a transitional node has accepted without credentials.
	Anonymous uint64 `json:"accepted_without_credentials,omitempty"`
}

func securityOf(s *node.Status) nodeSecurity {
	return nodeSecurity{s.Auth, s.Security.Warnings, s.Security.Expires, s.Security.Anonymous}
}

// notes returns one line for each weakness.
func (s *nodeSecurity) notes() (lines []string) {
	if w := authWarning(s.Auth); w != "" {
		if s.Anonymous > 0 {
			w += fmt.Sprintf("; requests without credentials so far: %d", s.Anonymous)
		}
		lines = append(lines, w)
	}
	for _, w := range s.Warnings {
		lines = append(lines, printable(w))
	}
	return lines
}
