package mirror

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func twoSecureRegions(t *testing.T) (east, west *region) {
	t.Parallel()
	east, west = &region{Cluster: cluster.NewSecure(t)}, &region{Cluster: cluster.NewSecure(t)}
	east.client, west.client = east.Client().AcceptingLag(), west.Client().AcceptingLag()
	return east, west
}

// granted returns a client that reaches the store only through a node.
func (r *region) granted(grant auth.Grant) *btrlog.Client {
	return r.Client(func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{r.Address("n1")}
		cfg.Credentials.Dir = r.CA.Client(r.T.TempDir(), "program", grant)
	})
}

// rewriteReport changes the last report of a mirror that has ended.
func (r *region) rewriteReport(m running, change func(*meta.MirrorReport)) {
	id := r.record(m.Name()).ID
	report := must[meta.MirrorReport](r.T)(r.Catalog().LoadMirrorReport(r.T.Context(), id))
	change(&report)
	cluster.Must(r.T, r.Catalog().StoreMirrorReport(r.T.Context(), id, report))
}

func lastError(records func(func(btrlog.Record, error) bool)) (last error) {
	for _, err := range records {
		last = err
	}
	return last
}

func TestOnlyAFollowingCopyPassesForItsLog(t *testing.T) {
	east, west := twoSecureRegions(t)
	ctx := cluster.Patient(t)
	east.Create(east.client, "acme.orders", btrlog.LogOptions{Positions: true})
	cluster.Fill(t, east.Writer(east.client, "acme.orders"), 3)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "acme.orders")
	west.awaitState("acme.orders", Following)

	clients := []*btrlog.Client{west.Client(), west.granted(auth.Grant{Prefix: "acme.orders", Ops: auth.Read})}
	for _, client := range clients {
		if tail, err := west.Reader(client, "acme.orders").Tail(ctx); tail != 3 || err != nil {
			t.Fatalf("a following copy ends at %d: %v", tail, err)
		}
	}

	m.stop()
	west.rewriteReport(m, func(r *meta.MirrorReport) { r.Written = r.Written.Add(-time.Minute) })
	for _, client := range clients {
		r := west.Reader(client, "acme.orders")
		_, tailErr := r.Tail(ctx)
		_, seekErr := r.Seek(ctx, 1<<40)
		crossing := r.CrossingGaps(func(btrlog.LostRange) error { return nil })
		for _, err := range []error{tailErr, seekErr, lastError(r.Scan(ctx, 1, 0)),
			lastError(crossing.ScanStored(ctx, 0, 0))} {
			if !errors.Is(err, btrlog.ErrStaleCopy) {
				t.Errorf("the end of a copy without a mirror: %v", err)
			}
		}
		cluster.Must(t, lastError(r.Scan(ctx, 1, 3)))
		cluster.Must(t, lastError(r.AcceptingLag().Scan(ctx, 1, 0)))
	}
	accepting := west.Client(func(cfg *btrlog.Config) { cfg.AcceptLag = true })
	cluster.Must(t, lastError(west.Reader(accepting, "acme.orders").Scan(ctx, 0, 0)))
}

func TestACopyThatIsFarBehindOrOrphanedDoesNotPassForItsLog(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("behind", 1)
	east.fill("deleted", 1)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "deleted")
	cluster.Must(t, east.client.Delete(ctx, "deleted"))
	west.awaitState("deleted", Orphaned)
	west.awaitState("behind", Following)
	_, err := west.Reader(west.Client(), "deleted").Tail(ctx)
	wantError(t, err, "records; accept the lag")
	wantError(t, err, "deleted in its home")

	m.stop()
	id := west.record("behind").ID
	note := must[meta.CopyNote](t)(west.Catalog().LoadCopyNote(ctx, id))
	note.Covered = note.Covered.Add(-time.Hour)
	must[meta.CopyNote](t)(west.Catalog().StoreCopyNote(ctx, id, note))
	wait.Until(t, wait.Patience, func() string {
		west.rewriteReport(m, func(r *meta.MirrorReport) {
			r.Written, r.Others, r.Behind = time.Now(), note.Covered, nil
		})
		if _, err = west.Reader(west.Client(), "behind").Tail(ctx); err == nil {
			return "a refusal"
		}
		return ""
	})
	wantError(t, err, "behind its home")
}

func TestASwitchNeedsConsentToRemoveWhatTheDelayKeeps(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("trimmed", 5)
	east.fill("swept", 1)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "trimmed")
	awaitCopy(t, east, west, "swept")
	m.stop()
	cluster.Must(t, east.client.Trim(ctx, "trimmed", 4))
	west.put("swept", "state", "checkpoint", "the last copy")

	for _, name := range []string{"trimmed", "swept"} {
		_, err := Switch(ctx, east.client, west.client, Options{Logs: []string{name}})
		wantError(t, err, "--yes")
		if east.record(name).Role.Kind != meta.Writable || west.record(name).TrimBefore != 1 {
			t.Errorf("the refused switch has changed log %s", name)
		}
	}
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{AcceptLoss: true}))
}

func TestASwitchAppliesTheTrimsOfAProgram(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	program := east.client.As(btrlog.Mark{Kind: "shop"})
	east.Create(program, "orders", btrlog.LogOptions{})
	cluster.Fill(t, east.Writer(program, "orders"), 5)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "orders")
	m.stop()
	cluster.Must(t, program.Trim(ctx, "orders", 4))
	west.put("orders", "state", "checkpoint", "a replaced one")

	var plan Plan
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{Plan: func(p Plan) { plan = p }}))
	if loss := plan.Logs[0].Loss; !strings.Contains(loss, "trim below LSN 4") || !strings.Contains(loss, "objects") {
		t.Errorf("the plan says %q", loss)
	}
	wantSame(t, west, east, "orders")
}

func TestASwitchNeedsConsentToDeleteTheLastCopyOfALog(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("orders", 5)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "orders")
	m.stop()
	deleted := east.record("orders").ID
	cluster.Must(t, east.client.Delete(ctx, "orders"))
	program := east.client.As(btrlog.Mark{Kind: "shop"})
	east.Create(program, "orders", btrlog.LogOptions{})
	cluster.Fill(t, east.Writer(program, "orders"), 2)

	_, err := Switch(ctx, east.client, west.client, Options{})
	wantError(t, err, "last copy", "--yes")
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{AcceptLoss: true, DryRun: true}))
	if west.record("orders").ID != deleted {
		t.Fatal("the copy of the deleted log is gone without consent")
	}
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{AcceptLoss: true}))
	wantSame(t, west, east, "orders")
}

func TestASwitchOfKafkasLogsChangesNothingWithoutItsRight(t *testing.T) {
	east, west := twoSecureRegions(t)
	ctx := cluster.Patient(t)
	east.fill("orders", 1)
	east.Create(east.client.As(btrlog.Mark{Kind: auth.GatewayMark}), "kafka-groups-0", btrlog.LogOptions{})
	for _, clients := range [][2]*btrlog.Client{
		{east.granted(auth.Grant{Ops: auth.AnyOnLog}), west.client},
		{east.client, west.granted(auth.Grant{Ops: auth.AnyOnLog})},
	} {
		_, err := Switch(ctx, clients[0], clients[1], Options{})
		wantError(t, err, "operation mirror", "has stopped no writer")
	}
	all := auth.Grant{Ops: auth.AnyOnLog | auth.Mirror}
	must[[]Switched](t)(Switch(ctx, east.granted(all), west.granted(all), Options{}))
}
