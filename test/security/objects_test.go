package security_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// auditOf returns the events of all nodes that have an action.
func auditOf(c *cluster.Cluster, action string) (events []audit.Event) {
	admin := cluster.HTTPClient(c.T, c.Admin().Dir)
	for _, name := range cluster.Three {
		_, text := requestOf(c, admin, name, http.MethodGet, node.AuditPath, nil)
		for line := range strings.Lines(text) {
			var e audit.Event
			cluster.Must(c.T, json.Unmarshal([]byte(line), &e))
			if e.Action == action {
				events = append(events, e)
			}
		}
	}
	return events
}

// Even a client that names no tenant must find these changes under the log's name.
func TestChangesOfObjectsAndRolesAreAudited(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	s := newScene(c, c.Client(), "acme.pg", request{})
	root := c.Client(through(c, c.Admin().Dir))
	cluster.Must(t, onEach(putTwice, chunks)(s, root))
	cluster.Must(t, onEach(put, chunks[:1], []string{"pg/backups.json", "proofs/checkpoint"})(s, root))
	cluster.Must(t, onEach(remove, completed[:1])(s, root))
	cluster.Must(t, setRole(s, root))
	for action, want := range map[string][]string{
		"replace-object": {s.key(chunks[0]), s.key("pg/backups.json")},
		"delete-object":  {s.key(completed[0])},
		"change-role":    {"copy in term 0"},
	} {
		var details []string
		for _, e := range auditOf(c, action) {
			if e.Log == "acme.pg" && e.Subject == "admin" {
				details = append(details, e.Detail)
			}
		}
		slices.Sort(details)
		if !slices.Equal(details, want) {
			t.Errorf("%s: the audit log has %q, want %q", action, details, want)
		}
	}
}

// A backup's descriptor protects its parts, whatever the index says, and all of them if the node
// cannot read it.
func TestAppendCannotUncoverABackup(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	s := newScene(c, c.Client(), "acme.pg", request{})
	job := c.Client(through(c, token(c, "job", auth.Grant{Tenant: "acme", Ops: auth.Append})))
	store, _ := job.ObjectStore()
	cluster.Must(t, put(s.ctx, store, s.key("pg/backups.json")))
	forged := strings.Replace(descriptor, `"used"`, `"other"`, 1)
	_, err := store.Put(s.ctx, s.key("pg/2030b/2030z.json"), []byte(forged), nil, objstore.Always())
	cluster.Must(t, err)
	_, err = c.Store.Put(s.ctx, s.key("pg/2030c/2030d.json"), []byte("encrypted"), nil, objstore.Always())
	cluster.Must(t, err)
	wantDenied(t, "removing", onEach(remove, completed, unused[:1])(s, job), `"acme.pg" without the operation trim`)
}

// Of two backups that end together, the second must be told to read the index again.
func TestAnOutdatedIndexIsNoDenial(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	s := newScene(c, c.Client(), "acme.pg", request{})
	job := c.Client(through(c, token(c, "job", auth.Grant{Tenant: "acme", Ops: auth.Append})))
	store, _ := job.ObjectStore()
	key := s.key("pg/backups.json")
	seen, err := store.Head(s.ctx, key)
	cluster.Must(t, err)
	withBackups(s)
	_, err = store.Put(s.ctx, key, []byte(descriptor), nil, objstore.IfMatch(seen.ETag))
	if !errors.Is(err, objstore.ErrPrecondition) {
		t.Errorf("a lost race: %v", err)
	}
	cluster.Must(t, relist(strings.NewReplacer("}]", `}, {"id": "2030z"}]`))(s, job))
}

// What the right to append allows on objects, it does not allow on those of a copy.
func TestAppendChangesNoObjectOfACopy(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	s := newScene(c, c.Client(), "acme.pg", request{prepare: asCopy})
	job := c.Client(through(c, token(c, "job", auth.Grant{Tenant: "acme", Ops: auth.Append})))
	const says = `change the read-only log "acme.pg" without the operation delete`
	wantDenied(t, "removing", onEach(remove, unused, partialTile)(s, job), says)
	wantDenied(t, "replacing", onEach(swap, indexes, programs, unused)(s, job), says)
}

func TestDeleteReachesOnlyObjectsOfOwnDeletedLogs(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	admin := c.Client()
	janitor := c.Client(through(c, token(c, "janitor", auth.Grant{Tenant: "acme", Ops: auth.Delete})))
	lost := newScene(c, admin, "acme.lost", request{})
	cluster.Must(t, c.Store.Delete(lost.ctx, "logs/acme.lost.json"))
	for _, s := range []*scene{lost, newScene(c, admin, "other.gone", request{prepare: deleted})} {
		wantDenied(t, "listing "+s.log.Name, onEach(list, programs)(s, janitor), "may not")
		wantDenied(t, "sweeping "+s.log.Name, onEach(remove, programs)(s, janitor), "may not")
	}

	old := newScene(c, admin, "acme.again", request{prepare: deleted})
	successor := newScene(c, admin, "acme.again", request{})
	cluster.Must(t, onEach(sweep, programs)(old, janitor))
	wantDenied(t, "sweeping the new log of that name", onEach(remove, programs)(successor, janitor), "may not")
}

// Only those who could change a catalog can report a change, and never in another's name.
func TestReportsCannotBeForged(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.NewSecure(t), cluster.Patient(t)
	event := btrlog.GatewayEvent{Catalog: "kafka-catalog", Action: audit.KafkaAddUser, User: "newcomer"}
	intruder := c.Client(through(c, token(c, "intruder", tenant("acme"))))
	wantDenied(t, "a tenant's report", intruder.AuditGateway(ctx, event), "may not report")
	own := btrlog.GatewayEvent{Catalog: "acme.own-catalog", Action: audit.KafkaAddUser}
	wantDenied(t, "a report about a tenant's log", intruder.AuditGateway(ctx, own), "may not report")

	client := c.Client(through(c, token(c, "client", auth.Grant{Ops: auth.AnyOnLog})))
	wantDenied(t, "the report of a client of all logs", client.AuditGateway(ctx, event), "may not report")

	dir := token(c, "gateway", auth.Grant{Ops: auth.Append | auth.Mirror})
	for body, want := range map[string]int{
		`{"action": "delete", "log": "kafka-catalog"}`:                               http.StatusBadRequest,
		`{"action": "kafka-delete-user", "log": "kafka-catalog", "subject": "root"}`: http.StatusOK,
	} {
		client := cluster.HTTPClient(t, dir)
		if code, text := requestOf(c, client, "n1", http.MethodPost, wire.ReportPath, []byte(body)); code != want {
			t.Errorf("%s: status %d, want %d: %s", body, code, want, text)
		}
	}
	if events := auditOf(c, audit.KafkaDeleteUser); len(events) != 1 || events[0].Subject != "gateway" {
		t.Errorf("the report in another's name is recorded as %+v", events)
	}

	// A gateway with direct access to the store finds a node too, also if the first is down.
	direct := c.Client(func(cfg *btrlog.Config) { cfg.Credentials.Dir = dir })
	event.Detail = strings.Repeat("\x00", 1<<20)
	c.Stop("n1")
	cluster.Must(t, direct.AuditGateway(ctx, event))
	c.Start("n1")
	if events := auditOf(c, audit.KafkaAddUser); len(events) != 1 || events[0].Kafka.User != "newcomer" {
		t.Errorf("the audit log has %d such events, want one", len(events))
	}
	for _, name := range cluster.Three {
		c.Stop(name)
	}
	if err := direct.AuditGateway(ctx, event); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Errorf("a report without nodes: %v", err)
	}
}
