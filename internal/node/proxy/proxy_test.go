package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/node/reserved"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// client is a Caller without rate limits. Those belong to the node, whose tests cover them.
type client struct {
	id       auth.Identity
	maxLogs  int64
	events   []string
	refusals int
}

func (c *client) Identity() *auth.Identity { return &c.id }
func (c *client) Take(Rate, int64) error   { return nil }
func (c *client) Charge(Rate, int64)       {}
func (c *client) MaxLogs() int64           { return c.maxLogs }
func (c *client) Refused(error)            { c.refusals++ }

func (c *client) Audit(e audit.Event) {
	if !slices.Contains(audit.Actions, e.Action) {
		panic("audit.Actions lacks " + e.Action)
	}
	c.events = append(c.events, e.Action+" "+e.Log)
}

// world is a cluster's store with one node, and one opened log each of tenants acme and other.
type world struct {
	testing.TB
	raw          objstore.Store
	proxy        *Store
	catalog      *meta.Catalog // through the proxy
	ensemble     string
	mine, theirs meta.LogRecord
}

const root = "prod"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func catalogOf(s objstore.Store, seed uint64) *meta.Catalog {
	return must(meta.New(s, meta.Config{Root: root, Random: rand.New(rand.NewPCG(seed, 1)).Uint64, Now: time.Now,
		Sleep: func(context.Context, time.Duration) error { return context.Canceled }}))
}

func newWorld(t testing.TB) *world {
	w, ctx := &world{TB: t, raw: memory.New(memory.Options{})}, context.Background()
	w.proxy = New(w.raw, root, catalogOf(w.raw, 1), must(archive.New(w.raw, archive.Options{Root: root})),
		guardOf(w.raw))
	w.catalog = catalogOf(w.proxy, 2)
	must(w.catalog.Cluster(ctx))
	must(w.catalog.UpdatePolicy(ctx, func(p *auth.Policy) error { p.Tenants["x"] = auth.Tenant{Logs: 1}; return nil }))
	w.put("nodes/n1.json", `{"format":1,"node":"n1","incarnation":"0000000000000001","udp":"a:1","http":"a:1",
		"shards":1,"state":"active","start":"s","revision":1,"write":"w"}`)
	w.ensemble, _, _ = w.catalog.PutEnsemble(ctx, protocol.Ensemble{{Node: "n1", Incarnation: 1}})
	for name, into := range map[string]*meta.LogRecord{"acme.a": &w.mine, "other.a": &w.theirs} {
		must(w.create(ctx, name))
		*into = must(w.open(ctx, name)).Record
		w.put(fmt.Sprintf("arch/%v/segment", into.ID), "records")
		w.put(fmt.Sprintf("pg/%v/backup", into.ID), "backup")
	}
	must(w.create(ctx, "acme")) // not a log of that tenant
	for _, path := range []string{"pack/00/pack", "clock/n1", "notes/todo"} {
		w.put(path, "x")
	}
	return w
}

func (w *world) put(path, body string) {
	must(w.raw.Put(context.Background(), root+"/"+path, []byte(body), nil, objstore.Always()))
}

func (w *world) create(ctx context.Context, name string) (meta.Log, error) {
	o := meta.DefaultOptions()
	o.N, o.Qw = 1, 1
	return w.catalog.Create(ctx, name, o)
}

func (w *world) open(ctx context.Context, name string) (meta.Log, error) {
	l, err := w.catalog.RaiseEpoch(ctx, name, meta.Raise{Nonce: w.catalog.Nonce()})
	if err != nil {
		return l, err
	}
	return w.catalog.Install(ctx, name, meta.Install{Owner: l.Record.Owner(), Ensemble: w.ensemble, Start: 1})
}

func (w *world) objects() map[string]string {
	all := map[string]string{}
	for o, err := range objstore.All(context.Background(), w.raw, "") {
		all[o.Key] = must(o, err).ETag
	}
	return all
}

func as(g auth.Grant) (context.Context, *client) {
	c := &client{id: auth.Identity{Grant: g}}
	return WithCaller(context.Background(), c), c
}

var roles = map[string]auth.Grant{
	"admin":   {Ops: auth.Admin},
	"monitor": {Ops: auth.Monitor},
	"all":     {Ops: auth.Read}, // reads all logs
	"read":    {Tenant: "acme", Ops: auth.Read},
	"append":  {Tenant: "acme", Ops: auth.Append},
	"create":  {Tenant: "acme", Ops: auth.Create},
	"trim":    {Tenant: "acme", Ops: auth.Trim},
	"delete":  {Tenant: "acme", Ops: auth.Delete},
}

// check runs an action in each role. It must succeed for exactly the allowed roles, and a refusal
// must be counted and change nothing.
func check(t *testing.T, what, allowed string, action func(ctx context.Context, w *world) error) {
	t.Helper()
	for role, g := range roles {
		w := newWorld(t)
		ctx, by := as(g)
		before := w.objects()
		err := action(ctx, w)
		if slices.Contains(strings.Fields(allowed), role) {
			if err != nil {
				t.Errorf("%s as %s: %v", what, role, err)
			}
		} else if !errors.Is(err, objstore.ErrDenied) || by.refusals != 1 || !maps.Equal(w.objects(), before) {
			t.Errorf("%s as %s: got %v and %d refusals, want one refusal and no change", what, role, err, by.refusals)
		}
	}
}

// TestRawAccess is the matrix of role, class of key and verb.
func TestRawAccess(t *testing.T) {
	const tenants = "read append create trim delete "
	const everyone, readers = tenants + "admin monitor all", "read append trim admin all"
	for _, c := range []struct{ path, get, put, del string }{
		{"cluster.json", everyone, "", ""},
		{"access.json", "admin monitor", "", ""},
		{"nodes/n1.json", everyone, "", ""},
		{"ensembles/ENSEMBLE.json", everyone, "", ""},
		{"logs/acme.a.json", everyone, "", ""},
		{"logs/other.a.json", "admin monitor all", "", ""},
		{"logs/acme.json", "admin monitor all", "", ""},
		{"ids/MINE.json", tenants + "admin all", "", ""},
		{"ids/THEIRS.json", "admin all", "", ""},
		{"arch/MINE/segment", readers, "", ""},
		{"arch/THEIRS/segment", "admin all", "", ""},
		{"pack/00/pack", "admin all", "", ""},
		{"clock/n1", "admin", "", ""},
		{"pg/MINE/backup", readers, "append admin", "trim admin"},
		{"pg/THEIRS/backup", "admin all", "admin", "admin"},
		{"notes/todo", "admin", "admin", "admin"},
	} {
		key := func(w *world) string {
			return root + "/" + strings.NewReplacer(
				"MINE", w.mine.ID.String(), "THEIRS", w.theirs.ID.String(), "ENSEMBLE", w.ensemble).Replace(c.path)
		}
		check(t, "get "+c.path, c.get, func(ctx context.Context, w *world) error {
			_, _, err := objstore.ReadAll(ctx, w.proxy, key(w), 1<<20)
			return err
		})
		check(t, "head "+c.path, c.get, func(ctx context.Context, w *world) error {
			_, err := w.proxy.Head(ctx, key(w))
			return err
		})
		check(t, "put "+c.path, c.put, func(ctx context.Context, w *world) error {
			body, _, _ := objstore.ReadAll(ctx, w.raw, key(w), 1<<20)
			_, err := w.proxy.Put(ctx, key(w), body, nil, objstore.Always())
			return err
		})
		check(t, "delete "+c.path, c.del, func(ctx context.Context,
			w *world) error {
			return w.proxy.Delete(ctx, key(w))
		})
	}
}

// No prefix, however it is cut, lists an object that the caller may not read.
func TestListingsShowOnlyOwnObjects(t *testing.T) {
	w := newWorld(t)
	ctx, _ := as(auth.Grant{Tenant: "acme", Ops: auth.AnyOnLog})
	listed := map[string]bool{}
	for key := range w.objects() {
		for n := len(root) + 1; n <= len(key); n++ {
			for after, more := "", true; more; {
				page, _ := w.proxy.List(ctx, key[:n], after, 1)
				for _, o := range page.Objects {
					listed[o.Key], after = true, o.Key
				}
				more = page.More
			}
		}
	}
	for key := range listed {
		if _, err := w.proxy.Head(ctx, key); err != nil {
			t.Errorf("%s was listed: %v", key, err)
		}
	}
	for _, path := range []string{"logs/acme.a.json", "nodes/n1.json", fmt.Sprintf("arch/%v/segment", w.mine.ID)} {
		if !listed[root+"/"+path] {
			t.Errorf("%s was not listed", path)
		}
	}
}

func only[T any](_ T, err error) error { return err }

func TestOperations(t *testing.T) {
	for _, log := range []string{"acme.a", "other.a"} {
		allowed := func(roles string) string {
			if log == "other.a" {
				return "admin"
			}
			return roles + " admin"
		}
		check(t, "create beside "+log, allowed("create"), func(ctx context.Context, w *world) error {
			return only(w.create(ctx, log+"2"))
		})
		check(t, "fence "+log, allowed("append delete"), func(ctx context.Context, w *world) error {
			return only(w.catalog.RaiseEpoch(ctx, log, meta.Raise{Nonce: "n"}))
		})
		check(t, "trim "+log, allowed("trim"), func(ctx context.Context, w *world) error {
			return only(w.catalog.Trim(ctx, log, 0, 5))
		})
		check(t, "retention of "+log, allowed("trim"), func(ctx context.Context, w *world) error {
			return only(w.catalog.SetOptions(ctx, log, 0, func(o *meta.Options) { o.Retention.Bytes = 1 }))
		})
		check(t, "hold "+log, allowed("trim"), func(ctx context.Context, w *world) error {
			return only(w.catalog.SetHold(ctx, log, 0, meta.Hold{Name: "reader"}))
		})
		check(t, "mark "+log, allowed("append delete"), func(ctx context.Context, w *world) error {
			return only(w.catalog.SetMark(ctx, log, 0, meta.ProgramMark{Kind: "mount"}))
		})
		check(t, "delete "+log, allowed("delete"), func(ctx context.Context, w *world) error {
			return w.catalog.Delete(ctx, log, meta.Owner{})
		})
	}
	check(t, "retire a node", "admin", func(ctx context.Context, w *world) error {
		return only(w.catalog.SetNodeState(ctx, "n1", meta.Retired))
	})
	check(t, "change the policy", "admin", func(ctx context.Context, w *world) error {
		return only(w.catalog.UpdatePolicy(ctx, func(p *auth.Policy) error { clear(p.Tenants); return nil }))
	})
}

func TestLifeOfALogIsAudited(t *testing.T) {
	w := newWorld(t)
	ctx, by := as(auth.Grant{Tenant: "acme", Ops: auth.AnyOnLog})
	by.maxLogs = 2
	must(w.create(ctx, "acme.b"))
	must(w.open(ctx, "acme.b"))
	must(w.open(ctx, "acme.b"))
	must(w.catalog.Trim(ctx, "acme.b", 0, 2))
	if _, err := w.create(ctx, "acme.c"); err == nil || !strings.Contains(err.Error(), "limit of 2 logs") {
		t.Errorf("a third log: %v", err)
	}
	must(0, w.catalog.Delete(ctx, "acme.b", meta.Owner{}))
	must(w.create(ctx, "acme.b")) // a deleted log does not count
	want := "create open install take-over install trim delete create"
	if got := strings.ReplaceAll(strings.Join(by.events, " "), " acme.b", ""); got != want {
		t.Errorf("audited %q, want %q", got, want)
	}
}

// Each of these writes is well-formed and within the caller's rights by its key alone.
func TestForgedRecords(t *testing.T) {
	w := newWorld(t)
	read := func(path string) (string, objstore.Condition) {
		body, info, err := objstore.ReadAll(context.Background(), w.raw, root+"/"+path, 1<<20)
		return string(must(body, err)), objstore.IfMatch(info.ETag)
	}
	next := func(body string, changes ...string) string {
		return strings.NewReplacer(append(changes, `"revision": 3`, `"revision": 4`, `"revision":1`, `"revision":2`,
			`"write": "`, `"write": "x`, `"write":"`, `"write":"x`)...).Replace(body)
	}
	mine, swapMine := read("logs/acme.a.json")
	node, swapNode := read("nodes/n1.json")
	fresh, _ := read("logs/acme.json")
	freshID := must(w.catalog.Load(context.Background(), "acme")).Record.ID.String()
	claim := func(id protocol.LogID) string { return fmt.Sprintf(`{"format":1,"id":"%v","name":"acme.a"}`, id) }
	absent, theirs := objstore.IfAbsent(), w.theirs.ID.String()
	raise := func(epoch string) string {
		return next(mine, `"epoch": 1,`+"\n", `"epoch": `+epoch+",\n", `"open_nonce": "`, `"open_nonce": "x`)
	}
	tenant, admin := auth.Grant{Tenant: "acme", Ops: auth.AnyOnLog}, auth.Grant{Ops: auth.Admin}
	before := w.objects()
	for what, c := range map[string]struct {
		by         auth.Grant
		path, body string
		cond       objstore.Condition
		says       string
	}{
		"a new log with another's id": {tenant, "logs/acme.b.json",
			strings.NewReplacer(freshID, theirs, `"acme"`, `"acme.b"`).Replace(fresh), absent, "was not reserved"},
		"a new log under another name": {tenant, "logs/acme.b.json", fresh, absent, "holds the record of"},
		"another's id for an old log": {tenant, "logs/acme.a.json", next(mine, w.mine.ID.String(), theirs), swapMine,
			"id changes"},
		"the last epoch": {tenant, "logs/acme.a.json", raise("18446744073709551615"), swapMine, "jumps"},
		"an opener that erases the screen": {tenant, "logs/acme.a.json",
			strings.Replace(raise("2"), `"open_nonce"`, `"opener": "\u001b[2J", "open_nonce"`, 1), swapMine, "control"},
		"a mark for another's id": {tenant, "deleted/" + theirs + ".json", claim(w.theirs.ID), absent,
			"not a deleted log"},
		"a mark for a live log": {tenant, "deleted/" + w.mine.ID.String() + ".json", claim(w.mine.ID), absent,
			"not a deleted log"},
		"a replaced claim": {tenant, "ids/" + theirs + ".json", claim(w.theirs.ID), objstore.Always(),
			"never replaced"},
		"a wrong ensemble": {tenant, "ensembles/" + strings.Repeat("0", 32) + ".json",
			`{"format":1,"members":[{"node":"n1","incarnation":"0000000000000002"}]}`, absent, "do not hash"},
		"a directory named like a record": {tenant, "access.json/" + w.mine.ID.String() + "/x", "", absent, "may not"},
		"a node's address": {admin, "nodes/n1.json", next(node, "a:1", "victim:1"), swapNode,
			"only the node"},
		"a new node": {admin, "nodes/zz.json", strings.Replace(node, "n1", "zz", 1), absent,
			"only the node"},
	} {
		ctx, _ := as(c.by)
		_, err := w.proxy.Put(ctx, root+"/"+c.path, []byte(c.body), nil, c.cond)
		if !errors.Is(err, objstore.ErrDenied) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: got %v, want a refusal that says %q", what, err, c.says)
		}
	}
	if !maps.Equal(w.objects(), before) {
		t.Error("the store has changed")
	}
	ctx, _ := as(tenant)
	if _, err := w.proxy.Put(ctx, root+"/logs/acme.a.json", []byte(raise("2")), nil, swapMine); err != nil {
		t.Errorf("the control: %v", err)
	}
	_, err := w.proxy.Put(ctx, root+"/logs/acme.a.json", []byte(raise("2")), nil, swapMine)
	if !errors.Is(err, objstore.ErrPrecondition) {
		t.Errorf("a lost race must look like one, so that the client rereads: %v", err)
	}
}

// refusing is a store that reports a write instead of applying it, so that a world can be reused.
type refusing struct {
	objstore.Store
	put func(key string, body []byte)
}

func (s refusing) Put(
	_ context.Context, key string, body []byte, _ map[string]string, _ objstore.Condition,
) (objstore.Info, error) {
	s.put(key, body)
	return objstore.Info{}, objstore.ErrUnavailable
}

// FuzzWrite checks that no write by a tenant replaces an object of another tenant or of the
// cluster, or ties a record to another tenant's log.
func FuzzWrite(f *testing.F) {
	w := newWorld(f)
	objects, theirs := w.objects(), w.theirs.ID.String()
	for key := range objects {
		body, _, _ := objstore.ReadAll(context.Background(), w.raw, key, 1<<20)
		f.Add(strings.TrimPrefix(key, root+"/"), bytes.Replace(body, []byte(`"revision": 3`), []byte(`"revision": 4`),
			1), true)
		f.Add(strings.TrimPrefix(key, root+"/"), body, false)
	}
	ctx, _ := as(auth.Grant{Tenant: "acme", Ops: auth.AnyOnLog})
	f.Fuzz(func(t *testing.T, path string, body []byte, swap bool) {
		key, cond := root+"/"+path, objstore.IfAbsent()
		if objstore.CheckKey(key) != nil {
			return
		}
		if swap {
			cond = objstore.IfMatch(objects[key])
		}
		w.proxy.Store = refusing{w.raw, func(key string, body []byte) {
			_, exists := objects[key]
			own := strings.Contains(key, w.mine.ID.String()) || strings.HasPrefix(key, root+"/logs/acme.a")
			if swap && exists && !own || !exists && !own && strings.Contains(key, "/"+theirs) ||
				strings.Contains(key, "/logs/") && !own && bytes.Contains(body, []byte(`"id": "`+theirs)) {
				t.Fatalf("wrote %s: %s", key, body)
			}
		}}
		_, _ = w.proxy.Put(ctx, key, body, nil, cond)
	})
}

// The names of logs expire without another request, so a deleted log leaves nothing behind.
func TestNamesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		r := &request{Store: w.proxy, ctx: t.Context()}
		cached := func() int {
			r.mu.Lock()
			defer r.mu.Unlock()
			return len(r.names)
		}
		for round := range 2 {
			if name, err := r.nameOf(w.mine.ID); name != "acme.a" || cached() != 1 {
				t.Fatalf("round %d: name %q, %v; %d names are cached", round, name, err, cached())
			}
			<-time.After(time.Hour) // on the clock of synctest
			if n := cached(); n != 0 {
				t.Fatalf("round %d: %d names are cached after an hour", round, n)
			}
		}
	})
}

func TestNodeCertificateWritesNothing(t *testing.T) {
	w := newWorld(t)
	ctx, by := as(auth.Grant{Ops: auth.Read | auth.Append | auth.Monitor})
	by.id.Node = true
	for _, maintenance := range []bool{false, true} {
		if _, err := w.catalog.RaiseEpoch(ctx, "acme.a", meta.Raise{Nonce: "n", Maintenance: maintenance}); err == nil {
			t.Error("a node has acquired an epoch through the proxy")
		}
	}
}

func TestMaintenanceAndResizeAreAudited(t *testing.T) {
	w := newWorld(t)
	ctx, by := as(auth.Grant{Tenant: "acme", Ops: auth.Append})
	must(w.catalog.RaiseEpoch(ctx, "acme.a", meta.Raise{Nonce: "n", Maintenance: true}))
	must(w.catalog.SetGoal(ctx, "acme.a", 0, placement.Goal{N: 2, Qw: 2}))
	if want := []string{"maintain acme.a", "resize acme.a"}; !slices.Equal(by.events, want) {
		t.Errorf("the audit log has %q, want %q", by.events, want)
	}
}

func guardOf(s objstore.Store) *reserved.Guard {
	spawn := func(read func(context.Context)) { read(context.Background()) }
	return reserved.New(reserved.Config{Catalog: catalogOf(s, 9), Now: time.Now, Spawn: spawn})
}
