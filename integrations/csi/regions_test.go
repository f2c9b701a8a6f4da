package csi_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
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
	options := mirror.Options{Logs: []string{"acme.snapshot-1"}, Formats: []own.Format{mount.Format()}}
	_, err = mirror.Switch(ctx, east.Client(), west.Client(), options)
	if err == nil || !strings.Contains(err.Error(), "acme.pvc-1") {
		t.Fatalf("a switch of a fork without its parent: %v", err)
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
