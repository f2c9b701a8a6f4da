package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/own"
)

// This file runs a gateway whose client lists several clusters. In each home of the catalog, the
// gateway begins as a new process would, so nothing that a promotion has lost stays in its memory.

// movedPatience limits each orderly end in a former home, whose nodes may be dead.
const movedPatience = 250 * time.Millisecond

// CatalogLog returns the name of the catalog's log for a [Config.Name]. Its home is that of all the
// gateways' logs; see [btrlog.Client.Home].
func CatalogLog(name string) string { return (&catalog.Catalog{Name: name}).Log() }

// followCatalog serves in the home of the catalog's log, where all other logs are too.
func followCatalog(ctx context.Context, client *btrlog.Client, cfg Config) error {
	sockets := &keptSockets{listen: cfg.ListenTCP}
	defer sockets.close()
	h := own.Homing{Log: CatalogLog(cfg.Name), Logger: cfg.Logger}
	err := own.AtHome(ctx, client, h, func(ctx context.Context, home *btrlog.Client) error {
		there := cfg
		there.ListenTCP = sockets.lend()
		if cfg.AtHome != nil {
			err := cfg.AtHome(home.Cluster(), &there)
			if err != nil {
				return fmt.Errorf("cluster %s: %w", home.Cluster().Name, err)
			}
		}
		g := newGateway(ctx, home, there)
		defer g.closeLogs()
		return g.run(ctx)
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// closeLogs ends the writers of a gateway that has stopped, because its client stays open.
func (g *gateway) closeLogs() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.ctx), movedPatience)
	defer cancel()

	// The session ends first, because release closes only the logs whose term has ended.
	session := g.session.Load()
	if session != nil {
		session.Close(ctx)
	}
	g.release(ctx)
	g.catalog.Close(ctx)
}
