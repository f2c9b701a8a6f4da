package csi_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// noise returns bytes that do not compress.
func noise(size int) string {
	data := make([]byte, size)
	rand.Read(data)
	return string(data)
}

func TestAWrongDeletionChangesNothing(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	ctx := cluster.Patient(t)
	id := r.create("pvc-1", "")
	l := startLoad(t, r.mount(m, id, "db"))
	before := l.commits.Load()
	snapshot, err := r.snapshot("snapshot-1", id)
	must(t, err)

	_, err = r.controller.DeleteSnapshot(ctx, &spec.DeleteSnapshotRequest{SnapshotId: id, Secrets: r.secret})
	wantRefusal(t, err, codes.FailedPrecondition, "it is a volume")
	_, err = r.controller.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: snapshot, Secrets: r.secret})
	wantRefusal(t, err, codes.FailedPrecondition, "it is a snapshot")
	wantRefusal(t, r.delete(id), codes.FailedPrecondition, "pod shop/db on m1 has it mounted")

	m.signal(t, syscall.SIGSTOP)
	wait.For(t, "a longer pause", func() bool {
		err := r.delete(id)
		wantRefusal(t, err, codes.FailedPrecondition, "pod shop/db on m1")
		return !strings.Contains(fmt.Sprint(err), "has it mounted")
	})
	m.signal(t, syscall.SIGCONT)
	_, logID, _ := strings.Cut(id, "/")
	must(t, r.delete("acme.snapshot-1/"+logID))

	l.advance()
	must(t, l.stop())
	must(t, m.unpublish(id, "db"))
	wantCommits(t, r.mount(m, id, "db"), l.commits.Load())
	wantCommits(t, r.mount(m, r.create("pvc-2", snapshot), "restored"), before)
}

func (r *rig) storedBytes() (size int64) {
	for after := ""; ; {
		page, err := r.Store.List(cluster.Patient(r.t), "", after, 1000)
		must(r.t, err)
		for _, object := range page.Objects {
			after = object.Key
			size += object.Size
		}
		if !page.More {
			return size
		}
	}
}

func TestADeletedVolumeKeepsOnlyWhatItsSnapshotsNeed(t *testing.T) {
	const small, large = 1 << 20, 16 << 20
	r := newRig(t)
	m := r.machine("m1")
	id := r.create("pvc-1", "")
	dir := r.mount(m, id, "db")
	kept := noise(small)
	must(t, put(dir, "kept", kept))
	early, err := r.snapshot("snapshot-early", id)
	must(t, err)
	must(t, put(dir, "between", noise(large)))
	late, err := r.snapshot("snapshot-late", id)
	must(t, err)
	must(t, put(dir, "after", noise(large)))
	must(t, m.unpublish(id, "db"))

	must(t, r.delete(id))
	wait.For(t, "the last file to go", func() bool { return r.storedBytes() < large+4*small })
	must(t, r.delete(late))
	wait.For(t, "the second file to go", func() bool { return r.storedBytes() < 4*small })
	wantContent(t, r.mount(m, r.create("pvc-2", early), "db"), "kept", kept)
}

func TestListsShowWhatCanBeUsed(t *testing.T) {
	r := newRig(t)
	ctx := cluster.Patient(t)
	want := []string{r.create("pvc-1", ""), r.create("pvc-2", ""), r.create("pvc-3", "")}
	r.as(r.tenant("other")).create("pvc-4", "")
	deleted := r.create("pvc-5", "")
	snapshot, err := r.snapshot("snapshot-1", deleted)
	must(t, err)
	must(t, r.delete(deleted))

	var got []string
	for request := (&spec.ListVolumesRequest{MaxEntries: 2}); ; {
		page, err := r.controller.ListVolumes(ctx, request)
		must(t, err)
		for _, entry := range page.GetEntries() {
			got = append(got, entry.GetVolume().GetVolumeId())
		}
		if request.StartingToken = page.GetNextToken(); request.StartingToken == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the volumes are %v; want %v", got, want)
	}

	for request, want := range map[*spec.ListSnapshotsRequest]string{
		{}:                        snapshot,
		{SnapshotId: snapshot}:    snapshot,
		{SourceVolumeId: deleted}: snapshot,
		{SourceVolumeId: want[0]}: "",
		{SnapshotId: want[0]}:     "",
	} {
		request.Secrets = r.secret
		page, err := r.controller.ListSnapshots(ctx, request)
		must(t, err)
		got = nil
		for _, entry := range page.GetEntries() {
			got = append(got, entry.GetSnapshot().GetSnapshotId())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("for id %q and source %q, the snapshots are %v", request.SnapshotId, request.SourceVolumeId, got)
		}
	}
}
