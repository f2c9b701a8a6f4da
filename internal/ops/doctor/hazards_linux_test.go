package doctor

import (
	"testing"

	"github.com/btrlog/btrlog/internal/base/hazard"
)

func TestHazardsOfMounts(t *testing.T) {
	const mountinfo = `1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:50 / /ram rw - ramfs none rw
3 1 0:51 / /nfs rw - nfs4 server:/export rw
4 1 0:52 / /ssh rw - fuse.sshfs server: rw
5 1 0:53 / /fuse rw - fuse.other other rw
6 1 8:2 / /fast rw - ext4 /dev/sda2 rw,nobarrier
7 1 0:54 / /live rw - overlay overlay rw,lowerdir=/usr,upperdir=/ram/upper
8 1 0:55 / /container rw - overlay overlay rw,lowerdir=/usr,upperdir=/var/upper
`
	for dir, want := range map[string]map[sharing]hazard.Name{
		"/data":        {private: "", locked: ""},
		"/ram/a":       {private: hazard.Tmpfs, locked: hazard.Tmpfs},
		"/nfs/a":       {private: hazard.NFS, locked: hazard.NFS},
		"/ssh/a":       {private: hazard.NFS, locked: hazard.NFS},
		"/fuse/a":      {private: "", locked: hazard.NFS},
		"/fast/a":      {private: hazard.NoBarrier, locked: hazard.NoBarrier},
		"/live/a":      {private: hazard.Tmpfs, locked: hazard.Tmpfs},
		"/container/a": {private: "", locked: ""},
	} {
		m, _ := backingMount(mountinfo, dir)
		for use, name := range want {
			var got hazard.Name
			for _, f := range m.hazards(use) {
				got = f.Name
			}
			if got != name {
				t.Errorf("%s, shared %v: %q, want %q", dir, use, got, name)
			}
		}
	}
}
