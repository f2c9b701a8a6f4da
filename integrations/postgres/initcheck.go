package postgres

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog"
)

// checkSteps returns the refusal that a step of Init would meet, so that no earlier step leaves
// something behind.
func (in *initializer) checkSteps(ctx context.Context) error {
	rights := btrlog.RightRead
	if !in.bound || in.config.Move {
		rights |= btrlog.RightAppend
	}
	if !in.hasLog {
		rights |= btrlog.RightCreate
	}
	if err := in.client.CheckRights(ctx, in.config.Log, rights); err != nil {
		return err
	}

	if in.view.Slot == nil && int64(in.view.Slots) >= in.view.number("max_replication_slots") {
		return fmt.Errorf("%s has no room for slot %q; raise max_replication_slots and restart the server, "+
			"or drop a slot whose user is gone for good", in.conn.host.address, in.config.Slot)
	}
	if _, err := in.view.syncNames(); err != nil || in.hasRole {
		return err
	}
	if err := in.rehearseRole(ctx); err != nil {
		return fmt.Errorf("create role %q: %w", in.config.Role, err)
	}
	return nil
}

// rehearseRole lets the server judge the privileges, whose rules differ between its versions.
func (in *initializer) rehearseRole(ctx context.Context) error {
	if err := checkPasswordFile(in.config.PasswordFile, in.config.Role); err != nil {
		return fmt.Errorf("%w; choose another --passfile", err)
	}
	if _, err := in.conn.query(ctx, "BEGIN"); err != nil {
		return err
	}
	if _, err := in.conn.query(ctx, createRoleStatement(in.config.Role, "NULL")); err != nil {
		return err // The end of the session ends the transaction.
	}
	_, err := in.conn.query(ctx, "ROLLBACK")
	return err
}

// createRoleStatement takes the password as SQL.
func createRoleStatement(role, password string) string {
	return fmt.Sprintf("CREATE ROLE %q LOGIN REPLICATION PASSWORD %s IN ROLE pg_read_all_stats, pg_read_all_settings",
		role, password)
}
