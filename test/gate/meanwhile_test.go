package gate

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// scene is a cluster, an actor whose requests can be held, and a bystander.
type scene struct {
	*cluster.Cluster
	wire             *cluster.Tripwire
	actor, bystander *btrlog.Client
	logs             int
}

func newScene(t *testing.T) *scene {
	s := &scene{Cluster: cluster.New(t, cluster.Three...)}
	s.wire = &cluster.Tripwire{Store: s.Store}
	s.actor = s.Client(through(s.wire))
	s.bystander = s.Client()
	return s
}

func (s *scene) newVictim() *victim {
	s.logs++
	return newVictim(s.T, s.Cluster, s.bystander, fmt.Sprint("log-", s.logs))
}

// atEachMoment runs a call on a new log again and again, and intrudes one moment later each time.
func (s *scene) atEachMoment(c *call, intrude func(*victim), judge func(v *victim, moment int, err error)) {
	for moment := 1; ; moment++ {
		v := s.newVictim()
		s.wire.Arm(moment, func() { intrude(v) })
		err := c.run(cluster.Patient(s.T), s.actor, v.info)
		if !s.wire.Disarm() {
			cluster.Must(s.T, err)
			if moment < 3 {
				s.T.Fatal("the call has made no request")
			}
			return
		}
		judge(v, moment, err)
		_ = v.writer.Close(cluster.Patient(s.T)) // it may have been fenced
	}
}

// remove deletes a log, if there is one. A request that the actor has in flight may open it.
func (s *scene) remove(name string) {
	wait.For(s.T, "the deletion of "+name, func() bool {
		err := s.bystander.DeleteHeld(s.T.Context(), name)
		return err == nil || errors.Is(err, btrlog.ErrNotFound)
	})
}

func TestANewLogOfTheSameNameIsNeverTouched(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	for _, c := range calls {
		var successor *victim
		recreate := func(v *victim) {
			s.remove(v.info.Name)
			successor = newVictim(t, s.Cluster, s.bystander, v.info.Name)
		}
		s.atEachMoment(&c, recreate, func(_ *victim, moment int, err error) {
			if c.byName && moment == 1 {
				return // the call has begun only after the new log
			}
			t.Logf("%s at moment %d: %v", c.name, moment, err)
			successor.wantWhole(t, s.Cluster, s.bystander)
			cluster.Must(t, successor.commit(t))
			cluster.Must(t, successor.writer.Close(t.Context()))
		})
	}
}

// intrusion is a change of a log's record that forbids some calls.
type intrusion struct {
	name    string
	refusal error
	apply   func(*scene, btrlog.LogInfo) error
}

var intrusions = []intrusion{
	{name: "hold", refusal: btrlog.ErrHeld, apply: func(s *scene, log btrlog.LogInfo) error {
		return s.bystander.SetHold(s.T.Context(), log.Name, btrlog.Hold{Name: "reader", From: 1})
	}},
	{name: "protection", refusal: btrlog.ErrHeld, apply: func(s *scene, log btrlog.LogInfo) error {
		return s.bystander.SetHold(s.T.Context(), log.Name, btrlog.Hold{Name: "protect", From: btrlog.BeyondEnd})
	}},
	{name: "mark", refusal: btrlog.ErrWrongKind, apply: func(s *scene, log btrlog.LogInfo) error {
		return s.bystander.SetMark(s.T.Context(), log.Name, log.ID, btrlog.Mark{Kind: "shop"})
	}},
	{name: "role", refusal: btrlog.ErrReadOnly, apply: func(s *scene, log btrlog.LogInfo) error {
		seen := &meta.LogRecord{Name: log.Name, ID: protocol.LogID(log.ID)}
		_, err := s.Catalog().SetRole(s.T.Context(), seen, meta.Role{Kind: meta.Sealed, Home: "the west"}, false)
		return err
	}},
}

func TestWhatComesMeanwhileStopsTheCall(t *testing.T) {
	t.Parallel()
	for _, in := range intrusions {
		t.Run(in.name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			for _, c := range calls {
				s.intrude(&c, &in)
			}
		})
	}
}

func (s *scene) intrude(c *call, in *intrusion) {
	t := s.T
	var inTime bool
	apply := func(v *victim) {
		inTime = v.damage(t, s.bystander) == ""
		if inTime {
			cluster.Must(t, in.apply(s, v.info))
		}
	}
	s.atEachMoment(c, apply, func(v *victim, moment int, err error) {
		what := fmt.Sprintf("%s with a %s at moment %d", c.name, in.name, moment)
		if !inTime || !c.isStoppedBy(in.name) {
			if err != nil {
				t.Fatalf("%s must succeed: %v", what, err)
			}
			return
		}
		if !errors.Is(err, in.refusal) {
			t.Fatalf("%s ends with %v, want %v", what, err, in.refusal)
		}
		v.wantWhole(t, s.Cluster, s.bystander)
		if err := v.commit(t); err != nil {
			t.Fatalf("after the refusal of %s, the writer ends with %v", what, err)
		}
	})
}

// tenant connects through the nodes, with some rights on the logs of acme.
func tenant(s *cluster.Cluster, rights btrlog.Rights) *btrlog.Client {
	return s.Client(func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{s.Address("n1")}
		cfg.Credentials.Dir = s.CA.Client(s.T.TempDir(), "app", auth.Grant{Tenant: "acme", Ops: auth.Ops(rights)})
	})
}

func TestAMissingRightChangesNothing(t *testing.T) {
	t.Parallel()
	s := cluster.NewSecure(t)
	owner := s.Client()
	const all = btrlog.RightRead | btrlog.RightAppend | btrlog.RightCreate | btrlog.RightTrim | btrlog.RightDelete
	without := map[btrlog.Rights]*btrlog.Client{}
	for _, missing := range []btrlog.Rights{btrlog.RightAppend, btrlog.RightTrim, btrlog.RightDelete} {
		without[missing] = tenant(s, all&^missing)
	}

	for i, c := range calls {
		v := newVictim(t, s, owner, fmt.Sprint("acme.log-", i))
		for missing, client := range without {
			if c.needs&missing == 0 {
				continue
			}
			before, err := owner.Info(t.Context(), v.info.Name)
			cluster.Must(t, err)
			if err := c.run(cluster.Patient(t), client, v.info); !errors.Is(err, btrlog.ErrDenied) {
				t.Fatalf("%s without the right %v ends with %v", c.name, missing, err)
			}
			after, err := owner.Info(t.Context(), v.info.Name)
			if err != nil || !after.Updated.Equal(before.Updated) {
				t.Fatalf("%s without the right %v has changed the record: %+v, %v", c.name, missing, after, err)
			}
			v.wantWhole(t, s, owner)
		}
		cluster.Must(t, v.writer.Confirm(t.Context()))
		if err := c.run(cluster.Patient(t), tenant(s, c.needs), v.info); err != nil {
			t.Errorf("%s with the rights %v: %v", c.name, c.needs, err)
		}
	}
}

func TestADiscardThatIsNotTheEndFencesNobody(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	v := newVictim(t, s.Cluster, s.bystander, "log")
	err := s.actor.Discard(t.Context(), "log", v.info.ID, btrlog.LostRange{From: 2, To: half})
	if !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("the discard ends with %v", err)
	}
	cluster.Must(t, v.commit(t))
}

func TestAHoldStopsOnlyADiscardOfItsRecords(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	ctx := cluster.Patient(t)
	v := newVictim(t, s.Cluster, s.bystander, "log")
	cluster.Must(t, s.bystander.SetHold(ctx, "log", btrlog.Hold{Name: "reader", From: records}))

	if err := s.actor.DiscardLog(ctx, v.info, secondHalf, btrlog.Terms{DryRun: true}); !errors.Is(err, btrlog.ErrHeld) {
		t.Fatalf("the dry run ends with %v", err)
	}
	unused := btrlog.LostRange{From: records + 1, To: 100, Skipped: true}
	cluster.Must(t, s.actor.DiscardLog(ctx, v.info, unused, btrlog.Terms{}))
	cluster.Check(t, s.Reader(s.bystander, "log"), 1, records)

	end := btrlog.LostRange{From: half + 1, To: 100, Skipped: true}
	cluster.Must(t, s.actor.DiscardLog(ctx, v.info, end, btrlog.Terms{Despite: btrlog.DespiteHolds}))
	if _, err := s.Reader(s.bystander, "log").Read(ctx, records, nil); !errors.Is(err, btrlog.ErrDataLoss) {
		t.Errorf("the discarded record reads with %v", err)
	}
}

func TestARefusedUpdateDoesNotResize(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.Create(s.bystander.As(btrlog.Mark{Kind: "shop"}), "log", btrlog.LogOptions{})
	limit := int64(1 << 20)
	_, err := s.actor.UpdateLog(t.Context(), "log", btrlog.LogUpdate{RetainBytes: &limit,
		Resize: &btrlog.Resize{Replicas: 2, WriteQuorum: 2}})
	info, _ := s.bystander.Info(t.Context(), "log")
	if !errors.Is(err, btrlog.ErrWrongKind) || info.Resizing != nil {
		t.Errorf("the update ends with %v, and the log waits for the resize %+v", err, info.Resizing)
	}
}

var shop = btrlog.Mark{Kind: "shop"}

func TestATakeoverNeverFencesANewLogOfTheSameName(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	takeover := call{run: func(ctx context.Context, c *btrlog.Client, log btrlog.LogInfo) error {
		owned, err := own.Acquire(ctx, c, own.Config{Log: log.Name, ID: log.ID, Mark: shop, Force: true})
		if err == nil {
			_ = owned.Close(ctx) // it has no records
		}
		return err
	}}
	var successor *victim
	recreate := func(v *victim) {
		s.remove(v.info.Name)
		successor = newVictim(t, s.Cluster, s.bystander, v.info.Name)
	}
	s.atEachMoment(&takeover, recreate, func(*victim, int, error) { cluster.Must(t, successor.commit(t)) })
}

func TestAProgramThatMayNotAppendCreatesNoLog(t *testing.T) {
	t.Parallel()
	s := cluster.NewSecure(t)
	client := tenant(s, btrlog.RightCreate|btrlog.RightRead)
	_, err := own.Acquire(cluster.Patient(t), client, own.Config{Log: "acme.log", Mark: shop,
		Create: &btrlog.LogOptions{}})
	if _, missing := client.Info(t.Context(), "acme.log"); !errors.Is(err, btrlog.ErrDenied) || missing == nil {
		t.Errorf("the takeover ends with %v, and the log's metadata with %v", err, missing)
	}
}
