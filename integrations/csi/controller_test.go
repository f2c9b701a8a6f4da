package csi_test

import (
	"io"
	"maps"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

func TestASnapshotOutlivesItsVolume(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	before := l.commits.Load()
	snapshot, err := r.snapshot("snapshot-1", id)
	must(t, err)
	l.advance()
	must(t, l.stop())
	must(t, m.unpublish(id, "db"))
	must(t, r.delete(id))

	wantRefusal(t, r.publish(cluster.Patient(t), m, id, "db"), codes.NotFound, "no volume")
	wantRefusal(t, r.publish(cluster.Patient(t), m, snapshot, "db"), codes.InvalidArgument, "is a snapshot")
	restored := r.create("pvc-2", snapshot)
	must(t, r.delete(snapshot))
	wantCommits(t, r.mount(m, restored, "db"), before)
	must(t, m.unpublish(restored, "db"))
	must(t, r.delete(restored))
	r.wantNothingLeft(m)
}

func TestARefusedDeletionHidesNothing(t *testing.T) {
	r := newRig(t)
	id := r.create("pvc-1", "")
	log, _, _ := strings.Cut(id, "/")
	protection := btrlog.Hold{Name: "protect", From: btrlog.BeyondEnd}
	must(t, r.Client().SetHold(t.Context(), log, protection))
	if err := r.delete(id); err == nil || !strings.Contains(err.Error(), "protects the log") {
		t.Fatalf("the deletion of a protected volume ends with %v", err)
	}

	m := r.machine("m1")
	r.mount(m, id, "db")
	must(t, m.unpublish(id, "db"))
	must(t, r.Client().ReleaseHold(t.Context(), log, protection))
	must(t, r.delete(id))
	r.wantNothingLeft(m)
}

func TestASnapshotOfADeadMachineHasAllCommits(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	m.signal(t, syscall.SIGKILL)
	if l.end() == nil {
		t.Fatal("the load has not noticed")
	}
	wantCommits(t, r.mount(m, r.create("pvc-2", id), "clone"), l.commits.Load())
}

func TestOtherModesAreRefused(t *testing.T) {
	r := newRig(t)
	type request = *spec.CreateVolumeRequest
	for text, change := range map[string]func(request){
		"one writer": func(o request) {
			o.VolumeCapabilities[0].AccessMode.Mode = spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
		},
		"no block device":    func(o request) { o.VolumeCapabilities[0].AccessType = &spec.VolumeCapability_Block{} },
		"leave fsType out":   func(o request) { o.VolumeCapabilities[0].GetMount().FsType = "ext4" },
		"mount option":       func(o request) { o.VolumeCapabilities[0].GetMount().MountFlags = []string{"suid"} },
		"the parameters are": func(o request) { o.Parameters = map[string]string{"keep": "1h"} },
		"such as 0s":         func(o request) { o.Parameters = map[string]string{"keepFor": "7"} },
		"meteor":             func(o request) { o.Parameters = map[string]string{"survive": "meteor"} },
	} {
		order := r.order("pvc-1", "")
		change(order)
		_, err := r.try(order)
		wantRefusal(t, err, codes.InvalidArgument, text)
	}
	// Kubernetes gives up on InvalidArgument, but a Secret can be mended.
	order := r.order("pvc-1", "")
	order.Parameters = map[string]string{"encrypted": "true"}
	_, err := r.try(order)
	wantRefusal(t, err, codes.FailedPrecondition, "needs a key file")
	r.wantNothingLeft(r.machine("m1"))
}

func TestTheClassShapesTheLog(t *testing.T) {
	r := newRig(t)
	order := r.order("pvc-1", "")
	order.Parameters = map[string]string{"survive": string(btrlog.SurviveNode), "keepFor": "2d"}
	_, err := r.try(order)
	must(t, err)
	info, err := r.Client().Info(cluster.Patient(t), "acme.pvc-1")
	must(t, err)
	if info.Options.Survive != btrlog.SurviveNode || info.Mark.Kind != "mount" {
		t.Errorf("the log has the options %+v and the mark %+v", info.Options, info.Mark)
	}
	order.Parameters["keepFor"] = "2h"
	_, err = r.try(order)
	wantRefusal(t, err, codes.AlreadyExists, "another size, source or class")
}

func TestTenantsAreApart(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	must(t, put(r.mount(m, id, "db"), "file", "private"))
	must(t, m.unpublish(id, "db"))

	other := r.as(r.tenant("other"))
	_, cloned := other.try(other.order("pvc-2", id))
	_, snapped := other.snapshot("snapshot-1", id)
	for _, err := range []error{cloned, snapped, other.delete(id), other.publish(cluster.Patient(t), m, id, "thief")} {
		wantRefusal(t, err, codes.PermissionDenied, "in the Secret")
	}
	if same := other.create("pvc-1", ""); !strings.HasPrefix(same, "other.pvc-1/") {
		t.Errorf("the other tenant's volume is %s", same)
	}
	inline := r.publication(m, id, "thief")
	inline.VolumeContext["csi.storage.k8s.io/ephemeral"] = "true"
	_, err := m.NodePublishVolume(cluster.Patient(t), inline)
	wantRefusal(t, err, codes.InvalidArgument, "cannot name a volume itself")
	wantContent(t, r.mount(m, id, "db"), "file", "private")
}

func TestEncryptionAndNewKeys(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	keys := cluster.NewKeyFile(t)
	r.secret["keys"] = content(t, keys)
	encrypted := func(name, source string) string {
		order := r.order(name, source)
		order.Parameters = map[string]string{"encrypted": "true"}
		id, err := r.try(order)
		must(t, err)
		return id
	}
	id := encrypted("pvc-1", "")
	must(t, put(r.mount(m, id, "db"), "old", "the first confidence"))
	_, err := encrypt.PrepareFile(keys, time.Now())
	must(t, err)
	_, err = encrypt.RotateFile(keys, time.Now())
	must(t, err)
	r.secret["keys"] = content(t, keys)
	must(t, put(r.mount(m, id, "db"), "new", "the second confidence"))

	_, err = r.try(r.order("pvc-2", id))
	wantRefusal(t, err, codes.InvalidArgument, "both or neither")
	clone := encrypted("pvc-2", id)
	wrong := r.as(maps.Clone(r.secret))
	wrong.secret["keys"] = content(t, cluster.NewKeyFile(t))
	wantRefusal(t, wrong.publish(cluster.Patient(t), m, clone, "clone"), codes.FailedPrecondition, "key")
	wantContent(t, r.mount(m, clone, "clone"), "old", "the first confidence")
	wantContent(t, m.pod("clone"), "new", "the second confidence")

	r.ArchiveAll()
	for _, key := range r.keys() {
		body, _, err := r.Store.Get(cluster.Patient(t), key, objstore.Range{})
		must(t, err)
		text, err := io.ReadAll(body)
		must(t, err)
		if strings.Contains(string(text), "confidence") {
			t.Errorf("%s is not encrypted", key)
		}
	}
}

func TestRenewedCredentialsReachTheDaemon(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	// The nodes return with another authority, so the daemon needs the Secret's new content.
	r.CA = authtest.New()
	for _, node := range cluster.Three {
		r.Stop(node)
	}
	for _, node := range cluster.Three {
		r.Start(node)
	}
	wait.For(t, "the report", func() bool { return m.condition(id) == "VolumeWaits" })
	r.as(r.tenant("acme")).mount(m, id, "db")
	l.advance()
	must(t, l.stop())
}

func TestVolumesWorkAfterARestoreOfTheBucket(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	must(t, put(r.mount(m, id, "db"), "file", "archived"))
	snapshot, err := r.snapshot("snapshot-1", id)
	must(t, err)
	must(t, m.unpublish(id, "db"))
	r.ArchiveAll()
	older := r.CopyBucket()
	must(t, put(r.mount(m, id, "db"), "file", "lost"))
	late := r.create("pvc-late", "")
	m.powerOff(t)
	r.LoseDisks(cluster.Three...)
	r.RestoreBucket(older)
	r.AcceptLoss(cluster.Three...)

	wantRefusal(t, r.publish(cluster.Patient(t), m, late, "late"), codes.NotFound, "no volume")
	must(t, r.delete(late))
	wantContent(t, r.mount(m, r.create("pvc-2", id), "clone"), "file", "archived")
	wantContent(t, r.mount(m, r.create("pvc-3", snapshot), "restored"), "file", "archived")
	wantContent(t, r.mount(m, id, "db"), "file", "archived")
	must(t, put(m.pod("db"), "file", "new"))
	wantContent(t, r.mount(m, r.create("pvc-4", id), "later"), "file", "new")
}
