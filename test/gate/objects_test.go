package gate

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// beside has the objects of a log by their keys, in which ID stands for its id.
type beside map[string]string

func (b beside) store(t *testing.T, c *cluster.Cluster, id btrlog.LogID) {
	for key, body := range b {
		_, err := c.Store.Put(t.Context(), strings.ReplaceAll(key, "ID", id.String()), []byte(body), nil,
			objstore.Always())
		cluster.Must(t, err)
	}
}

// keysBeside returns the keys of all objects beside a log, with ID in place of its id.
func keysBeside(t *testing.T, c *cluster.Cluster, id btrlog.LogID) (keys []string) {
	for object, err := range objstore.All(t.Context(), c.Store, "") {
		cluster.Must(t, err)
		if strings.Contains(object.Key, "/"+id.String()+"/") && !strings.HasPrefix(object.Key, "arch/") {
			keys = append(keys, strings.ReplaceAll(object.Key, id.String(), "ID"))
		}
	}
	return keys
}

const (
	mountIndex = "mount/ID/index.json"
	mountChunk = "mount/ID/1-chunk"
)

var (
	going = beside{"pg/ID/backups.json": "{}", "pg/ID/1/base.tar": "x", "kafka/ID/chunk": "x", "mirror/ID/report": "x",
		"objects/ID/data/shop/a": "x", "objects/ID/plain/csi/volume.json": "{}",
		mountIndex: `{"version": 1}`, mountChunk: "x"}
	staying = beside{"proofs/ID/checkpoint": "x", "stranger/ID/data": "x"}
)

func pinnedBy(fork btrlog.LogID) string {
	return fmt.Sprintf(`{"version": 1, "pins": [{"fork": "fork", "id": %d, "manifest": {}}]}`, uint64(fork))
}

func TestASweepNeedsTheTombstone(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	live := s.Create(s.actor, "live", btrlog.LogOptions{}).ID
	missing := s.Create(s.actor, "missing", btrlog.LogOptions{}).ID
	cluster.Must(t, s.Store.Delete(t.Context(), "logs/missing.json")) // as after an incomplete restore
	s.Create(s.actor, "missing", btrlog.LogOptions{})
	const unknown = btrlog.LogID(7)

	for _, id := range []btrlog.LogID{live, missing, unknown} {
		going.store(t, s.Cluster, id)
		if _, err := s.actor.Sweep(t.Context(), id); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("the sweep of %v ends with %v", id, err)
		}
		forecast, err := s.actor.ForecastSweep(t.Context(), id)
		if left := keysBeside(t, s.Cluster, id); err != nil || len(left) != len(going) || forecast.Objects != 8 {
			t.Errorf("%v has %v left, and its forecast is %+v, %v", id, left, forecast, err)
		}
	}
}

func TestASweepSparesWhatAForkMayShare(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	fork := s.Create(s.actor, "fork", btrlog.LogOptions{}).ID
	for why, objects := range map[string]beside{
		"missing":    {mountChunk: "x"},
		"unreadable": {mountChunk: "x", mountIndex: `{"vers`},
		"newer":      {mountChunk: "x", mountIndex: `{"version": 2}`},
		"spare":      {mountChunk: "x", mountIndex: `{"version": 1, "spare": 5}`},
		"pinned":     {mountChunk: "x", mountIndex: pinnedBy(fork)},
		"no-record":  {mountChunk: "x", mountIndex: pinnedBy(7)},
	} {
		log := s.Create(s.actor, why, btrlog.LogOptions{})
		objects.store(t, s.Cluster, log.ID)
		cluster.Must(t, s.actor.Delete(t.Context(), why))
		remains, err := s.actor.Sweep(t.Context(), log.ID)
		left := keysBeside(t, s.Cluster, log.ID)
		if err != nil || len(left) != len(objects) || len(remains.Spared) != 1 {
			t.Errorf("with an index that is %s, %v is left: %+v, %v", why, left, remains, err)
		}
	}
}

func TestTheLastForkTakesItsDeletedParentAlong(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	parent := s.Create(s.actor, "parent", btrlog.LogOptions{}).ID
	fork := s.Create(s.actor, "fork", btrlog.LogOptions{}).ID
	beside{mountChunk: "x", mountIndex: pinnedBy(fork)}.store(t, s.Cluster, parent)
	beside{mountIndex: fmt.Sprintf(`{"version": 1, "parents": [%d]}`, uint64(parent))}.store(t, s.Cluster, fork)
	cluster.Must(t, errors.Join(s.actor.Delete(t.Context(), "parent"), s.actor.Delete(t.Context(), "fork")))

	_, err := s.actor.Sweep(t.Context(), fork)
	if left := append(keysBeside(t, s.Cluster, parent), keysBeside(t, s.Cluster, fork)...); err != nil || left != nil {
		t.Errorf("%v is left: %v", left, err)
	}
}

func TestAVolumesDescriptionStaysWhileAnAncestorWaitsForIt(t *testing.T) {
	t.Parallel()
	const description = "objects/ID/plain/csi/volume.json"
	s := newScene(t)
	parent := s.Create(s.actor, "parent", btrlog.LogOptions{}).ID
	fork := s.Create(s.actor, "fork", btrlog.LogOptions{}).ID
	beside{description: `{"hidden": true}`}.store(t, s.Cluster, parent)
	beside{description: fmt.Sprintf(`{"hidden": true, "ancestors": ["parent/%v"]}`, parent)}.store(t, s.Cluster, fork)

	for i, deleted := range []string{"fork", "parent"} {
		cluster.Must(t, s.actor.Delete(t.Context(), deleted))
		_, err := s.actor.Sweep(t.Context(), fork)
		if left := keysBeside(t, s.Cluster, fork); err != nil || len(left) != 1-i {
			t.Errorf("after the deletion of the %s, %v is left: %v", deleted, left, err)
		}
	}
}

func TestTheNodesSweepWhatADeletionHasLeft(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, func(cfg *node.Config) { cfg.CollectEvery = 20 * time.Millisecond }, cluster.Three...)
	client := c.Client()
	kept := c.Create(client, "kept", btrlog.LogOptions{}).ID
	going.store(t, c, kept)

	// No node knows the second log, so only their walk can find its objects.
	for _, name := range []string{"opened", "unopened"} {
		id := c.Create(client, name, btrlog.LogOptions{}).ID
		if name == "opened" {
			cluster.Fill(t, c.Writer(client, name), 1)
		}
		going.store(t, c, id)
		staying.store(t, c, id)
		cluster.Must(t, client.Delete(t.Context(), name))
		c.Create(client, name, btrlog.LogOptions{})
		wait.For(t, "the sweep of the log that was "+name, func() bool {
			return slices.Equal(keysBeside(t, c, id), slices.Sorted(maps.Keys(staying)))
		})
	}
	if left := keysBeside(t, c, kept); len(left) != len(going) {
		t.Errorf("the live log has only %v left", left)
	}
}
