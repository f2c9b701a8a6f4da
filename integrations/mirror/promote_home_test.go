package mirror

import (
	"context"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func connectWith(credentials btrlog.Credentials) func(context.Context, []string) (*btrlog.Client, error) {
	return func(ctx context.Context, nodes []string) (*btrlog.Client, error) {
		return btrlog.Connect(ctx, btrlog.Config{Nodes: nodes, Credentials: credentials})
	}
}

func TestAPromotionRefusesALogThatWorksInItsHome(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	owner := east.Client(func(cfg *btrlog.Config) { cfg.Keys = cluster.NewKeys(t) })
	east.Create(owner, "orders", btrlog.LogOptions{})
	cluster.Fill(t, east.Writer(owner, "orders"), 1)
	m := startMirror(t, east.client, west.client)
	west.awaitState("orders", Following)
	ways := []Options{
		{Source: east.client, MaxLoss: time.Hour},
		{Connect: connectWith(east.Admin()), MaxLoss: time.Hour},
	}
	refuse := func() {
		t.Helper()
		for _, o := range ways {
			_, err := Promote(ctx, west.client, o)
			wantError(t, err, "its home answers", "mirror switch")
		}
	}
	refuse()

	// Only the mirror has died.
	running := m.active.Load().id
	m.stop()
	report := must[meta.MirrorReport](t)(west.Catalog().LoadMirrorReport(ctx, running))
	report.Written = report.Written.Add(-time.Minute)
	cluster.Must(t, west.Catalog().StoreMirrorReport(ctx, running, report))
	west.awaitState("orders", Unknown)
	refuse()

	east.Stop("n1")
	east.Stop("n2")
	must[[]Promoted](t)(Promote(ctx, west.client, ways[1]))
}

func TestOneSilentLogDoesNotMakeItsHomeCountAsLost(t *testing.T) {
	east, west := twoRegions(t)
	east.Create(east.client, "alone", btrlog.LogOptions{Nodes: []string{"n3"}})
	cluster.Fill(t, east.Writer(east.client, "alone"), 1)
	east.fill("orders", 1)
	startMirror(t, east.client, west.client)
	west.awaitState("alone", Following)
	west.awaitState("orders", Following)
	east.Stop("n3")
	_, err := Promote(cluster.Patient(t), west.client, Options{Source: east.client, MaxLoss: time.Hour})
	wantError(t, err, "log orders: its home answers")
}

func TestAHomeThatRefusesTheQuestionIsNotLost(t *testing.T) {
	east, west := twoSecureRegions(t)
	east.fill("orders", 1)
	startMirror(t, east.client, west.client)
	west.awaitState("orders", Following)
	for _, o := range []Options{
		{Source: east.granted(auth.Grant{Tenant: "other", Ops: auth.Read})},
		{Connect: connectWith(west.Admin())}, // of another authority
		{Connect: connectWith(btrlog.Credentials{})},
	} {
		o.MaxLoss = time.Hour
		_, err := Promote(cluster.Patient(t), west.client, o)
		wantError(t, err, "its home is not silent")
	}
}
