package own_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// history describes all that a reader sees of a log.
func history(t *testing.T, c *cluster.Cluster, client *btrlog.Client, log string) string {
	t.Helper()
	info, err := client.Info(t.Context(), log)
	cluster.Must(t, err)
	text := fmt.Sprint(info.Mark.Kind, " from ", info.TrimBefore, " after position ", info.TrimmedPosition,
		" keeps ", info.Options.RetainAge, ":")
	reader := c.Reader(client, log).CrossingGaps(func(lost btrlog.LostRange) error {
		text += fmt.Sprint(" gap ", lost.From, "-", lost.To)
		return nil
	})
	for r, err := range reader.Scan(t.Context(), 0, 0) {
		cluster.Must(t, err)
		text += fmt.Sprintf(" %d@%d=%s", r.LSN, r.Position, r.Data)
	}
	return text
}

func withKeys(keys *btrlog.KeyRing) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) { cfg.Keys = keys }
}

func TestACopyInAnotherClusterHasAllOfItsSource(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	here, there := cluster.New(t, cluster.Three...), cluster.New(t, cluster.Three...)
	mark := btrlog.Mark{Kind: "shop", Trimmable: true}
	from := here.Client(withKeys(cluster.NewKeys(t))).As(mark)
	to := there.Client(withKeys(cluster.NewKeys(t)))
	info := here.Create(from, "log", btrlog.LogOptions{Positions: true, RetainAge: time.Hour})
	cluster.AppendAt(t, here.Writer(from, "log"), 10, 20, 30, 40, 50)
	cluster.Must(t, from.Trim(ctx, "log", 4))
	cluster.Must(t, from.Discard(ctx, "log", info.ID, btrlog.LostRange{From: 5, To: 99}))
	cluster.AppendAt(t, here.Writer(from, "log"), 45)
	cluster.Must(t, from.Discard(ctx, "log", info.ID, btrlog.LostRange{From: 101, To: 1 << 40, Skipped: true}))
	objects := own.ObjectsOf(from, here.Reader(from, "log"), "shop")
	cluster.Must(t, errors.Join(objects.Put(ctx, "a", []byte("secret")), objects.Plain().Put(ctx, "a", []byte("open"))))

	source, err := own.Copy(ctx, from, "log", to, "copy", own.CopyOptions{Fence: true})
	cluster.Must(t, err)
	const want = "shop from 4 after position 30 keeps 1h0m0s: 4@40=record 4 gap 5-99 100@45=record 100 " +
		"gap 101-1099511627776"
	if got := history(t, there, to, "copy"); got != want || history(t, here, from, "log") != want {
		t.Fatalf("the copy is\n%s, want\n%s", got, want)
	}
	copied := own.ObjectsOf(to, there.Reader(to, "copy"), "shop")
	for want, folder := range map[string]own.Objects{"secret": copied, "open": copied.Plain()} {
		if got, _, err := folder.Get(ctx, "a", 100); err != nil || string(got) != want {
			t.Errorf("the copy has the object %q, %v; want %q", got, err, want)
		}
	}
	cluster.WantPosition(t, there.Writer(to.As(mark), "copy"), 45)

	if _, err := own.DeleteLog(ctx, from, source.Info, btrlog.Terms{}); err != nil {
		t.Fatal(err)
	}
	for object, err := range objstore.All(ctx, here.Store, "objects/") {
		t.Errorf("%s is left after the deletion (%v)", object.Key, err)
	}
}

func TestASourceThatWasOpenedAgainIsKept(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{})
	first := c.Writer(client, "log")
	cluster.Fill(t, first, 2)
	fence := own.CopyOptions{Fence: true}
	if _, err := own.Copy(ctx, client, "log", client, "log", fence); !errors.Is(err, btrlog.ErrExists) {
		t.Fatalf("a copy onto its source ends with %v", err)
	}
	cluster.Fill(t, first, 1) // the refusal has fenced nobody

	source, err := own.Copy(ctx, client, "log", client, "copy", own.CopyOptions{Fence: true})
	cluster.Must(t, err)
	second := c.Writer(client, "log")
	if err := client.DeleteUnchanged(ctx, source.Info); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("the deletion ends with %v, want ErrFenced", err)
	}
	cluster.Fill(t, second, 1)
	cluster.Check(t, c.Reader(client, "copy"), 1, 3)
}

func TestAFailedCopyLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	info := c.Create(client, "log", btrlog.LogOptions{})
	cluster.Must(t, own.PlainObjects(client, info.ID, "mount").Put(ctx, "chunk", nil))
	if _, err := own.Copy(ctx, client, "log", client, "copy", own.CopyOptions{}); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("a copy that would lack a mount's files ends with %v, want ErrInvalid", err)
	}
	failure := errors.New("a failure")

	// A refusal of the name must come before the fence.
	w := c.Writer(client, "log")
	choosy := own.Format{Folder: "mount", CheckCopy: func(btrlog.LogInfo, string) error { return failure }}
	fencing := own.CopyOptions{Formats: []own.Format{choosy}, Fence: true}
	if _, err := own.Copy(ctx, client, "log", client, "copy", fencing); !errors.Is(err, failure) {
		t.Fatalf("a copy with a wrong name ends with %v", err)
	}
	cluster.Fill(t, w, 1)

	failing := own.Format{Folder: "mount", Copy: func(ctx context.Context, c *own.Copying) (own.Rewrite, error) {
		if _, err := client.OpenWriter(ctx, "copy", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrWrongKind) {
			t.Errorf("the open of an unfinished copy ends with %v, want ErrWrongKind", err)
		}
		return nil, errors.Join(c.To.Objects("mount").Put(ctx, "chunk", nil), failure)
	}}
	_, err := own.Copy(ctx, client, "log", client, "copy", own.CopyOptions{Formats: []own.Format{failing}})
	if _, missing := client.Info(ctx, "copy"); !errors.Is(err, failure) || !errors.Is(missing, btrlog.ErrNotFound) {
		t.Fatalf("the copy ends with %v, and its log is there: %v", err, missing)
	}
	if page, err := c.Store.List(ctx, "mount/", "", 0); err != nil || len(page.Objects) != 1 {
		t.Errorf("the store has %v, %v; want only the source's object", page.Objects, err)
	}
}

// restless is a store in which a program changes an object after each listing of its folder.
type restless struct {
	objstore.Store
	change func()
}

func (s restless) List(ctx context.Context, prefix, startAfter string, limit int) (objstore.Page, error) {
	if strings.HasPrefix(prefix, "objects/") {
		defer s.change()
	}
	return s.Store.List(ctx, prefix, startAfter, limit)
}

func TestACopyIsRefusedWhileItsObjectsKeepChanging(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{})
	objects := own.ObjectsOf(client, c.Reader(client, "log"), "shop")
	change := func() { cluster.Must(t, objects.Put(ctx, rand.Text(), nil)) }
	change()

	from := c.Client(func(cfg *btrlog.Config) { cfg.Store = restless{Store: c.Store, change: change} })
	_, err := own.Copy(ctx, from, "log", client, "copy", own.CopyOptions{})
	if !errors.Is(err, btrlog.ErrWriterActive) {
		t.Errorf("the copy ends with %v, want ErrWriterActive", err)
	}
}

func TestEachMissingRightRefusesACopyBeforeTheFence(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.NewSecure(t)
	client := c.Client()
	c.Create(client, "acme.log", btrlog.LogOptions{})
	w := c.Writer(client, "acme.log")
	cluster.Fill(t, w, 3)
	cluster.Must(t, w.Trim(ctx, 2))

	const all = auth.Read | auth.Append | auth.Create | auth.Trim | auth.Delete
	for _, missing := range []auth.Ops{auth.Append, auth.Create, auth.Trim, auth.Delete} {
		to := c.Client(func(cfg *btrlog.Config) {
			cfg.Store = nil
			cfg.Nodes = []string{c.Address("n1")}
			cfg.Credentials.Dir = c.CA.Client(t.TempDir(), "copier", auth.Grant{Tenant: "acme", Ops: all &^ missing})
		})
		_, err := own.Copy(ctx, client, "acme.log", to, "acme.copy", own.CopyOptions{Fence: true})
		if !errors.Is(err, btrlog.ErrDenied) {
			t.Fatalf("without the right %v, the copy ends with %v", missing, err)
		}
		cluster.Fill(t, w, 1)
	}
}
