package catalog

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// The first use of transactions, ACLs or the newer groups extends the catalog. Gateways before
// release 0.5.0 would show aborted records and ignore ACLs, so they cannot read it from then on.

const (
	// extendedKey is no topic. Older gateways cannot read its value, and exit with the key as their
	// message.
	extendedKey = topicKey + "(these gateways use transactions, ACLs or the newer consumer groups, which need " +
		"format level 5: upgrade this program to release 0.5.0 or later)"
	transactionsKey = "transactions"

	transactionsSuffix = "-transactions"
	// CoordinatorSlot is the slot of the log of transactions.
	CoordinatorSlot = GroupShards + 1
)

// TransactionLog names the coordinator's log.
func (c *Catalog) TransactionLog() string { return c.Name + transactionsSuffix }

// Version rises with each change.
func (v *View) Version() uint64 { return uint64(v.lsn) }

// Extend allows ACLs and the newer groups.
func (c *Catalog) Extend(ctx context.Context) error {
	if c.View().Extended {
		return nil
	}
	return c.change(ctx, func(*View) (table.Changes, error) { return table.Changes{extendedKey: true}, nil })
}

// AllowTransactions is like Extend, and also creates the coordinator's log. That happens only once,
// so that a lost log is an error instead of a fresh start.
func (c *Catalog) AllowTransactions(ctx context.Context) error {
	if err := c.Extend(ctx); err != nil || c.View().HasTransactions {
		return err
	}

	// The log exists before the catalog says so, because nobody creates it afterwards.
	if err := c.create(ctx, c.TransactionLog(), "transactions", c.Options); err != nil {
		return err
	}

	return c.change(ctx, func(*View) (table.Changes, error) { return table.Changes{transactionsKey: true}, nil })
}

// findTransactions returns the changes of AllowTransactions if its log has outlasted them.
func (c *Catalog) findTransactions(ctx context.Context) (table.Changes, error) {
	info, err := c.Client.Info(ctx, c.TransactionLog())
	switch {
	case errors.Is(err, btrlog.ErrNotFound):
		return nil, nil
	case err != nil || !mayBeOurs(info):
		return nil, err
	}
	return table.Changes{extendedKey: true, transactionsKey: true}, nil
}
