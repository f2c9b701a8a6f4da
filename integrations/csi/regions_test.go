package csi_test

import (
	"errors"
	"maps"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

func TestVolumesSwitchRegions(t *testing.T) {
	east := newRig(t)
	west := startRig(t)
	old := east.machine("m1")
	first := east.create("pvc-0", "")
	must(t, put(east.mount(old, first, "first"), "file", "from the east"))
	// A clone begins with a checkpoint, whose chunks its snapshot then shares.
	id := east.create("pvc-1", first)
	snapshot, err := east.snapshot("snapshot-1", id)
	must(t, err)

	ctx := cluster.Patient(t)
	options := mirror.Options{Logs: []string{"acme.pvc-1"}, Formats: []own.Format{mount.Format()}}
	_, err = mirror.Switch(ctx, east.Client(), west.Client(), options)
	if err == nil || !strings.Contains(err.Error(), "acme.snapshot-1") {
		t.Fatalf("a switch of a parent without its fork: %v", err)
	}
	options.Logs = nil
	_, err = mirror.Switch(ctx, east.Client(), west.Client(), options)
	must(t, err)

	wantRefusal(t, east.publish(ctx, old, id, "db"), codes.FailedPrecondition, "read-only")
	wantRefusal(t, east.delete(id), codes.FailedPrecondition, "read-only")
	m := west.machine("m1")
	wantContent(t, west.mount(m, id, "db"), "file", "from the east")
	must(t, m.unpublish(id, "db"))
	must(t, west.delete(id))
	wantContent(t, west.mount(m, west.create("pvc-2", snapshot), "restored"), "file", "from the east")
}

// listing returns a rig whose Secret also names the cluster of another.
func (r *rig) listing(name string, other *rig) *rig {
	secret := maps.Clone(r.secret)
	for _, file := range []string{"ca.crt", "tls.crt", "tls.key"} {
		secret["cluster."+name+"."+file] = other.secret[file]
	}
	secret["cluster."+name+".nodes"] = other.Address(cluster.Three[0]) + ", " + other.Address(cluster.Three[1]) + "\n"
	return r.as(secret)
}

func TestAClassOfTwoClustersFollowsItsVolumes(t *testing.T) {
	east := newRig(t)
	west := startRig(t)
	both := east.listing("west", west)
	m := east.machine("m1")
	id := both.create("pvc-0", "")
	must(t, put(both.mount(m, id, "db"), "file", "from the east"))

	ctx := cluster.Patient(t)
	options := mirror.Options{Formats: []own.Format{mount.Format()}}
	_, err := mirror.Switch(ctx, east.Client(), west.Client(), options)
	must(t, err)
	wait.For(t, "the running mount to end", func() bool { return m.condition(id) != "" })
	must(t, m.unpublish(id, "db"))

	dir := both.mount(m, id, "next")
	wantContent(t, dir, "file", "from the east")
	must(t, put(dir, "file", "from the west"))
	_, err = both.controller.ControllerExpandVolume(ctx, &spec.ControllerExpandVolumeRequest{
		VolumeId: id, Secrets: both.secret, CapacityRange: &spec.CapacityRange{RequiredBytes: 2 << 30},
	})
	must(t, err)
	snapshot, err := both.snapshot("snapshot-1", id)
	must(t, err)
	list, err := both.controller.ListSnapshots(ctx, &spec.ListSnapshotsRequest{Secrets: both.secret})
	if err != nil || len(list.GetEntries()) != 1 {
		t.Errorf("the snapshots are %v: %v", list, err)
	}
	must(t, m.unpublish(id, "next"))

	// What is new lies in the west, whose own driver can use it.
	restored := both.create("pvc-1", snapshot)
	wantContent(t, west.mount(west.machine("m1"), restored, "db"), "file", "from the west")
	empty := both.create("pvc-2", "")
	_, err = west.Client().Info(ctx, "acme.pvc-2")
	must(t, err)

	// The copy of a deleted volume outlasts a repeated call.
	for range 2 {
		must(t, errors.Join(both.delete(empty), both.delete(id)))
	}
	if _, err = west.Client().Info(ctx, "acme.pvc-2"); !errors.Is(err, btrlog.ErrDeleted) {
		t.Errorf("the deleted volume: %v", err)
	}
	_, err = east.Client().Info(ctx, "acme.pvc-0")
	must(t, err)
}

func TestAMistakeInTheClustersSparesARunningPod(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id, other := r.create("pvc-0", ""), r.create("pvc-1", "")
	dir := r.mount(m, id, "db")

	for key, complaint := range map[string]string{
		"cluster.west.node":   "unknown key",
		"cluster.../x.nodes":  "unknown key",
		"cluster.west.token":  "but not cluster.west.nodes",
		"cluster.local.nodes": "own cluster",
	} {
		wrong := r.as(maps.Clone(r.secret))
		wrong.secret[key] = "127.0.0.1:1"
		wantRefusal(t, wrong.delete(other), codes.FailedPrecondition, complaint)
		wantRefusal(t, wrong.publish(cluster.Patient(t), m, other, "new"), codes.FailedPrecondition, complaint)
		must(t, put(wrong.mount(m, id, "db"), "file", key))
		wantContent(t, dir, "file", key)
	}
	r.mount(m, other, "new")
}
