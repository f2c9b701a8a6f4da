//go:build linux

package main

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	btrnode "github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Two nodes have the same records; a bit flips on each, in records that are far from each other.
func TestFlippedBitsHitDifferentRecords(t *testing.T) {
	t.Run("many", func(t *testing.T) { testFlips(t, 8*farApart, farApart) })
	t.Run("few", func(t *testing.T) { testFlips(t, farApart, leastApart) })
}

func testFlips(t *testing.T, records, apart int) {
	var dirs []string
	for range 2 {
		dir := t.TempDir()
		dirs = append(dirs, dir)
		b := make([]byte, 100)
		for n := range uint64(records) {
			b = append(append(b, makeRecord(n, 20+int(n%300))...), 0xff, 1, 2, 3)
		}
		if err := os.MkdirAll(filepath.Join(dir, "a/shard-0"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "a/shard-0", "00000001.lst"), b, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := flipBits(rand.New(rand.NewPCG(1, 1)), dirs); err != nil {
		t.Fatal(err)
	}
	var damaged []int
	for _, dir := range dirs {
		b, err := os.ReadFile(filepath.Join(dir, "a/shard-0", "00000001.lst"))
		if err != nil {
			t.Fatal(err)
		}
		whole := map[uint64]bool{}
		for _, p := range findRecords(b) {
			whole[p.number] = true
		}
		for n := range uint64(records) {
			if !whole[n] {
				damaged = append(damaged, int(n))
			}
		}
	}
	if len(damaged) != 2 || max(damaged[0]-damaged[1], damaged[1]-damaged[0]) < apart {
		t.Errorf("damaged are %v", damaged)
	}
}

func TestTheNewestFileGoes(t *testing.T) {
	dir := t.TempDir()
	for f, content := range map[string][]byte{"a/shard-0/00000001.lst": makeRecord(1, 100),
		"a/shard-0/00000002.lst": makeRecord(2, 100),
		"a/shard-0/00000003.lst": make([]byte, 100)} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, f)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, f), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for i, f := range []string{"a/shard-0/00000001.lst", "a/shard-0/00000002.lst", "a/shard-0/00000003.lst"} {
		at := time.Unix(1000+int64(i), 0)
		if err := os.Chtimes(filepath.Join(dir, f), at, at); err != nil {
			t.Fatal(err)
		}
	}
	if err := removeNewest(dir); err != nil {
		t.Fatal(err)
	}
	if files, err := segmentFiles(dir); err != nil || len(files) != 2 ||
		slices.ContainsFunc(files, func(f string) bool { return filepath.Base(f) == "00000002.lst" }) {
		t.Errorf("left are %v, %v", files, err)
	}
}

// Only what no other node can send is left to the next writer of a log.
func TestDamageInANodesStatus(t *testing.T) {
	logs := []btrnode.LogStatus{
		{Name: "whole", Committed: 10},
		{Name: "deleted", Deleted: true, Unsure: true},
		{Name: "record", Committed: 10, Damaged: []protocol.Range{{From: 7, To: 7}, {From: 11, To: 12}}},
		{Name: "end", Committed: 10, Damaged: []protocol.Range{{From: 11, To: 20}}},
		{Name: "doubt", Committed: 10, DoubtFrom: 11},
		{Name: "promise", Unsure: true},
	}
	got, err := damageOf(&btrnode.Status{Detail: []btrnode.ShardStatus{{Logs: logs[:3]}, {Logs: logs[3:]}}})
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, d := range got {
		if d.open != (d.log == "end") {
			t.Errorf("%s: open at the end is %v", d.text, d.open)
		}
		names = append(names, d.log)
	}
	if !slices.Equal(names, []string{"record", "end", "doubt", "promise"}) {
		t.Errorf("damaged are %v", names)
	}
	if _, err := damageOf(&btrnode.Status{Detail: []btrnode.ShardStatus{{Problem: "no answer"}}}); err == nil {
		t.Error("a shard that did not answer is taken for whole")
	}
}
