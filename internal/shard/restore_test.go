package shard

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

func TestLongHistoryIsKeptInPieces(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 6})
	opt := options(disk, lst.Direct)
	opt.SegmentBytes = 8 << 20
	reopen := func(c *Core) *Core {
		t.Helper()
		if c != nil {
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
		}
		c, _, err := Open(testDir, opt, testInc, protocol.Rules{}, 1)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	c := reopen(nil)
	w := newWriter(testLog)
	var long protocol.History
	const entries, apart = 60_000, 1 << 34 // 420 kB
	for i := range entries {
		long = append(long, protocol.HistoryEntry{Epoch: protocol.Epoch(i + 1), Start: protocol.LSN(i+1) * apart})
	}
	w.hist = long[:len(long)-1]
	wantAck(t, do(t, c, w.activate(entries, entries*apart)), protocol.StatusOK)
	c = reopen(c)
	if n := c.pieces[testLog]; n < 10 {
		t.Fatalf("%d pieces", n)
	}
	if st, _ := c.Log(testLog); st.Activated != entries || st.Start != entries*apart {
		t.Fatalf("status: %+v", st)
	}
	// A history that was pruned: the surplus pieces go.
	w.hist = long[len(long)-1:]
	wantAck(t, do(t, c, w.activate(entries+1, (entries+5)*apart)), protocol.StatusOK)
	c = reopen(c)
	if len(c.pieces) != 0 {
		t.Fatalf("pieces after the history shrank: %v", c.pieces)
	}
	n := 0
	c.View().KVs(nil, func(key, value []byte) bool { n++; return true })
	if st, _ := c.Log(testLog); n != 2 || st.Activated != entries+1 {
		t.Fatalf("%d keys, status %+v", n, st)
	}
}

// A flipped byte of a record is "unknown" from the next start on, for that LSN alone; a copy of it
// heals the bytes.
func TestDamagedRecordIsUnknown(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 7})
	c := open(t, disk, lst.Buffered)
	w := start(t, c)
	do(t, c, w.append(4, 200), w.append(4, 200))
	behind := newWriter(8)
	do(t, c, behind.open(1), behind.activate(1, 1))
	for range 20 { // the next segment file: recovery does not walk over the first one
		do(t, c, behind.append(1, 100_000))
	}
	if err := c.Store().Snapshot(); err != nil {
		t.Fatal(err)
	}
	at, err := c.View().Locate(streamID(testLog, 1), 6)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := disk.List(testDir)
	if err != nil {
		t.Fatal(err)
	}
	flipped := false
	for _, name := range names {
		b, err := disk.ReadFile(testDir + "/" + name)
		if err == nil && int64(len(b)) > at.Offset && bytes.Contains(b, payload(testLog, 1, 6, 200)) {
			b[at.Offset+int64(at.Length)-3] ^= 0x40
			disk.WriteFile(testDir+"/"+name, b)
			flipped = true
		}
	}
	if !flipped {
		t.Fatal("record 6 not found in the store's files")
	}
	for range 3 { // the damage is noted once, however often the node starts
		c = open(t, disk, lst.Buffered)
		r := do(t, c, w.open(w.epoch+1)).Replies[0].Msg.(*protocol.OpenReply)
		w.epoch++
		want := []protocol.Range{{From: 6, To: 6}, {From: protocol.MaxLSN, To: protocol.MaxLSN}} // D7
		if !slices.Equal(r.Damaged, want) || len(r.Held) != 2 ||
			r.Held[0].To != 5 || r.Held[1].From != 7 {
			t.Fatalf("held %v, damaged %v", r.Held, r.Damaged)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	c = open(t, disk, lst.Buffered)
	one := newWriter(testLog)
	one.activate(1, 1)
	one.append(5, 200)
	copied := one.append(1, 200)
	copied.Kind, copied.Epoch = protocol.AppendCopy, w.epoch
	wantAck(t, do(t, c, copied), protocol.StatusOK)
	if got, err := c.View().Get(streamID(testLog, 1), 6, nil); err != nil ||
		!bytes.Contains(got, payload(testLog, 1, 6, 200)) {
		t.Fatalf("record 6 after a copy: %q, %v", got, err)
	}
}

// flipRecord closes a node's store, damages one copy of a record of testLog, and opens it again.
func flipRecord(t *testing.T, disk *vfs.Mem, c *Core, label protocol.Epoch, lsn protocol.LSN) *Core {
	t.Helper()
	filler := newWriter(protocol.LogID(100 + label))
	do(t, c, filler.open(1), filler.activate(1, 1))
	for range 20 { // the next segment file: recovery does not walk over the damaged one
		do(t, c, filler.append(1, 100_000))
	}
	if err := c.Store().Snapshot(); err != nil {
		t.Fatal(err)
	}
	at, err := c.View().Locate(streamID(testLog, label), uint64(lsn))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("%s/%08x.lst", testDir, at.Segment)
	b, err := disk.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	b[at.Offset+int64(at.Length)-3] ^= 0x40
	disk.WriteFile(name, b)
	return open(t, disk, lst.Direct)
}

// A record is damaged, the open of the next epoch repairs it, and the new copy is damaged, too. The
// node acknowledged that one, so the activation of that epoch does not make the record absent.
// Found by the simulator (seed 9692: S3).
func TestRecordThatIsLostTwiceIsNotAbsent(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 7})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	do(t, c, w.append(1, 200))
	c = flipRecord(t, disk, c, 1, 1)
	wantDamaged := func(when string) {
		t.Helper()
		if st, _ := c.Log(testLog); !slices.Equal(st.Damaged, []protocol.Range{{From: 1, To: 1}}) {
			t.Fatalf("%s: damaged %v", when, st.Damaged)
		}
	}
	wantDamaged("after the first loss")
	do(t, c, w.open(2))
	repair := newWriter(testLog)
	repair.epoch, repair.seg = 2, 1
	copied := repair.append(1, 200)
	copied.Kind = protocol.AppendRepair
	wantAck(t, do(t, c, copied), protocol.StatusOK)
	c = flipRecord(t, disk, c, 2, 1)
	wantDamaged("after the second loss")
	wantAck(t, do(t, c, w.activate(2, 1)), protocol.StatusOK)
	wantDamaged("after the activation")
}

// A record that is damaged, and archived by others, is not held: nothing names its label when the
// log is dropped. Its segment file must go all the same, or a node with a disk budget stays full
// for ever.
func TestDamagedRecordLeavesItsFile(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 15})
	c := open(t, disk, lst.Buffered)
	w := start(t, c)
	do(t, c, w.append(1, 200))
	wantAck(t, do(t, c, w.activate(2, 2)), protocol.StatusOK)
	do(t, c, w.append(1, 200))
	archived := func(log protocol.LogID, label protocol.Epoch, first, last protocol.LSN) {
		c.Archived(1, log, []protocol.ArchivedObject{{Label: label, First: first, Last: last, CLSN: last}})
	}
	archived(testLog, 1, 1, 1)
	filler := newWriter(8)
	do(t, c, filler.open(1), filler.activate(1, 1))
	for range 20 { // the next segment file: recovery does not walk over the first one
		do(t, c, filler.append(1, 100_000))
	}
	if err := c.Store().Snapshot(); err != nil {
		t.Fatal(err)
	}
	at, err := c.View().Locate(streamID(testLog, 1), 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("%s/%08d.lst", testDir, at.Segment)
	b, err := disk.ReadFile(name)
	if err != nil || !bytes.Contains(b, payload(testLog, 1, 1, 200)) {
		t.Fatalf("record 1 is not in %s: %v", name, err)
	}
	b[at.Offset+int64(at.Length)-3] ^= 0x40
	disk.WriteFile(name, b)

	c = open(t, disk, lst.Buffered)
	if st, _ := c.Log(testLog); st.ArchivedThrough != 1 || st.DroppedThrough != 0 || st.Highest != 2 {
		t.Fatalf("after the restart: %+v", st)
	}
	c.Release(1, 1<<40)
	commit(t, c)
	if !c.View().Has(streamID(testLog, 1), 1) {
		t.Fatal("record 1 is gone before its log is dropped that far")
	}
	archived(testLog, 2, 2, 2)
	archived(8, 1, 1, filler.next-1)
	for range 2 { // what is dropped in one round is trimmed in the next at the latest
		c.Release(1, 0)
		commit(t, c)
	}
	if got := c.Store().Stats(); got.Records != 0 || got.ReclaimableFrom != got.Active {
		t.Fatalf("all is archived and dropped, and %d records hold the files from %d of %d",
			got.Records, got.ReclaimableFrom, got.Active)
	}
	if n, err := c.Store().Reclaim(); err != nil || n == 0 {
		t.Fatalf("reclaimed %d files: %v", n, err)
	}
}

// A void record that a restart found is held by nobody: nothing names its label when the log is
// dropped. It must go with its log all the same. Its label is not empty when the record becomes
// void, since a repair has just told the node of records that it had archived and dropped. Found by
// the simulator (seed 2726: L3).
func TestVoidRecordLeavesItsFileAfterARestart(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 17})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	dropped := w.append(2, 50)
	do(t, c, dropped)
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 1, First: 1, Last: 2, CLSN: 2}})
	c.Release(1, 0)
	commit(t, c)
	do(t, c, w.append(1, 50)) // LSN 3, which the next writer's history voids
	do(t, c, w.open(2))
	again := *dropped
	again.Epoch, again.Kind = 2, protocol.AppendCopy
	wantAck(t, do(t, c, &again), protocol.StatusOK)
	wantAck(t, do(t, c, w.activate(2, 3)), protocol.StatusOK)
	do(t, c, w.append(1, 50))
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}

	c = open(t, disk, lst.Direct)
	if !c.View().Has(streamID(testLog, 1), 3) {
		t.Fatal("there is no void record to leave")
	}
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 2, First: 3, Last: 3, CLSN: 3}})
	for range 2 { // what is dropped in one round is trimmed in the next at the latest
		c.Release(1, 0)
		commit(t, c)
	}
	if st, _ := c.Log(testLog); st.DroppedThrough != 3 {
		t.Fatalf("dropped through %d, want 3", st.DroppedThrough)
	}
	if got := c.Store().Stats().Records; got != 0 {
		t.Fatalf("the log is dropped, and the store has %d of its records", got)
	}
}

// So many states at once that they do not fit into one commit, and with them a record.
func TestStatesOfABatchMayBeLarge(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 16})
	opt := options(disk, lst.Direct)
	opt.SegmentBytes = 12 << 20
	c, _, err := Open(testDir, opt, testInc, protocol.Rules{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	const entries, apart = 46_000, 1 << 34
	var history protocol.History
	for i := range entries { // 320 kB
		history = append(history, protocol.HistoryEntry{Epoch: protocol.Epoch(i + 1), Start: protocol.LSN(i+1) * apart})
	}
	const logs = 60
	for log := protocol.LogID(1); log <= logs; log++ {
		w := newWriter(log)
		w.hist = history
		c.Step(1, 5, w.activate(entries+1, (entries+1)*apart))
		c.Step(1, 5, w.append(1, 100))
	}
	a := commit(t, c)
	if len(a.Acks) != 2*logs {
		t.Fatalf("%d acknowledgements", len(a.Acks))
	}
	disk = disk.Crash()
	opt.FS = disk
	if c, _, err = Open(testDir, opt, testInc, protocol.Rules{}, 1); err != nil {
		t.Fatal(err)
	}
	for _, st := range c.Logs() {
		if st.Activated != entries+1 || st.Highest != (entries+1)*apart {
			t.Fatalf("status after a crash: %+v", st)
		}
	}
	if n := len(c.Logs()); n != logs {
		t.Fatalf("%d logs", n)
	}
}

func TestDamageListJoinsWhatIsTooMuch(t *testing.T) {
	m := protocol.NewShard(testInc, protocol.Rules{})
	var out protocol.Out
	m.Step(1, 1, newWriter(testLog).open(1), &out)
	d := damageList{log: testLog, above: 10}
	for lsn := protocol.LSN(3 * maxDamage); lsn > 0; lsn -= 3 {
		d.add(1, lsn, nil)
	}
	for lsn := protocol.LSN(1 << 40); lsn < 1<<40+100; lsn++ {
		d.add(1, lsn, nil)
	}
	d.reportTo(m)
	st, _ := m.Log(testLog)
	if len(st.Damaged) == 0 || len(st.Damaged) > maxDamage {
		t.Fatalf("%d ranges", len(st.Damaged))
	}
	covered := func(lsn protocol.LSN) bool {
		for _, r := range st.Damaged {
			if r.From <= lsn && lsn <= r.To {
				return true
			}
		}
		return false
	}
	for lsn := protocol.LSN(12); lsn <= 3*maxDamage; lsn += 3 {
		if !covered(lsn) {
			t.Fatalf("LSN %d cannot be read and is not called unknown", lsn)
		}
	}
	if covered(9) || !covered(1<<40+99) || covered(1<<39) {
		t.Fatalf("ranges %v", st.Damaged[len(st.Damaged)-1])
	}
}

func TestRecordsWithoutStateAreRefused(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 8})
	s, _, err := lst.Open(testDir, options(disk, lst.Direct))
	if err != nil {
		t.Fatal(err)
	}
	var b lst.Batch
	b.Put(ownerKey, []byte{0, 0, 0, 0, 0, 0, 0x0a, 0xbc})
	b.Append(streamID(9, 1), 1, []byte{16, 0, 0, 0, 'x'})
	if _, err := s.Commit(&b, lst.Forced); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Open(testDir, options(disk, lst.Direct), testInc, protocol.Rules{}, 1); err == nil ||
		!strings.Contains(err.Error(), "no state value") {
		t.Fatalf("a store whose promises are gone: %v", err)
	}
	// The store was closed all the same.
	if s, _, err = lst.Open(testDir, options(disk, lst.Direct)); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestStoreOfAnotherDirectoryIsRefused(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 13})
	c, report, err := Open(testDir, options(disk, lst.Direct), testInc, protocol.Rules{}, 1)
	if err != nil || !report.Created {
		t.Fatalf("created %v, %v", report.Created, err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Open(testDir, options(disk, lst.Direct), testInc+1, protocol.Rules{}, 1); err == nil ||
		!strings.Contains(err.Error(), testInc.String()) {
		t.Fatalf("another incarnation: %v", err)
	}
	// An empty store is not a new one.
	if _, report, err = Open(testDir, options(disk, lst.Direct), testInc, protocol.Rules{}, 1); err != nil ||
		report.Created {
		t.Fatalf("opened again: created %v, %v", report.Created, err)
	}
}

func TestEmptyStreamsAreSwept(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 14})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	for e := protocol.Epoch(2); e < 6; e++ {
		a := w.append(4, 50)
		last := a.Last()
		do(t, c, a)
		c.Archived(1, testLog, []protocol.ArchivedObject{{Label: w.epoch, First: last - 3, Last: last, CLSN: last}})
		c.Release(1, 0)
		commit(t, c)
		wantAck(t, do(t, c, w.activate(e, last+1)), protocol.StatusOK)
	}
	do(t, c, w.append(2, 50))
	gone := newWriter(8)
	do(t, c, gone.open(1), gone.activate(1, 1), gone.append(3, 50),
		&protocol.Drop{Log: 8, Epoch: 2, Incarnation: testInc})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	c = open(t, disk, lst.Direct)
	if got := c.Store().Stats().Streams; got != 1 {
		t.Fatalf("%d streams, one has records", got)
	}
	if st, _ := c.Log(testLog); st.Highest != 18 || st.Activated != 5 || st.ArchivedThrough != 16 {
		t.Fatalf("status: %+v", st)
	}
}

// Within one batch a label is voided, and written again after that: both must end up as the machine
// believes (SH3).
func TestOrderWithinABatch(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 9})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	first := w.append(3, 60)
	do(t, c, first)
	// Epoch 2 starts at 1 and voids everything; then epoch 3 repairs LSN 1 under its own label, and
	// epoch 2's record 2 is written and dropped.
	w2 := newWriter(testLog)
	w2.hist = w.hist
	c.Step(1, 5, w2.activate(2, 2)) // voids 2 and 3 of label 1, keeps 1
	c.Step(1, 5, w2.append(2, 60))  // 2, 3 at label 2
	w3 := newWriter(testLog)
	w3.hist = w2.hist
	c.Step(1, 5, w3.open(3))
	repair := newWriter(testLog)
	repair.activate(3, 2)
	r := repair.append(1, 60)
	r.Kind = protocol.AppendRepair
	c.Step(1, 5, r)                 // 2 at label 3
	c.Step(1, 5, w3.activate(3, 2)) // voids label 2 altogether
	c.Step(1, 5, w3.append(1, 60))  // 2 at label 3: held by the repair
	a := commit(t, c)
	for i, want := range []protocol.Status{
		protocol.StatusOK, protocol.StatusOK, protocol.StatusOK, protocol.StatusOK, protocol.StatusOK,
	} {
		if got := a.Acks[i].Ack.Status; got != want {
			t.Fatalf("acknowledgement %d is %v", i, got)
		}
	}
	for range 2 {
		got := read(t, c, testLog, 1, 10, 1<<20)
		if len(got.Records) != 2 || got.Records[0].Label != 1 || got.Records[1].Label != 3 || got.Records[1].LSN != 2 ||
			len(got.Damaged) != 0 {
			t.Fatalf("records %+v, damaged %v", got.Records, got.Damaged)
		}
		if _, ok := c.View().Stat(streamID(testLog, 2)); ok {
			t.Fatal("label 2 was voided and is still in the store")
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		c = open(t, disk, lst.Direct)
	}
}

// An activation empties a label, and in the same batch a copy comes back under it.
func TestCopyBehindAnEmptiedLabel(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 17})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	var as []*protocol.Append
	for range 8 {
		as = append(as, w.append(1, 60))
	}
	do(t, c, as[4], as[5], as[6], as[7]) // 5 to 8
	w2 := newWriter(testLog)
	w2.hist = w.hist
	c.Step(1, 5, w2.activate(2, 5)) // voids them all
	c.Step(1, 5, w2.open(3))
	as[2].Kind, as[2].Epoch = protocol.AppendCopy, 3
	c.Step(1, 5, as[2]) // 3 at label 1
	wantAck(t, commit(t, c), protocol.StatusOK)
	for range 2 {
		got := read(t, c, testLog, 1, 10, 1<<20)
		if len(got.Records) != 1 || got.Records[0].LSN != 3 || got.Records[0].Label != 1 || len(got.Damaged) != 0 {
			t.Fatalf("records %+v, damaged %v", got.Records, got.Damaged)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		c = open(t, disk, lst.Direct)
	}
}

// A repair that is sent again for what was archived and dropped meanwhile is acknowledged: the
// archive has it.
func TestRepairBelowTheTrimPoint(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 10})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	a := w.append(10, 60)
	do(t, c, a)
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 1, First: 1, Last: 10, CLSN: 10}})
	c.Release(1, 0)
	commit(t, c)
	if st, _ := c.View().Stat(streamID(testLog, 1)); st.Count != 0 {
		t.Fatalf("%d records after the release", st.Count)
	}
	do(t, c, newWriter(testLog).open(2))
	a.Kind, a.Epoch = protocol.AppendCopy, 2
	wantAck(t, do(t, c, a), protocol.StatusOK)
}

func TestFillLimits(t *testing.T) {
	c := open(t, vfs.NewMem(vfs.MemOptions{Seed: 11}), lst.Direct)
	w := start(t, c)
	do(t, c, w.append(10, 1000), w.append(1, 40_000), w.append(1, 10))
	size := protocol.EncodedSize(1000)
	for _, tc := range []struct {
		max, records int
		through      protocol.LSN
	}{
		{1, 1, 1},
		{size, 1, 1},
		{size + 1, 2, 2},
		{3 * size, 3, 3},
		{10 * size, 10, 10},
		{10*size + 1, 11, 11},
		{1 << 20, 12, protocol.MaxLSN},
	} {
		r := read(t, c, testLog, 1, protocol.MaxLSN, tc.max)
		if len(r.Records) != tc.records || r.Through != tc.through {
			t.Fatalf("limit %d: %d records through %d, want %d through %d",
				tc.max, len(r.Records), r.Through, tc.records, tc.through)
		}
	}
	datagram := func(from protocol.LSN, maxBytes int) *protocol.ReadReply {
		a := do(t, c, &protocol.Read{Log: testLog, From: from, To: protocol.MaxLSN, Raw: true})
		FillDatagram(c.View(), &a.Replies[0], maxBytes)
		r := a.Replies[0].Msg.(*protocol.ReadReply)
		total := 0
		for _, rec := range r.Records {
			total += RunBytes + protocol.EncodedSize(len(rec.Data))
		}
		if total > maxBytes {
			t.Fatalf("limit %d: %d bytes", maxBytes, total)
		}
		return r
	}
	if r := datagram(1, 3500); len(r.Records) != 3 || r.Through != 3 {
		t.Fatalf("datagram: %d records through %d", len(r.Records), r.Through)
	}
	if r := datagram(11, 3500); len(r.Records) != 0 || r.Through != 10 {
		t.Fatalf("datagram at a large record: %d records through %d", len(r.Records), r.Through)
	}
	if r := datagram(12, 3500); len(r.Records) != 1 || r.Through != protocol.MaxLSN {
		t.Fatalf("datagram at the end: %d records through %d", len(r.Records), r.Through)
	}
}

func TestSource(t *testing.T) {
	c := open(t, vfs.NewMem(vfs.MemOptions{Seed: 12}), lst.Direct)
	w := start(t, c)
	do(t, c, w.append(20, 100))
	do(t, c, &protocol.Watermark{Log: testLog, Epoch: 1, Incarnation: testInc, CLSN: 20, Sealed: 20})
	var segs []protocol.Segment
	c.Flushable(1, func(s protocol.Segment) { segs = append(segs, s) })
	if len(segs) != 1 || !segs[0].Complete || segs[0].First != 1 || segs[0].Last != 20 {
		t.Fatalf("flushable: %+v", segs)
	}
	src := NewSource(c.View(), segs[0])
	n := protocol.LSN(0)
	for src.Next() {
		n++
		if r := src.Record(); r.LSN != n || !bytes.Equal(r.Data, payload(testLog, 1, n, 100)) {
			t.Fatalf("record %d is %+v", n, r)
		}
	}
	if n != 20 || src.Err() != nil {
		t.Fatalf("%d records, %v", n, src.Err())
	}
	late := NewSource(c.View(), segs[0])
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 1, First: 1, Last: 20, CLSN: 20}})
	commit(t, c)
	for late.Next() {
	}
	if !errors.Is(late.Err(), ErrGone) {
		t.Fatalf("a segment whose records were dropped: %v", late.Err())
	}
}
