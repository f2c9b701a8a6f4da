package main

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
)

// wantRecords runs 'log cat', which must print exactly the records of a range.
func (s *site) wantRecords(arguments string, from, to btrlog.LSN) {
	s.T.Helper()
	want := ""
	for lsn := from; lsn <= to; lsn++ {
		want += string(rig.Payload(lsn)) + "\n"
	}
	if got := s.do("log cat --lines " + arguments); got != want {
		s.T.Errorf("log cat %s prints %q, want LSN %d to %d", arguments, got, from, to)
	}
}

func TestCatLastAndCount(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	ctx := rig.Patient(t)
	const most = "18446744073709551615"
	s.Create(s.client, "a", btrlog.LogOptions{})
	s.wantRecords("a --last 3 --count 2", 1, 0)
	w := s.Writer(s.client, "a")
	s.wantRecords("a --last 3", 1, 0)

	rig.Must(t, w.Archive(ctx, rig.Fill(t, w, 7)))
	_, _, err := w.AppendBatch(ctx, [][]byte{rig.Payload(8), rig.Payload(9), rig.Payload(10)})
	rig.Must(t, err)
	rig.Must(t, w.Sync(ctx, 10))
	for flags, want := range map[string][2]btrlog.LSN{
		"--last 1": {10, 10}, "--last 5": {6, 10}, "--last 9": {2, 10}, "--last 10": {1, 10}, "--last 11": {1, 10},
		"--count 1": {1, 1}, "--count 9": {1, 9}, "--count 10": {1, 10}, "--count 11": {1, 10},
		"--last " + most:           {1, 10},
		"--from 4 --count " + most: {4, 10},
		"--from 4 --count 2":       {4, 5},
		"--from 9 --last 5":        {9, 10},
		"--to 6 --last 2":          {5, 6},
		"--to 2 --count 5":         {1, 2},
		"--last 5 --count 2":       {6, 7},
	} {
		s.wantRecords("a "+flags, want[0], want[1])
	}
	s.wantCode(2, "log cat a --last 0", "--last")
	s.wantCode(2, "log cat a --count 0", "--count")
	s.wantCode(2, "log cat a --last -1", "--last", "must be more than 0")
	s.wantCode(2, "log cat a --count x", "--count", "a whole number is needed")

	rig.Must(t, w.Trim(ctx, 8))
	s.wantRecords("a --last 5", 8, 10)
	s.wantRecords("a --count 2", 8, 9)
	s.wantCode(1, "log cat a --from 7 --last 1", "--from 7 was removed")
	rig.Must(t, w.Trim(ctx, 11))
	s.wantRecords("a --last 5", 1, 0)
}

func TestCatLastReportsALostEnd(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	w := s.settled("a", 5)
	rig.Must(t, w.Close(rig.Patient(t)))
	log := s.Reader(s.client, "a").ID()
	rig.Must(t, s.client.Discard(rig.Patient(t), "a", log, btrlog.LostRange{From: 4, To: 5}))

	s.wantCode(1, "log cat a --lines --last 3", "record 3\n", "printed: LSN 3")
	s.wantRecords("a --count 3", 1, 3)
}

func TestCatLastDecrypts(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	file := rig.NewKeyFile(t)
	keys, err := btrlog.LoadKeyRing(file)
	rig.Must(t, err)
	s.client = s.Client(func(cfg *btrlog.Config) { cfg.Keys = keys })
	s.settled("a", 5)

	s.wantRecords(fmt.Sprintf("a --key-file %s --last 2", file), 4, 5)
	s.wantCode(1, "log cat a --last 2", "nothing was printed")
}
