package csi_test

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

type parameters = map[string]string

// provision returns what Kubernetes keeps in a PersistentVolume.
func (r *rig) provision(name, source string, class parameters) *spec.Volume {
	r.t.Helper()
	order := r.order(name, source)
	order.Parameters = class
	reply, err := r.controller.CreateVolume(cluster.Patient(r.t), order)
	must(r.t, err)
	return reply.GetVolume()
}

// publishWith brings a volume's attributes, as a kubelet does.
func (r *rig) publishWith(m *machine, id, pod string, attributes parameters) error {
	request := r.publication(m, id, pod)
	maps.Copy(request.GetVolumeContext(), attributes)
	_, err := m.NodePublishVolume(cluster.Patient(r.t), request)
	return err
}

// mountWithCache returns the pod's directory, which must have the given page cache.
func (r *rig) mountWithCache(m *machine, v *spec.Volume, pod string, want mount.PageCache) string {
	r.t.Helper()
	must(r.t, r.publishWith(m, v.GetVolumeId(), pod, v.GetVolumeContext()))
	status, err := mount.ReadStatus(cluster.Patient(r.t), m.pod(pod))
	must(r.t, err)
	if status.PageCache != want {
		r.t.Errorf("pod %s has the page cache %q; want %q", pod, status.PageCache, want)
	}
	return m.pod(pod)
}

func TestEachVolumeHasThePageCacheOfItsOwnClass(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	source := r.provision("pvc-1", "", parameters{"pageCache": "reads", "syncWrites": "true"})
	must(t, put(r.mountWithCache(m, source, "db", mount.CacheReads), "file", "original"))
	snapshot, err := r.snapshot("snapshot-1", source.GetVolumeId())
	must(t, err)

	for _, c := range []struct {
		name, source string
		class        parameters
		want         mount.PageCache
	}{
		{"pvc-clone", source.GetVolumeId(), parameters{"pageCache": "writes"}, mount.CacheWrites},
		{"pvc-restored", snapshot, parameters{"pageCache": "reads"}, mount.CacheReads},
		{"pvc-off", snapshot, parameters{"pageCache": "off"}, mount.CacheNothing},
		{"pvc-default", source.GetVolumeId(), nil, mount.CacheNothing},
	} {
		v := r.provision(c.name, c.source, c.class)
		wantContent(t, r.mountWithCache(m, v, c.name, c.want), "file", "original")
	}
}

func TestCachedWritesOutlastThePluginAndThePod(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	v := r.provision("pvc-1", "", parameters{"pageCache": "writes"})
	f, err := os.Create(filepath.Join(r.mountWithCache(m, v, "db", mount.CacheWrites), "file"))
	must(t, err)
	_, err = f.WriteString("never synced")
	must(t, err)

	m.restart()
	r.mountWithCache(m, v, "db", mount.CacheWrites)
	must(t, f.Close())
	must(t, m.unpublish(v.GetVolumeId(), "db"))
	wantContent(t, r.mountWithCache(m, v, "next", mount.CacheWrites), "file", "never synced")

	must(t, m.unpublish(v.GetVolumeId(), "next"))
	must(t, r.delete(v.GetVolumeId()))
	r.wantNothingLeft(m)
}

func TestAWrongPageCacheIsRefused(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	id := r.provision("pvc-1", "", parameters{"syncWrites": "true"}).GetVolumeId()
	for value, text := range map[string]string{
		"":       `"off", "reads" or "writes"`,
		"read":   `pageCache: "read"`,
		"writes": "a class without syncWrites",
	} {
		order := r.order("pvc-2", id)
		order.Parameters = parameters{"pageCache": value, "syncWrites": "true"}
		wantRefusal(t, r.creating(order)(), codes.InvalidArgument, text)
		wantRefusal(t, r.publishWith(m, id, "db", parameters{"pageCache": value}), codes.InvalidArgument, text)
	}
	must(t, r.delete(id))
	r.wantNothingLeft(m)
}

func TestVolumesWorkWithTheLastRelease(t *testing.T) {
	r := newRig(t)
	r.SetLevel(release.Oldest)
	old, err := build.LastRelease()
	must(t, err)
	m := r.machine("m1")
	run := func(program string) {
		for _, p := range []*plugin{r.controller, m.plugin} {
			p.program = program
			p.restart()
		}
	}
	v := r.provision("pvc-1", "", parameters{"pageCache": "writes"})
	id := v.GetVolumeId()
	must(t, put(r.mountWithCache(m, v, "db", mount.CacheWrites), "file", "new"))
	r.dieBefore(describing, r.creating(r.order("pvc-2", id)))

	// The old release finishes that clone, changes the descriptor, and takes the daemon over.
	run(old)
	wantContent(t, r.mount(m, r.create("pvc-2", id), "clone"), "file", "new")
	_, err = r.controller.ControllerExpandVolume(cluster.Patient(t), &spec.ControllerExpandVolumeRequest{
		VolumeId: id, CapacityRange: &spec.CapacityRange{RequiredBytes: 2 << 30}, Secrets: r.secret,
	})
	must(t, err)
	r.mountWithCache(m, v, "db", mount.CacheWrites)
	must(t, m.unpublish(id, "db"))
	wantContent(t, r.mountWithCache(m, v, "db", mount.CacheWrites), "file", "new")
	must(t, put(m.pod("db"), "file", "old"))
	r.dieBefore(checkpointing, r.creating(r.order("pvc-3", id)))

	// The pod keeps its old daemon, and its replacement gets a new one.
	run("")
	r.mountWithCache(m, v, "db", mount.CacheWrites)
	must(t, m.unpublish(id, "db"))
	wantContent(t, r.mountWithCache(m, v, "db", mount.CacheWrites), "file", "old")
	wantContent(t, r.mount(m, r.create("pvc-3", id), "later"), "file", "old")
}

func TestAVolumeWithAFailedFileIsDegraded(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	v := r.provision("pvc-1", "", parameters{"pageCache": "writes"})
	f, err := os.Create(filepath.Join(r.mountWithCache(m, v, "db", mount.CacheWrites), "file"))
	must(t, err)
	_, err = f.WriteAt([]byte("too far"), v.GetCapacityBytes())
	must(t, err)

	if f.Close() == nil {
		t.Fatal("the volume has taken more than its capacity")
	}
	if got := m.condition(v.GetVolumeId()); got != "VolumeDegraded" {
		t.Errorf("the volume's condition is %q", got)
	}
}
