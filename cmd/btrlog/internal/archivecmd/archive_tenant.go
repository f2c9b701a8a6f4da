package archivecmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecheck"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// scope describes the credentials of a connected command. They are limited if they may cover only
// some logs. The grant is nil if only the nodes know it, as for another issuer's token.
func scope(c *cli.Connection) (grant *auth.Grant, limited bool) {
	if c.Files == nil {
		return nil, false
	}
	switch m := c.Files.Current(); {
	case m.Token != "":
		if t, err := ca.DescribeToken(m.Token); err == nil {
			grant = t.Grant
		}
	case m.Certificate != nil:
		if id, err := auth.IdentityOf(m.Certificate.Leaf); err == nil {
			grant = &id.Grant
		}
	}
	return grant, grant == nil || !grant.CoversAll()
}

// openArchives gives credentials that do not reach every log the nodes' view of the packs for each
// log, because a node refuses them the packs themselves. Others share one archive, and its cache.
func openArchives(cmd *cobra.Command, c *cli.Connection, client *btrlog.Client) archivecheck.Archives {
	store, _ := client.ObjectStore()
	return openArchivesIn(store, cmd, c, client)
}

// openArchivesIn is like openArchives, for a wrapper of the client's store.
func openArchivesIn(
	store objstore.Store, cmd *cobra.Command, c *cli.Connection, client *btrlog.Client,
) archivecheck.Archives {
	_, root := client.ObjectStore()
	options := archive.Options{Root: strings.TrimSuffix(root, "/")}
	if grant, limited := scope(c); !limited && (grant == nil || grant.Has(auth.Mirror)) || cli.UsesStore(cmd) {
		a, err := archive.New(store, options)
		return func(protocol.LogID) (*archive.Archive, error) { return a, err }
	}
	return func(log protocol.LogID) (*archive.Archive, error) {
		return archive.New(archive.Views(store, root, log), options)
	}
}
