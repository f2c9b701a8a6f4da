package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/meta"
)

// revokedHelp explains how the commands that renew many certificates learn of revocations.
const revokedHelp = `Revocations are noted in the CA directory, if their command finds that. Give --nodes or
--store to also read the cluster's list, which has those made elsewhere.`

// errUnread marks the failure to read the revocations of a cluster from the environment. It may be
// unreachable because its certificates have expired, and that must not prevent their renewal.
var errUnread = errors.New("the cluster's revocations cannot be read")

// clusterPolicy reads the cluster's revocations. If no cluster is selected, it returns nil.
func clusterPolicy(cmd *cobra.Command, c *cli.Connection, a *ca.Authority) (p *auth.Policy, err error) {
	rank := max(cli.SourceOf(cmd, "store").Rank, cli.SourceOf(cmd, "nodes").Rank)
	if rank == cli.FromDefault {
		return nil, nil
	}
	if admin := a.Path(cli.AdminDir); c.Credentials.Dir == "" && cli.Exists(admin, auth.CertFile) {
		c.Credentials.Dir = admin
	}
	err = c.WithCatalog(func(ctx context.Context, _ *cobra.Command, _ *btrlog.Client, cat *meta.Catalog) error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		stored, err := cat.LoadPolicy(ctx)
		if err == nil {
			p = &stored.Policy
		}
		return err
	})(cmd, nil)
	switch {
	case err == nil:
		return p, nil
	case rank == cli.FromFlag || cmd.Context().Err() != nil:
		return nil, fmt.Errorf("nothing was changed, because the revocations cannot be read: %w", err)
	}
	return nil, fmt.Errorf("%w: %s", errUnread, cli.OneLine(cli.Message(err)))
}

// checkRenewal refuses a renewal that could give a revoked holder its access back. The argument
// unread is nil, or an errUnread.
func checkRenewal(a *ca.Authority, dir string, policy *auth.Policy, unread error) error {
	c, _, err := ca.ReadCertificate(dir)
	switch {
	case err != nil:
		return err
	case a.Revoked(c, policy):
		return cli.Hint(fmt.Errorf("%s was not renewed, because it is revoked", c.Path),
			"to give its holder access again, use 'btrlog cert issue --replace'")
	case unread != nil && c.Grant != nil && cli.Absolute(dir) != cli.Absolute(a.Path(cli.AdminDir)):
		return cli.Hint(fmt.Errorf("%s was not renewed, because %w", c.Path, unread),
			"repeat this as its administrator when it answers; those of the nodes and of admin are renewed without it")
	}
	return nil
}

// note records changed revocations of certificates in the CA directory. Besides --ca, it tries the
// directories that hold the caller's credentials and the certificates themselves.
func (o *revokeFlags) note() (err error) {
	if o.kind != auth.Certificate {
		return nil
	}
	for _, c := range o.targets {
		note := func(a *ca.Authority) error { return a.NoteRevoked(c.ID, !o.undo) }
		err = errors.Join(err, noteIn(note, o.authority.Dir, above(o.Credentials.Dir, 1), above(c.Path, 3)))
	}
	return err
}

// noteIn leaves a note in those of the directories that are a CA's.
func noteIn(note func(*ca.Authority) error, dirs ...string) error {
	for _, dir := range dirs {
		if dir == "" || !cli.Exists(dir, cli.CAKeyFile) || !cli.Exists(dir, ca.TokenKeyFile) {
			continue
		}
		if err := note(&ca.Authority{Dir: dir}); err != nil {
			return cli.AsOutcome(cli.Hint(
				fmt.Errorf("the cluster has the change, but a renewal would not see it in %s: %w", dir, err),
				"repeat this command as a user who may write there"))
		}
	}
	return nil
}

// above returns the directory some levels above a path, or "" for no path.
func above(path string, levels int) string {
	if path == "" {
		return ""
	}
	return filepath.Join(path, strings.Repeat("../", levels))
}
