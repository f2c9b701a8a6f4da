package remote_test

import (
	"testing"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestATrialNeedsTheRightsThatWereUsed(t *testing.T) {
	reader, writer, node := new(remote.Rights), new(remote.Rights), new(remote.Rights)
	for _, r := range []*remote.Rights{reader, writer, node} {
		r.Listed("root/logs/")
		r.Read("root/cluster.json")
	}
	writer.Wrote("root/logs/a.json")
	node.Wrote("root/arch/1/2")
	node.Wrote("root/cluster.json")
	node.Removed()

	for _, c := range []struct {
		denied               faulty.Op
		reader, writer, node bool // the trial passes
	}{
		{denied: faulty.List},
		{denied: faulty.Get},
		{denied: faulty.PutIfAbsent, reader: true},
		{denied: faulty.Delete, reader: true, writer: true},
		{denied: faulty.Head, reader: true, writer: true, node: true},
	} {
		for rights, passes := range map[*remote.Rights]bool{reader: c.reader, writer: c.writer, node: c.node} {
			objects := memory.New(memory.Options{})
			candidate := faulty.New(objects, faulty.Config{})
			candidate.Add(faulty.Rule{Ops: c.denied, Prefix: "root/", Fault: faulty.Denied})
			for range 2 {
				if err := rights.Try(t.Context(), candidate); (err == nil) != passes {
					t.Errorf("%+v without the right to %v: %v", rights, c.denied, err)
				}
			}
			left := 0
			for range objstore.All(t.Context(), objects, "") {
				left++
			}
			if left > 1 || left == 1 && c.denied != faulty.Delete {
				t.Errorf("%+v without the right to %v leaves %d objects", rights, c.denied, left)
			}
		}
	}
}
