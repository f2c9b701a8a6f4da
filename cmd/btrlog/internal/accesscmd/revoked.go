package accesscmd

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/ca"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
)

// revokedHelp explains how the commands that renew many certificates learn of revocations.
const revokedHelp = `'btrlog cert revoke' notes revocations in the CA directory, if it finds that. Give --nodes
or --store to also read the cluster's list, which has those made elsewhere or for a tenant.`

// clusterPolicy reads the cluster's revocations. If no cluster is selected, it returns nil. It
// fails only for a cluster named by a flag. One from the environment may be unreachable because its
// certificates have expired, and that must not prevent their renewal.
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
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "warning: only the revocations noted in %s count, because the cluster's "+
		"cannot be read: %s\n", a.Dir, cli.OneLine(cli.Message(err)))
	return nil, nil
}

// note records changed revocations of certificates in the CA directory. Besides --ca, it tries the
// directories that hold the caller's credentials and the certificates themselves.
func (o *revokeFlags) note(cmd *cobra.Command) {
	if o.kind != auth.Certificate {
		return
	}
	for _, c := range o.targets {
		dirs := []string{o.authority.Dir}
		if o.Credentials.Dir != "" {
			dirs = append(dirs, filepath.Join(o.Credentials.Dir, ".."))
		}
		if c.Path != "" {
			dirs = append(dirs, filepath.Join(c.Path, "../../.."))
		}
		for _, dir := range dirs {
			if !cli.Exists(dir, cli.CAKeyFile) || !cli.Exists(dir, ca.TokenKeyFile) {
				continue
			}
			if err := (&ca.Authority{Dir: dir}).NoteRevoked(c.ID, !o.undo); err != nil {
				_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "warning: the change is not noted in %s: %v\n", dir, err)
			}
		}
	}
}
