package remote_test

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestATrialAsksForEachRightWhereItWasUsed(t *testing.T) {
	mount := new(remote.Rights)
	mount.Read("root/logs/db.json")
	mount.Wrote("root/logs/db.json")
	for i := range 100 {
		mount.Wrote(fmt.Sprintf("root/mount/1/%d/pages", i))
	}
	mount.Wrote("root/mount/1/checkpoint")
	mount.Removed("root/mount/1/checkpoint")

	for _, c := range []struct {
		denied faulty.Op
		prefix string
		passes bool
	}{
		{faulty.Delete, "root/logs/", true},
		{faulty.Get, "root/mount/", true},
		{faulty.Get, "root/logs/", false},
		{faulty.PutIfAbsent, "root/logs/", false},
		{faulty.PutIfAbsent, "root/mount/", false},
		{faulty.Delete, "root/mount/", false},
	} {
		candidate := faulty.New(memory.New(memory.Options{}), faulty.Config{})
		candidate.Add(faulty.Rule{Ops: c.denied, Prefix: c.prefix, Fault: faulty.Denied})
		if err := mount.Try(t.Context(), candidate); (err == nil) != c.passes {
			t.Errorf("without the right to %v in %s: %v", c.denied, c.prefix, err)
		}
	}
}

func TestATrialNeedsTheRightsThatWereUsed(t *testing.T) {
	reader, writer, node := new(remote.Rights), new(remote.Rights), new(remote.Rights)
	for _, r := range []*remote.Rights{reader, writer, node} {
		r.Listed("root/logs/")
		r.Read("root/cluster.json")
	}
	writer.Wrote("root/logs/a.json")
	node.Wrote("root/arch/1/2")
	node.Wrote("root/cluster.json")
	node.Removed("root/arch/1/2")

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
