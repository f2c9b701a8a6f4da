package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
)

// AuthWarning describes a mode that gives strangers on other hosts all rights. It returns "" for
// the other modes.
func AuthWarning(mode node.AuthMode) string {
	switch mode {
	case node.AuthInsecure:
		return "runs with --insecure: whoever reaches its port controls every log"
	case node.AuthTransitional:
		return "runs with --auth transitional: clients without credentials still have all rights"
	}
	return ""
}

// NodeSecurity says how a node is protected. It is part of several JSON outputs.
type NodeSecurity struct {
	Auth node.AuthMode `json:"auth,omitempty"` // empty if unknown
	// Warnings lists what an operator must fix, such as a certificate that expires soon.
	Warnings []string `json:"security_warnings,omitempty"`
	// Expires has the expiry of the node's "certificate" and of its "ca".
	Expires map[string]time.Time `json:"credentials_expire,omitempty"`
	// Anonymous counts what a transitional node has accepted without credentials.
	Anonymous uint64 `json:"accepted_without_credentials,omitempty"`
	// LackingMirror is as in the node's status.
	LackingMirror map[string]time.Time `json:"lacking_mirror,omitempty"`
}

// SecurityOf extracts a node's security from its status.
func SecurityOf(s *node.Status) NodeSecurity {
	return NodeSecurity{s.Auth, s.Security.Warnings, s.Security.Expires, s.Security.Anonymous, s.Security.LackingMirror}
}

// Notes returns one line for each weakness.
func (s *NodeSecurity) Notes() (lines []string) {
	if w := AuthWarning(s.Auth); w != "" {
		if s.Anonymous > 0 {
			w += fmt.Sprintf("; requests without credentials so far: %d", s.Anonymous)
		}
		lines = append(lines, w)
	}
	for _, w := range s.Warnings {
		lines = append(lines, cli.Printable(w))
	}
	return lines
}

// AskSecurity returns as much as the node tells the user, which may be nothing.
func AskSecurity(ctx context.Context, l *cli.Login, n btrlog.NodeInfo) NodeSecurity {
	s, err := l.AskStatus(ctx, cli.HTTPAddress(n))
	if errors.Is(err, btrlog.ErrDenied) {
		err = l.GetJSON(ctx, cli.HTTPAddress(n), node.IdentityPath, &s.Identity)
	}
	switch {
	case errors.Is(err, auth.ErrNoTLS):
		return NodeSecurity{Warnings: []string{err.Error()}}
	case err != nil || string(s.Node) != n.Name:
		return NodeSecurity{}
	}
	return SecurityOf(s)
}
