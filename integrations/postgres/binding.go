package postgres

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// A server takes any client with the right name for its synchronous standby. If the receivers of
// two logs took turns, each log would lack commits. So the server itself stores which log a slot
// and a standby name belong to, and receivers of other logs keep out.
//
// It stores that as a role's application_name in the database template0. That is the one kind of
// place which a receiver's role may write, and which standbys inherit. Nobody can connect to
// template0, so the setting has no effect. On a server without that database, it is a mere label.

// binding ties a slot and a standby name to a log.
type binding struct {
	Slot  string `json:"slot"`
	Name  string `json:"name"` // in lower case, because the server ignores case
	Log   string `json:"log"`
	LogID string `json:"log_id"`
	// Timeline tells a binding that the server has made from one that it has inherited.
	Timeline Timeline `json:"timeline"`
	// From is the ID of the log from which the server was moved, or empty.
	From string `json:"from,omitempty"`

	place string // "ROLE IN DATABASE NAME", quoted for SQL
}

// roleBindings is the value of one role's setting.
type roleBindings struct {
	All []binding `json:"btrlog"`
}

func newBinding(source Source, log *Snapshot, timeline Timeline) binding {
	return binding{Slot: source.Slot, Name: strings.ToLower(source.Name), Log: log.info.Name,
		LogID: log.info.ID.String(), Timeline: timeline}
}

func (b binding) overlaps(other binding) bool { return b.Slot == other.Slot || b.Name == other.Name }

// bindings lists those of one server.
type bindings []binding

// has reports whether the server needs no change to have a binding.
func (all bindings) has(wanted binding) bool {
	_, contested := all.rival(wanted, nil)
	return !contested && slices.ContainsFunc(all, func(b binding) bool {
		b.place, b.From = "", ""
		return b == wanted
	})
}

// rival returns a binding that gives the wanted slot or name to another log. It leaves out those
// for which yields, which may be nil, returns true.
func (all bindings) rival(wanted binding, yields func(binding) bool) (binding, bool) {
	for _, b := range all {
		if b.overlaps(wanted) && b.LogID != wanted.LogID && (yields == nil || !yields(b)) {
			return b, true
		}
	}
	return binding{}, false
}

// admit returns ErrWrongServer if the wanted binding has a rival.
func (all bindings) admit(wanted binding, yields func(binding) bool) error {
	b, found := all.rival(wanted, yields)
	if !found {
		return nil
	}
	return fmt.Errorf("%w: the server's slot %q and standby name %q are bound to another log, %q with the ID %s; "+
		"check --log and the cluster, or move the server with 'btrlog pg init --move --log %s DSN'",
		ErrWrongServer, b.Slot, b.Name, b.Log, b.LogID, wanted.Log)
}

// bindingsQuery ignores the roles that cannot replicate, because each role may change its settings.
const bindingsQuery = `SET search_path = pg_catalog;
	SELECT format('%I IN DATABASE %I', rolname, datname), substr(entry, length('application_name=') + 1)
	FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole JOIN pg_database d ON d.oid = setdatabase,
		unnest(setconfig) entry
	WHERE (rolreplication OR rolsuper) AND starts_with(entry, 'application_name={"btrlog"')`

// bindings needs modeControl or modeSQL.
func (c *conn) bindings(ctx context.Context) (all bindings, _ error) {
	rows, err := c.query(ctx, bindingsQuery)
	for _, row := range rows {
		var stored roleBindings
		if err := json.Unmarshal([]byte(row[1]), &stored); err != nil {
			return nil, fmt.Errorf("cannot tell which log %s is bound to: %w; run ALTER ROLE %s "+
				"RESET application_name, and start only the right log's receivers",
				c.host.address, err, row[0])
		}
		for _, b := range stored.All {
			b.place = row[0]
			all = append(all, b)
		}
	}
	return all, err
}

// bindingLock is the key of an advisory lock. Its bytes spell "btrlog".
const bindingLock = 0x6274726c6f67

// setBinding stores a binding with the given role, or with the session's if that is empty. It
// replaces the rivals that yield, and refuses if there is another. After an error, close c.
func (c *conn) setBinding(ctx context.Context, wanted binding, role string, yields func(binding) bool) error {
	// Commits may be waiting for the very receiver that makes this one.
	row, err := c.queryRow(ctx, 1, fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE; "+
		"SET LOCAL synchronous_commit = local; SET LOCAL role = none; SET search_path = pg_catalog; "+
		"SELECT format('%%I IN DATABASE %%I', coalesce(nullif('%s', ''), session_user), coalesce((SELECT datname "+
		"FROM pg_database WHERE datname = 'template0'), current_database())), pg_advisory_xact_lock(%d)",
		role, bindingLock))
	if err != nil {
		return err
	}
	wanted.place = row[0]
	all, err := c.bindings(ctx)
	if err != nil {
		return err
	}
	if err := all.admit(wanted, yields); err != nil {
		return err
	}

	changed := map[string]bool{}
	kept := map[string][]binding{}
	for _, b := range append(all, wanted) {
		// Another role's binding to the same log does no harm, and may be beyond this role's reach.
		if b.overlaps(wanted) && (b.place == wanted.place || b.LogID != wanted.LogID) {
			changed[b.place] = true
			if b.LogID == wanted.LogID {
				wanted.From = cmp.Or(wanted.From, b.From)
			}
		} else {
			kept[b.place] = append(kept[b.place], b)
		}
	}
	kept[wanted.place] = append(kept[wanted.place], wanted)
	for place := range changed {
		value, err := json.Marshal(roleBindings{kept[place]})
		if err != nil {
			return err
		}
		_, err = c.query(ctx, "ALTER ROLE "+place+" SET application_name = E"+quoteSetting(string(value)))
		if sqlState(err) == stateNoPrivilege {
			return fmt.Errorf("%w: the role %s binds it to another log; as a superuser, run "+
				"'btrlog pg init --move --log %s DSN'", ErrWrongServer, place, wanted.Log)
		} else if err != nil {
			return err
		}
	}
	_, err = c.query(ctx, "COMMIT")
	return err
}
