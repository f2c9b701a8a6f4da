package security_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const topicID = "0123456789abcdef0123456789abcdef"

var gatewayMark = btrlog.Mark{Kind: auth.GatewayMark, Label: "topic salaries, partition 0"}

func holder(c *cluster.Cluster, subject string, g auth.Grant) *btrlog.Client {
	return c.Client(through(c, token(c, subject, g)))
}

// filled creates a log with three records and an object.
func filled(c *cluster.Cluster, client *btrlog.Client, name string) btrlog.LogID {
	id := c.Create(client, name, btrlog.LogOptions{}).ID
	w := c.Writer(client, name)
	cluster.Fill(c.T, w, 3)
	cluster.Must(c.T, own.PlainObjects(client, id, "kafka").Put(c.T.Context(), "chunk", []byte("secret")))
	cluster.Must(c.T, w.Close(c.T.Context()))
	return id
}

// usesOf returns the ways to reach a log's data. Those that destroy it come last.
func usesOf(client *btrlog.Client, name string, id btrlog.LogID) []func(context.Context) error {
	store, root := client.ObjectStore()
	return []func(context.Context) error{
		func(ctx context.Context) error {
			r, err := client.OpenReader(ctx, name)
			if err == nil {
				_, err = r.Read(ctx, 1, nil)
			}
			return err
		},
		func(ctx context.Context) error {
			r, err := client.OpenReader(ctx, name)
			if err == nil {
				for _, err := range r.Follow(ctx, 1) {
					return err
				}
			}
			return err
		},
		func(ctx context.Context) error {
			_, err := store.List(ctx, root+archive.SegmentDir+id.String()+"/", "", 0)
			return err
		},
		func(ctx context.Context) error {
			_, err := store.List(ctx, root+archive.ViewDir+id.String()+"/"+archive.PackDir, "", 0)
			return err
		},
		func(ctx context.Context) error {
			_, _, err := own.PlainObjects(client, id, "kafka").Get(ctx, "chunk", 100)
			return err
		},
		func(ctx context.Context) error { return own.PlainObjects(client, id, "kafka").Put(ctx, "new", nil) },
		func(ctx context.Context) error {
			w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
			if err == nil {
				err = w.Close(ctx)
			}
			return err
		},
		func(ctx context.Context) error { return client.SetMark(ctx, name, id, btrlog.Mark{}) },
		func(ctx context.Context) error { return client.CheckRights(ctx, name, btrlog.RightTrim) },
		func(ctx context.Context) error { return client.Delete(ctx, name) },
	}
}

// withoutArchive makes a client read records from the nodes.
type withoutArchive struct{ objstore.Store }

func (s withoutArchive) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if strings.HasPrefix(prefix, archive.SegmentDir) {
		return objstore.Page{}, nil
	}
	return withoutPacks(s).List(ctx, prefix, after, limit)
}

func isDenied(err error) bool {
	return errors.Is(err, btrlog.ErrDenied) || errors.Is(err, objstore.ErrDenied)
}

func TestAClientDoesNotReachTheLogsOfKafka(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.NewSecure(t), cluster.Patient(t)
	admin := c.Client()
	logs := map[string]btrlog.LogID{}
	// The catalog of the gateways "far" is missing, as in a cluster that has copies of some topics.
	for _, name := range []string{
		"my-bus-catalog", "my-bus-groups-3", "my-bus-gateway-1", "my-bus-" + topicID + "-0", "far-" + topicID + "-0",
	} {
		logs[name] = filled(c, admin.As(gatewayMark), name)
	}
	const unmarked = "my-bus-a-tenant-" + topicID + "-1"
	logs[unmarked] = filled(c, admin, unmarked)

	everything := holder(c, "reports", auth.Grant{Ops: auth.AnyOnLog}).As(gatewayMark)
	byPrefix := holder(c, "reports", auth.Grant{Ops: auth.AnyOnLog, Prefix: "my"}).As(gatewayMark)
	for name, id := range logs {
		for i, use := range slices.Concat(usesOf(everything, name, id), usesOf(byPrefix, name, id)) {
			if name == unmarked && i%10 == 7 { // removing no mark is no request
				continue
			}
			if err := use(ctx); !isDenied(err) {
				t.Errorf("use %d of %s: got %v, want a denial", i, name, err)
			}
		}
		if info, err := everything.Info(ctx, name); err != nil || info.Mark.Label != "" {
			t.Errorf("the metadata of %s: %+v, %v", name, info.Mark, err)
		}
	}
	_, err := everything.OpenReader(ctx, unmarked)
	wantDenied(t, "a reader, before it waits for any node", err, "belongs to Kafka's gateways")

	// This client gets the metadata from the store itself, so only the shards can refuse it.
	trusting := c.Client(func(cfg *btrlog.Config) {
		cfg.Credentials.Dir = token(c, "reports", auth.Grant{Ops: auth.Read})
		cfg.Store = withoutArchive{c.Store}
	})
	reader := c.Reader(trusting, unmarked)
	isRefusal := cluster.Mentions("belongs to Kafka's gateways")
	err = cluster.TimesOut(t, time.Second, isRefusal, func(ctx context.Context) error {
		_, err := reader.Read(ctx, 1, nil)
		return err
	})
	if err == nil || !isRefusal(err) {
		t.Errorf("a read from the shards: %v", err)
	}
	store, root := everything.ObjectStore()
	if _, err := store.List(ctx, root+archive.PackDir, "", 0); !isDenied(err) {
		t.Errorf("the packs: got %v, want a denial", err)
	}

	// The gateways would take a planted log for their own, and a false catalog would lock users
	// out.
	_, err = everything.As(btrlog.Mark{}).Create(ctx, "my-bus-transactions", btrlog.LogOptions{})
	wantDenied(t, "a log that the gateways will use", err, "operation mirror")
	_, err = everything.Create(ctx, "bank-catalog", btrlog.LogOptions{})
	wantDenied(t, "a catalog", err, "operation mirror")

	mirror := holder(c, "mirror", auth.Grant{Ops: auth.AnyOnLog | auth.Mirror}).As(gatewayMark)
	for name, id := range logs {
		for i, use := range usesOf(mirror, name, id) {
			if err := use(ctx); err != nil {
				t.Errorf("use %d of %s with the right mirror: %v", i, name, err)
			}
		}
	}
}

func TestALogThatOnlyHasANameLikeKafkasIsItsUsers(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.NewSecure(t), cluster.Patient(t)
	filled(c, c.Client().As(gatewayMark), "kafka-catalog")
	client := holder(c, "shop", auth.Grant{Ops: auth.AnyOnLog})
	for _, name := range []string{"shop-catalog", "shop-transactions", "shop-" + topicID + "-0", "kafka-offsets"} {
		for i, use := range usesOf(client, name, filled(c, client, name)) {
			if err := use(ctx); err != nil {
				t.Errorf("use %d of %s: %v", i, name, err)
			}
		}
	}
}

func catalogThrough(t *testing.T, client *btrlog.Client) *meta.Catalog {
	store, _ := client.ObjectStore()
	catalog, err := meta.New(store, meta.Config{Now: time.Now, Random: func() uint64 { return 1 },
		Sleep: func(context.Context, time.Duration) error { return context.DeadlineExceeded }})
	cluster.Must(t, err)
	return catalog
}

// writesOfAMirror returns those that the cluster believes.
func writesOfAMirror(c *cluster.Cluster, client *btrlog.Client, name string) map[string]error {
	ctx, catalog := cluster.Patient(c.T), catalogThrough(c.T, client)
	c.Create(client.As(btrlog.Mark{Kind: meta.MirrorMark}), name, btrlog.LogOptions{})
	log, err := catalog.Load(ctx, name)
	cluster.Must(c.T, err)
	return map[string]error{
		"receipt": catalog.StoreReceipt(ctx, log.Record.ID, meta.Receipt{Mirror: "m", Target: "west"}),
		"report":  catalog.StoreMirrorReport(ctx, log.Record.ID, meta.MirrorReport{Name: name}),
	}
}

func TestOnlyAMirrorSpeaksForCopies(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.NewSecure(t), cluster.Patient(t)
	for what, err := range writesOfAMirror(c, holder(c, "app", tenant("acme")), "acme.false") {
		if !isDenied(err) {
			t.Errorf("a client's %s: got %v, want a denial", what, err)
		}
	}
	id := c.Create(c.Client(), "acme.orders", btrlog.LogOptions{}).ID
	store, root := holder(c, "app", auth.Grant{Tenant: "acme", Ops: auth.Append}).ObjectStore()
	_, err := store.Put(ctx, root+meta.CopyDir+id.String()+"/note.json", []byte("{}"), nil, objstore.Always())
	if !isDenied(err) {
		t.Errorf("a writer's note about a copy: got %v, want a denial", err)
	}

	// The mirror of a tenant cannot hide another by using its name.
	for i, g := range []auth.Grant{{}, {Tenant: "acme"}} {
		g.Ops = auth.AnyOnLog | auth.Mirror
		for what, err := range writesOfAMirror(c, holder(c, "mirror", g), fmt.Sprint("acme.mirror", i)) {
			if err != nil {
				t.Errorf("a mirror's %s: %v", what, err)
			}
		}
	}
	if receipts, err := c.Catalog().Receipts(ctx); err != nil || len(receipts) != 2 {
		t.Errorf("the receipts of two mirrors are %+v, %v", receipts, err)
	}
}

func TestOldCredentialsWorkAndAreNamedUntilLevel7(t *testing.T) {
	t.Parallel()
	c, ctx := cluster.New(t), cluster.Patient(t)
	c.CA = authtest.New()
	c.Configure = func(cfg *node.Config) { cfg.PolicyEvery = 200 * time.Millisecond }
	c.SetLevel(release.Level6)
	for _, name := range cluster.Three {
		c.Start(name)
	}
	const log = "kafka-" + topicID + "-0"
	id := filled(c, c.Client().As(gatewayMark), log)
	awaitNamed := func(want ...string) {
		t.Helper()
		wait.Until(t, wait.Patience, func() string {
			named := map[string]time.Time{}
			for _, n := range c.Nodes {
				maps.Copy(named, n.Status().Security.LackingMirror)
			}
			if got := slices.Sorted(maps.Keys(named)); !slices.Equal(got, want) {
				return fmt.Sprintf("the nodes to name %v instead of %v", want, got)
			}
			return ""
		})
	}

	exporter := holder(c, "exporter", auth.Grant{Ops: auth.Read})
	reads := usesOf(exporter, log, id)[:5]
	for _, read := range reads {
		cluster.Must(t, read(ctx))
	}
	for _, err := range writesOfAMirror(c, holder(c, "mirror", auth.Grant{Ops: auth.AnyOnLog}), "west") {
		cluster.Must(t, err)
	}
	filled(c, holder(c, "shop", auth.Grant{Ops: auth.AnyOnLog}), "shop-catalog")
	awaitNamed("exporter", "mirror")

	reissued := token(c, "mirror", auth.Grant{Ops: auth.Mirror})
	for _, name := range cluster.Three {
		requestOf(c, cluster.HTTPClient(t, reissued), name, "GET", node.IdentityPath, nil)
	}
	awaitNamed("exporter")

	_, err := c.Catalog().RaiseLevel(ctx, release.Level7)
	cluster.Must(t, err)
	for _, n := range c.Nodes {
		wait.For(t, "the node to notice the level", func() bool { return n.Status().Level == release.Level7 })
	}
	awaitNamed()
	for i, read := range usesOf(holder(c, "exporter", auth.Grant{Ops: auth.Read}), log, id)[:5] {
		if err := read(ctx); !isDenied(err) {
			t.Errorf("read %d at level 7: got %v, want a denial", i, err)
		}
	}
}
