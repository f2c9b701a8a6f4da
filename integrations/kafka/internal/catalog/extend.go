package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// A gateway of release 0.4.0 would show aborted records, and ignore ACLs. So the first use of
// those, or of the newer groups, extends the catalog. That needs format level 5 and only new
// members, and keeps older gateways out from then on.

const (
	// extendedKey is no topic. Older gateways cannot read its value, and exit with the key as their
	// message.
	extendedKey = topicKey + "(these gateways use transactions, ACLs or the newer consumer groups, which need " +
		"format level 5: upgrade this program to release 0.5.0 or later)"
	transactionsKey = "transactions"
	// ableKey and a gateway's id have its last session that could work with an extended catalog. A
	// field in the roster would not do, because older gateways drop it.
	ableKey = "able/"

	transactionsSuffix = "-transactions"
	// CoordinatorSlot is the slot of the log of transactions.
	CoordinatorSlot = GroupShards + 1
)

var errLevel = fmt.Errorf("%w Transactions, ACLs and group.protocol=consumer need format level 5; upgrade all nodes, "+
	"and run 'btrlog cluster finalize'", kerr.UnsupportedVersion)

// TransactionLog names the coordinator's log.
func (c *Catalog) TransactionLog() string { return c.Name + transactionsSuffix }

// Version rises with each change.
func (v *View) Version() uint64 { return uint64(v.lsn) }

func (v *View) checkMembers() error {
	for _, g := range v.Gateways {
		if able := v.able[strconv.Itoa(int(g.ID))]; !v.Extended && (able == nil || *able != g.Session) {
			return fmt.Errorf("%w Transactions, ACLs and group.protocol=consumer need release 0.5.0 on all gateways; "+
				"upgrade gateway %d", kerr.UnsupportedVersion, g.ID)
		}
	}
	return nil
}

// CheckExtensible returns an error that wraps [kerr.UnsupportedVersion] if Extend would be refused.
func (c *Catalog) CheckExtensible(ctx context.Context) error {
	v := c.View()
	if v.Extended {
		return nil
	}
	err := access.CheckExtensions(ctx, c.Client)
	if errors.Is(err, btrlog.ErrInvalid) {
		return errLevel
	}
	if err != nil {
		return err
	}
	return v.checkMembers()
}

// Extend allows ACLs and the newer groups.
func (c *Catalog) Extend(ctx context.Context) error {
	if err := c.CheckExtensible(ctx); err != nil || c.View().Extended {
		return err
	}

	// The members are checked again in the change, because an older gateway may have joined since.
	err := c.change(ctx, func(v *View) (table.Changes, error) {
		return table.Changes{extendedKey: true}, v.checkMembers()
	})
	if err == nil {
		c.Logger.Info("the gateways now use format level 5, so those before release 0.5.0 cannot join")
	}
	return err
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
