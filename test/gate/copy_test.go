package gate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

// An operator deletes the target of a copy that seems stuck, and copies again. The first copy
// wakes.
func TestAFailedCopyDeletesOnlyItsOwnLog(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	copying := call{run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
		_, err := own.Copy(ctx, c, log.Name, c, log.Name+"-copy", own.CopyOptions{})
		return err
	}}
	var successor *victim
	replace := func(v *victim) {
		name := v.info.Name + "-copy"
		s.remove(name)
		successor = newVictim(t, s.Cluster, s.bystander, name)
	}
	copying.run = withoutBackup(s, copying.run)
	s.atEachMoment(&copying, replace, func(_ *victim, moment int, err error) {
		t.Logf("moment %d: %v", moment, err)
		successor.wantWhole(t, s.Cluster, s.bystander)
		cluster.Must(t, successor.commit(t))
		cluster.Must(t, successor.writer.Close(t.Context()))
	})
}

// withoutBackup removes the victim's object first, which no Format here could copy.
func withoutBackup(
	s *scene, run func(context.Context, *btrlog.Client, btrlog.LogInfo) error,
) func(context.Context, *btrlog.Client, btrlog.LogInfo) error {
	return func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
		cluster.Must(s.T, own.PlainObjects(s.bystander, log.ID, "pg").Remove(ctx, "backup"))
		return run(ctx, c, log)
	}
}

// checkpoint commits a record, and then takes the steps that docs/OWNERS.md gives.
func checkpoint(t *testing.T, client *btrlog.Client, v *victim) {
	ctx := cluster.Patient(t)
	cluster.Must(t, v.commit(t))
	at := v.writer.Committed()
	name := fmt.Sprint(at)
	objects := own.PlainObjects(client, v.info.ID, "shop")
	cluster.Must(t, objects.Put(ctx, name, nil))
	cluster.Must(t, objects.Put(ctx, "newest", []byte(name)))
	cluster.Must(t, v.writer.Trim(ctx, at+1))
	cluster.Must(t, objects.Remove(ctx, fmt.Sprint(at-1)))
}

func TestACopyOfARunningProgramOpensOrFails(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	ctx := cluster.Patient(t)
	copies := 0
	for moment := 1; ; moment++ {
		v := newVictim(t, s.Cluster, s.bystander, fmt.Sprint("log-", moment))
		cluster.Must(t, v.objects.Remove(ctx, "backup"))
		checkpoint(t, s.bystander, v)
		name := v.info.Name + "-copy"
		s.wire.Arm(moment, func() { checkpoint(t, s.bystander, v) })
		_, err := own.Copy(ctx, s.actor, v.info.Name, s.bystander, name, own.CopyOptions{})
		if !s.wire.Disarm() {
			break
		}
		if err != nil {
			if _, missing := s.bystander.Info(ctx, name); !errors.Is(missing, btrlog.ErrNotFound) {
				t.Fatalf("moment %d: the copy fails with %v, and is there: %v", moment, err, missing)
			}
			continue
		}

		copies++
		reader := s.Reader(s.bystander, name)
		objects := own.PlainObjects(s.bystander, reader.ID(), "shop")
		newest, _, err := objects.Get(ctx, "newest", 100)
		cluster.Must(t, err)
		_, _, missing := objects.Get(ctx, string(newest), 100)
		at, _ := strconv.Atoi(string(newest))
		tail, err := reader.Tail(ctx)
		first := reader.Info().TrimBefore
		if err != nil || missing != nil || btrlog.LSN(at) > tail || btrlog.LSN(at)+1 < first {
			t.Fatalf("moment %d: the copy has LSNs %d to %d (%v), and the checkpoint %d (%v)", moment, first, tail, err,
				at, missing)
		}
	}
	if copies < 10 {
		t.Errorf("only %d copies have succeeded", copies)
	}
}

func TestACopyWithoutItsRightsCreatesAndFencesNothing(t *testing.T) {
	t.Parallel()
	s := cluster.NewSecure(t)
	owner := s.Client()
	v := newVictim(t, s, owner, "acme.log")
	cluster.Must(t, v.objects.Remove(t.Context(), "backup"))
	client := tenant(s, btrlog.RightCreate|btrlog.RightAppend)
	_, err := own.Copy(cluster.Patient(t), client, "acme.log", client, "acme.copy", own.CopyOptions{Fence: true})
	_, missing := owner.Info(t.Context(), "acme.copy")
	neverCreated := errors.Is(missing, btrlog.ErrNotFound) && !errors.Is(missing, btrlog.ErrDeleted)
	if !errors.Is(err, btrlog.ErrDenied) || !neverCreated {
		t.Errorf("the copy ends with %v, and its log with %v", err, missing)
	}
	cluster.Must(t, v.commit(t))
}
