package gate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// records is the length of each log. A trim keeps the second half, and a discard the first.
const records, half = 6, 3

// victim is a log with a live writer and an object beside it.
type victim struct {
	info    btrlog.LogInfo
	writer  *btrlog.Writer
	objects own.Objects
}

func newVictim(t *testing.T, c *cluster.Cluster, client *btrlog.Client, name string) *victim {
	t.Helper()
	id := c.Create(client, name, btrlog.LogOptions{Positions: true}).ID
	v := &victim{writer: c.Writer(client, name), objects: own.PlainObjects(client, id, "pg")}
	cluster.AppendAt(t, v.writer, 1, 2, 3, 4, 5, records)
	cluster.Must(t, v.objects.Put(t.Context(), "backup", []byte("tea")))
	var err error
	v.info, err = client.Info(t.Context(), name)
	cluster.Must(t, err)
	return v
}

// damage says what the log has lost, or returns "".
func (v *victim) damage(t *testing.T, client *btrlog.Client) string {
	t.Helper()
	now, err := client.Info(t.Context(), v.info.Name)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && now.ID != v.info.ID {
		return "it is deleted"
	}
	cluster.Must(t, err)
	if now.TrimBefore > 1 || len(now.Lost) > 0 || now.Options.RetainAge != 0 {
		return fmt.Sprintf("it begins at %d, lacks %v and retains %v", now.TrimBefore, now.Lost, now.Options.RetainAge)
	}
	return ""
}

// wantWhole reads all that the log had.
func (v *victim) wantWhole(t *testing.T, c *cluster.Cluster, client *btrlog.Client) {
	t.Helper()
	if damage := v.damage(t, client); damage != "" {
		t.Fatal(violation.Errorf("log %s was not meant, but %s", v.info.Name, damage))
	}
	cluster.Check(t, c.Reader(client, v.info.Name), 1, records)
	_, _, err := v.objects.Get(t.Context(), "backup", 10)
	cluster.Must(t, err)
}

func (v *victim) commit(t *testing.T) error {
	ctx := cluster.Patient(t)
	lsn, err := v.writer.AppendAt(ctx, records, []byte("more"))
	if err != nil {
		return err
	}
	return v.writer.Sync(ctx, lsn)
}

// call is a way to destroy data.
type call struct {
	name string
	// byName means that the call takes whichever log has the name at its first request.
	byName bool
	// stops lists the intrusions that must refuse it.
	stops []string
	needs btrlog.Rights
	run   func(context.Context, *btrlog.Client, btrlog.LogInfo) error
}

func (c *call) isStoppedBy(intrusion string) bool { return slices.Contains(c.stops, intrusion) }

var (
	stopDeletion = []string{"hold", "protection", "role"}
	stopTrim     = []string{"hold", "mark", "role"}
	secondHalf   = btrlog.LostRange{From: half + 1, To: records, Skipped: true}
	// farEnd is still the end of a victim after many commits.
	farEnd = btrlog.LostRange{From: half + 1, To: 1000, Skipped: true}
)

func discardSecondHalf(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
	return c.Discard(ctx, log.Name, log.ID, secondHalf)
}

var calls = []call{
	{name: "Delete", byName: true, stops: stopDeletion, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error { return c.Delete(ctx, log.Name) }},
	{name: "DeleteHeld", byName: true, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.DeleteHeld(ctx, log.Name)
		}},
	{name: "DeleteUnchanged", stops: stopDeletion, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.DeleteUnchanged(ctx, log)
		}},
	{name: "DespiteHolds", stops: []string{"role"}, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.DeleteLog(ctx, log, btrlog.Terms{Despite: btrlog.DespiteHolds})
		}},
	{name: "DespiteRole", stops: []string{"hold", "protection"}, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.DeleteLog(ctx, log, btrlog.Terms{Despite: btrlog.DespiteRole})
		}},
	{name: "Reason", stops: []string{"hold", "protection", "mark", "role"}, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.DeleteLog(ctx, log, btrlog.Terms{Reason: func(now btrlog.LogInfo) error {
				if now.Mark != log.Mark {
					return btrlog.ErrWrongKind
				}
				return nil
			}})
		}},
	{name: "own.DeleteLog", stops: stopDeletion, needs: btrlog.RightDelete,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			_, err := own.DeleteLog(ctx, c, log, btrlog.Terms{})
			return err
		}},
	{name: "Trim", byName: true, stops: stopTrim, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.Trim(ctx, log.Name, half+1)
		}},
	{name: "TrimLog", stops: stopTrim, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.TrimLog(ctx, log, half+1, btrlog.Terms{})
		}},
	{name: "TrimPosition", byName: true, stops: stopTrim, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			return c.TrimPosition(ctx, log.Name, half+1)
		}},
	{name: "TrimLogPosition", stops: stopTrim, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			_, err := c.TrimLogPosition(ctx, log, half+1, btrlog.Terms{})
			return err
		}},
	{name: "own.Trim", byName: true, stops: stopTrim, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			trimmed, err := own.Trim(ctx, own.WithoutWriter(c, log.Name), half+1, nil)
			if err == nil && trimmed == 0 {
				return btrlog.ErrHeld
			}
			return err
		}},
	{name: "Retention", stops: []string{"mark", "role"}, needs: btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			age := time.Hour
			_, err := c.UpdateLog(ctx, log.Name, btrlog.LogUpdate{Log: log.ID, RetainAge: &age})
			return err
		}},
	{name: "Discard", stops: stopTrim, needs: btrlog.RightAppend | btrlog.RightTrim, run: discardSecondHalf},
	{name: "AcceptLoss", needs: btrlog.RightAppend | btrlog.RightTrim,
		run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
			consent := &btrlog.AcceptLoss{Log: log.ID, Epoch: log.Epoch}
			w, err := c.OpenWriter(ctx, log.Name, btrlog.WriterOptions{AcceptLoss: consent, NoAppends: true})
			if err == nil {
				_ = w.Close(ctx) // it has no records
			}
			return err
		}},
}

func through(store objstore.Store) func(*btrlog.Config) {
	return func(cfg *btrlog.Config) { cfg.Store = store }
}
