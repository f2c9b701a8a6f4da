package postgres

import (
	"context"
	"fmt"
)

// ensureSlot returns the oldest LSN that a replication slot retains. It creates the slot if it is
// missing, and replaces it if it retains nothing. It needs modePhysical or modeControl.
func (c *conn) ensureSlot(ctx context.Context, slot string) (restart LSN, created bool, err error) {
	read := fmt.Sprintf("READ_REPLICATION_SLOT %q", slot)
	row, err := c.queryRow(ctx, 2, read)
	if err != nil {
		return 0, false, err
	}
	if created = row[1] == ""; created {
		if row[0] != "" {
			if err := c.dropSlot(ctx, slot); err != nil {
				return 0, false, err
			}
		}
		// Without RESERVE_WAL, a checkpoint before the first stream would remove WAL.
		_, err := c.query(ctx, fmt.Sprintf("CREATE_REPLICATION_SLOT %q PHYSICAL (RESERVE_WAL)", slot))
		if err != nil && sqlState(err) != stateDuplicate {
			return 0, false, err
		}
		if row, err = c.queryRow(ctx, 2, read); err != nil {
			return 0, false, err
		}
	}
	if restart, err = ParseLSN(row[1]); err != nil {
		return 0, false, fmt.Errorf("slot %q on %s retains no WAL", slot, c.host.address)
	}
	return restart, created, nil
}

func (c *conn) dropSlot(ctx context.Context, slot string) error {
	_, err := c.query(ctx, fmt.Sprintf("DROP_REPLICATION_SLOT %q", slot))
	return err
}

// slotUse is zero for a slot that does not exist.
type slotUse struct {
	pid       string // the process that streams from the slot, or "" if there is none
	confirmed LSN
}

func (c *conn) slotUse(ctx context.Context, slot string) (slotUse, error) {
	rows, err := c.query(ctx, "SELECT active_pid, coalesce(restart_lsn, '0/0') "+
		"FROM pg_catalog.pg_replication_slots WHERE slot_name = '"+slot+"'")
	if err != nil || len(rows) == 0 {
		return slotUse{}, err
	}
	confirmed, err := ParseLSN(rows[0][1])
	return slotUse{rows[0][0], confirmed}, err
}

// terminateSlotUser signals the given process if it still uses the slot. PostgreSQL lets a role
// signal its own sessions. The result is false once the process has released the slot.
func (c *conn) terminateSlotUser(ctx context.Context, slot, pid string) (bool, error) {
	rows, err := c.query(ctx, fmt.Sprintf("SELECT pg_catalog.pg_terminate_backend(active_pid) "+
		"FROM pg_catalog.pg_replication_slots WHERE slot_name = '%s' AND active_pid = %s", slot, pid))
	return len(rows) > 0, err
}

// advanceStandbySlot makes a standby retain its WAL from the given LSN. PostgreSQL does not
// replicate physical slots. Without a slot of its own, a promoted standby might lack WAL that the
// log needs.
func advanceStandbySlot(ctx context.Context, h host, id Identity, slot string, to LSN) error {
	c, err := h.connect(ctx, modeControl, toolName)
	if err != nil {
		return err
	}
	defer c.close()
	if !c.isStandby() {
		return nil
	}
	if err := c.belongsTo(ctx, id); err != nil {
		return err
	}
	restart, _, err := c.ensureSlot(ctx, slot)
	if err != nil {
		return err
	}
	to = max(to, restart) // Even an advance by zero bytes resets idle_replication_slot_timeout.
	_, err = c.query(ctx, fmt.Sprintf("SELECT pg_catalog.pg_replication_slot_advance('%s', '%v')", slot, to))
	if sqlState(err) == stateBadSlot { // The server has invalidated the slot.
		if err = c.dropSlot(ctx, slot); err == nil {
			_, _, err = c.ensureSlot(ctx, slot)
		}
	}
	return err
}
