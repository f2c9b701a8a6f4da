package archiver

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// fixture is a planner on a real shard. It collects the jobs; nobody carries them out.
type fixture struct {
	*Planner
	t    *testing.T
	core *shard.Core
	jobs []Job
	room int // jobs that are taken at most until drain
	pack bool
}

const self = protocol.Incarnation(9)

func newFixture(t *testing.T, cfg Config) *fixture {
	t.Helper()
	core, _, err := shard.Open("/s", lst.Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 3}), Mode: lst.Direct,
		SegmentBytes: 4 << 20, Inline: true},
		self, protocol.Rules{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := core.Close(); err != nil {
			t.Error(err)
		}
	})
	return &fixture{Planner: New(cfg, core), t: t, core: core, room: 64}
}

// tick lets the planner plan, in a world in which all nodes live.
func (f *fixture) tick(now protocol.Time) {
	world := World{Monitor: func(protocol.Incarnation, protocol.Time) {},
		Written: uint64(f.core.Store().Stats().WrittenBytes)}
	f.pack = f.Tick(now, world, func(j Job) bool {
		if len(f.jobs) == f.room {
			return false
		}
		f.jobs = append(f.jobs, j)
		return true
	}) || f.pack
}

// drain takes the jobs.
func (f *fixture) drain() []Job {
	jobs := f.jobs
	f.jobs = nil
	return jobs
}

func (f *fixture) commit(now protocol.Time) {
	f.t.Helper()
	if _, err := f.core.Commit(now); err != nil {
		f.t.Fatal(err)
	}
}

// done is the report of a range of one record that the store has.
func done(k Key) Report {
	return Report{Key: k, Objects: []protocol.ArchivedObject{{Label: k.Label, First: k.First, Last: k.First,
		CLSN: k.First}}}
}

// packed says that a pack of another node holds one record.
func packed(log protocol.LogID, lsn protocol.LSN) Report {
	r := done(Key{Log: log, Label: 1, First: lsn})
	r.Key, r.Outcome = Key{Log: log}, Learned
	return r
}

// logWriter writes to one log of a fixture, at epoch 1.
type logWriter struct {
	f    *fixture
	log  protocol.LogID
	set  protocol.Settings
	next protocol.LSN
	seg  protocol.LSN
	off  uint64
}

// write opens a log.
func (f *fixture) write(log protocol.LogID, set protocol.Settings) *logWriter {
	set.Name, set.Window, set.SegmentBytes, set.Qw = "orders-"+log.String(), 8, 1<<20, 2
	f.core.Step(1, 1, &protocol.Open{Log: log, Epoch: 1, Req: 1, Name: set.Name})
	f.core.Step(1, 1, &protocol.Activate{Log: log, Epoch: 1, Incarnation: self, Start: 1,
		History: protocol.History{{Epoch: 1, Start: 1}}, Settings: set})
	return &logWriter{f: f, log: log, set: set, next: 1, seg: 1}
}

// append writes a record of so many bytes; lost says that it does not arrive.
func (w *logWriter) append(now protocol.Time, size int, lost bool) {
	data := make([]byte, size)
	a := &protocol.Append{Log: w.log, Epoch: 1, Label: 1, Incarnation: self, First: w.next, Count: 1, SegStart: w.seg,
		SegOff: w.off,
		Block:  protocol.AppendRecord(nil, data, false)}
	w.off += uint64(protocol.EncodedSize(size))
	w.next++
	if !lost {
		w.f.core.Step(now, 1, a)
	}
}

// segment writes a record that is a segment.
func (w *logWriter) segment(now protocol.Time, size int) {
	w.seg, w.off = w.next, 0
	w.append(now, size, false)
}

// committed says that all is committed, and up to sealed takes no more records.
func (w *logWriter) committed(now protocol.Time, sealed protocol.LSN) {
	w.f.core.Step(now, 1, &protocol.Watermark{Log: w.log, Epoch: 1, Incarnation: self, CLSN: w.next - 1,
		Sealed: sealed})
}
