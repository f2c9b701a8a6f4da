package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/own"
)

// Patroni's lock admits one primary within a scope. Two scopes know nothing of each other, so only
// the log can keep a member of an abandoned scope from replacing the primary of the new one.

const (
	// scopePatience is the most that the search for a scope delays a stream.
	scopePatience = 2 * time.Second
	// lifeWatch is how long a primary's receiver must go on hearing from it to prove it alive.
	lifeWatch = 2 * DefaultTakeoverAfter
)

// scope returns the server's Patroni scope, or "". Patroni passes it as cluster_name, and puts that
// on the command line with some other settings. Any other cluster_name may differ between a primary
// and its standbys.
func (v *serverView) scope() string {
	for _, setting := range []string{"cluster_name", "wal_log_hints", "max_wal_senders"} {
		if v.Settings[setting].Source != "command line" {
			return ""
		}
	}
	return v.Settings["cluster_name"].Value
}

// scope returns "" also if it cannot find out. It opens a second connection only to a server that
// has a name.
func (c *conn) scope(ctx context.Context, slot string) string {
	if name, err := c.queryRow(ctx, 1, "SHOW cluster_name"); err != nil || name[0] == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, scopePatience)
	defer cancel()
	control, err := c.host.connect(ctx, modeControl, toolName)
	if err != nil {
		return ""
	}
	defer control.close()
	view, err := control.view(ctx, slot)
	if err != nil {
		return ""
	}
	return view.scope()
}

// checkScope refuses a candidate if the log's primary is alive, and belongs to another scope.
func (p *promoter) checkScope(ctx context.Context, s *Snapshot, scope string) error {
	_, sealed := s.Seal()
	if p.AcceptOtherScope || sealed || scope == "" || s.end.Scope == "" || scope == s.end.Scope {
		return nil
	}
	// A receiver sends heartbeats for as long as its primary answers, even if that is idle.
	began := time.Now()
	dead, err := own.AwaitSilence(ctx, s.reader, 2*lifeWatch, func(silence time.Duration) bool {
		return time.Since(began) < lifeWatch || silence >= DefaultTakeoverAfter
	})
	if err != nil || dead {
		return err
	}
	return fmt.Errorf("%w: this standby is in Patroni's scope %q, but the log's primary is in the scope %q, and is "+
		"alive; stop this member and give it that scope, or add --accept-other-scope to end that primary",
		ErrWrongServer, scope, s.end.Scope)
}

// checkPatroni looks at the one hook that a server shows.
func (e *serverExam) checkPatroni() {
	if e.view.scope() != "" {
		e.checkScriptLogs("restore_command", e.view.Settings["restore_command"].Value)
	}
}

func (e *serverExam) checkLogicalSlots() {
	const check = "logical_slot"
	waitsFor := strings.Split(strings.ReplaceAll(e.view.Settings["synchronized_standby_slots"].Value, " ", ""), ",")
	for _, slot := range e.view.Logical {
		switch waits := slot.Failover && slices.Contains(waitsFor, e.Slot); {
		case e.view.scope() != "" && !waits:
			e.add(Warning, check, "slot %q does not wait for the log, and Patroni keeps a permanent slot across "+
				"failovers, so its consumer can get rows that never commit", slot.Name).
				fix("create it with failover = true, and list %s in synchronized_standby_slots; "+
					"that needs PostgreSQL 17", e.Slot)
		case !e.primary && !slot.Synced && !slot.Active:
			e.add(Warning, check, "slot %q is neither in use nor a copy of the primary's, as on a former primary; "+
				"it holds WAL, and would be stale after a failover", slot.Name).
				fix("run SELECT pg_drop_replication_slot('%s') on this standby", slot.Name)
		}
	}
}
