package archivecmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/ca"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/protocol"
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

// archives returns the archive in which to look at one log.
type archives func(protocol.LogID) (*archive.Archive, error)

// openArchives gives limited credentials the nodes' view of the packs for each log, because a node
// refuses them the packs themselves. Others share one archive, and with it the cache.
func openArchives(cmd *cobra.Command, c *cli.Connection, client *btrlog.Client) archives {
	if _, limited := scope(c); !limited || cli.UsesStore(cmd) {
		a, err := openArchive(client)
		return func(protocol.LogID) (*archive.Archive, error) { return a, err }
	}
	store, root := client.ObjectStore()
	return func(log protocol.LogID) (*archive.Archive, error) {
		return archive.New(archive.Views(store, root, log), archive.Options{Root: strings.TrimSuffix(root, "/")})
	}
}
