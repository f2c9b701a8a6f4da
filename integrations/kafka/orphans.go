package kafka

// Each tenant and each prefix has transactional ids of its own. A user who gets another can thus
// neither commit nor abort its open transactions, which hold consumers back until their timeout.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/coordinator"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// namespaceOf precedes a login's transactional ids in the coordinator. Many programs make their ids
// up, so they cannot begin with a tenant's name. A login for all topics sees all ids in this form.
func namespaceOf(g *tenancy.Grant) string {
	switch {
	case g.CoversAll():
		return ""
	case g.Tenant != "":
		return g.Tenant + "/"
	}
	return g.Prefix + "*/"
}

// ErrOpenTransactions means that a user's new rights could leave a transaction without its owner.
var ErrOpenTransactions = errors.New("with another tenant or prefix, the user cannot end its open transactions")

// refuseOrphans precedes the change of a user's rights. The coordinator does not know which user
// has begun a transaction, so this names all that the former rights could have begun.
func refuseOrphans(ctx context.Context, c *catalog.Catalog, former, now *tenancy.Grant) error {
	if former == nil || namespaceOf(former) == namespaceOf(now) || !c.View().HasTransactions {
		return nil
	}
	open, err := openTransactions(ctx, c, namespaceOf(former))
	switch {
	case err != nil:
		return fmt.Errorf("%w, and those cannot be read: %w", ErrOpenTransactions, err)
	case len(open) > 0:
		return fmt.Errorf("%w, and these may be its own: %s", ErrOpenTransactions, strings.Join(open, ", "))
	}
	return nil
}

// openTransactions returns the ids as the logins of a namespace call them.
func openTransactions(ctx context.Context, c *catalog.Catalog, namespace string) (ids []string, _ error) {
	reader, err := c.Client.OpenReader(ctx, c.TransactionLog())
	if err != nil {
		return nil, err
	}
	ongoing, err := coordinator.ReadOngoing(ctx, reader)
	for _, name := range slices.Sorted(maps.Keys(ongoing)) {
		if ongoing[name].Tenant == namespace {
			ids = append(ids, strings.TrimPrefix(name, namespace))
		}
	}
	return ids, err
}
