package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// appendJob repeatedly opens a log and appends one record, like 'btrlog log append' in a cron job.
// It has three nodes and an object store, with no delays between them.
type appendJob struct {
	t     *testing.T
	store *memory.Store
	cat   *meta.Catalog
	cores map[protocol.NodeID]*shard.Core
	log   protocol.LogID
	nodes protocol.Ensemble
	next  protocol.LSN
	// objects are archived objects that the nodes do not know of yet.
	objects []protocol.ArchivedObject
	now     protocol.Time
	asked   int // messages of the latest open, and their answers
}

func newAppendJob(t *testing.T) *appendJob {
	r := rand.New(rand.NewPCG(1, 2))
	j := &appendJob{t: t, store: memory.New(memory.Options{}), cores: map[protocol.NodeID]*shard.Core{}, next: 1}
	var err error
	j.cat, err = meta.New(j.store, meta.Config{Root: "job", Random: r.Uint64,
		Now:   func() time.Time { return time.Unix(1, 0) },
		Sleep: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	log, err := j.cat.Create(t.Context(), "job", meta.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	j.log = log.Record.ID
	for i, name := range []protocol.NodeID{"a", "b", "c"} {
		m := protocol.Member{Node: name, Incarnation: protocol.Incarnation(i + 1)}
		core, _, err := shard.Open("/"+string(name),
			lst.Options{FS: vfs.NewMem(vfs.MemOptions{}), Mode: lst.Buffered, SegmentBytes: 1 << 20, Inline: true,
				Random: func(p []byte) {
					for k := range p {
						p[k] = byte(k + i)
					}
				}}, m.Incarnation, protocol.Rules{}, 1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := core.Close(); err != nil {
				t.Error(err)
			}
		})
		j.nodes, j.cores[name] = append(j.nodes, m), core
	}
	return j
}

// step hands a message to a node and returns what it answers, as it is after the commit.
func (j *appendJob) step(node protocol.NodeID, m protocol.Request) (out []protocol.Reply) {
	core := j.cores[node]
	core.Step(j.now, 0, m)
	a, err := core.Commit(j.now)
	if err != nil {
		j.t.Fatal(err)
	}
	for i := range a.Acks {
		ack := a.Acks[i].Ack
		out = append(out, &ack)
	}
	for i := range a.Replies {
		shard.FillReply(core.View(), &a.Replies[i], 1<<20)
		out = append(out, a.Replies[i].Msg)
	}
	return out
}

// run is one run of the job: a takeover, one record on all nodes, and its watermark.
func (j *appendJob) run() {
	j.now += protocol.Millisecond
	raised, err := j.cat.RaiseEpoch(j.t.Context(), "job", meta.Raise{Nonce: j.cat.Nonce()})
	if err != nil {
		j.t.Fatal(err)
	}
	rec := raised.Record
	op, err := protocol.NewOpener(protocol.OpenerConfig{Log: j.log, Epoch: rec.Epoch, Recorded: j.nodes, Qw: 2,
		History: rec.History, Target: j.nodes, TargetQw: 2,
		Settings: protocol.Settings{Name: "job", Window: 4, SegmentBytes: protocol.MinSegmentBytes},
		Deadline: j.now + second})
	if err != nil {
		j.t.Fatal(err)
	}
	op.Start(j.now)
	j.asked = 0
	for op.Result() == nil {
		for _, s := range op.Sends(nil) {
			j.asked++
			for _, answer := range j.step(s.To, s.Msg) {
				op.Handle(j.now, answer)
			}
		}
		if in := op.PendingInstall(); in != nil {
			id, _, err := j.cat.PutEnsemble(j.t.Context(), in.Ensemble)
			if err == nil {
				_, err = j.cat.Install(j.t.Context(), "job",
					meta.Install{Owner: rec.Owner(), Ensemble: id, Start: in.Start, Floor: in.History.Floor()})
			}
			op.Installed(j.now, err)
		}
		if op.Err() != nil {
			j.t.Fatalf("LSN %d: %v", j.next, op.Err())
		}
	}
	if r := op.Result().Config; r.Tail != j.next-1 {
		j.t.Fatalf("takeover %d found the tail %d, and LSN %d was written", r.Epoch, r.Tail, j.next-1)
	}
	for _, m := range j.nodes {
		for _, msg := range []protocol.Request{
			&protocol.Append{Log: j.log, Epoch: rec.Epoch, Label: rec.Epoch, Incarnation: m.Incarnation,
				First: j.next, Count: 1, SegStart: j.next,
				Block: protocol.AppendRecord(nil, fmt.Appendf(nil, "run %d", j.next), false)},
			&protocol.Watermark{Log: j.log, Epoch: rec.Epoch, Incarnation: m.Incarnation, CLSN: j.next, Sealed: j.next},
		} {
			if a, ok := j.step(m.Node, msg)[0].(*protocol.Ack); !ok || a.Status != protocol.StatusOK {
				j.t.Fatalf("LSN %d at %s: %+v", j.next, m.Node, a)
			}
		}
	}
	j.objects = append(j.objects, protocol.ArchivedObject{Label: rec.Epoch, First: j.next, Last: j.next, CLSN: j.next})
	j.next++
}

// archive tells the nodes that all that was written is in the store, and lets them drop what they
// need not keep.
func (j *appendJob) archive() {
	for _, core := range j.cores {
		core.Archived(j.now, j.log, j.objects)
		core.Release(j.now+second, 0)
		if _, err := core.Commit(j.now); err != nil {
			j.t.Fatal(err)
		}
		if _, err := core.Store().Reclaim(); err != nil {
			j.t.Fatal(err)
		}
	}
	j.objects = nil
}

// jobSize is what a run of the job costs and leaves behind.
type jobSize struct {
	entries, record, streams, state, asked int
}

func (j *appendJob) size() (s jobSize) {
	rec, err := j.cat.Load(j.t.Context(), "job")
	if err != nil {
		j.t.Fatal(err)
	}
	body, _, err := objstore.ReadAll(j.t.Context(), j.store, "job/logs/job.json", 1<<30)
	if err != nil {
		j.t.Fatal(err)
	}
	s.entries, s.record, s.asked = len(rec.Record.History), len(body), j.asked
	for _, core := range j.cores {
		v := core.View()
		v.Streams(nil, func(lst.StreamID) bool { s.streams++; return true })
		v.KVs(binary.BigEndian.AppendUint64([]byte{'s'}, uint64(j.log)),
			func(_, value []byte) bool { s.state += len(value); return true })
	}
	return s
}

// A job that opens the log for each record: after thousands of takeovers, the next one costs what
// it cost after a few hundred, and leaves nothing behind.
func TestTakeoversLeaveNothingBehind(t *testing.T) {
	j := newAppendJob(t)
	runs := func(n int) jobSize {
		for range n {
			if j.run(); j.next%10 == 0 {
				j.archive()
			}
		}
		j.archive()
		return j.size()
	}
	few := runs(protocol.DefaultHistoryLimit + 64)
	many := runs(3000 - protocol.DefaultHistoryLimit - 64)
	t.Logf("after hundreds of takeovers %+v, after thousands %+v", few, many)
	if many.entries > protocol.DefaultHistoryLimit || many.streams > few.streams+3 || many.asked > few.asked ||
		many.record > 2*few.record || many.state > 2*few.state {
		t.Errorf("after hundreds of takeovers %+v, after thousands %+v", few, many)
	}
}

// No history entry can be dropped while archiving is stalled. The history shrinks once it resumes.
func TestTakeoversWithoutArchive(t *testing.T) {
	j := newAppendJob(t)
	const n = 3 * protocol.DefaultHistoryLimit
	for range n {
		j.run()
	}
	if s := j.size(); s.entries != n {
		t.Errorf("%d takeovers, nothing archived, and the record lists %d", n, s.entries)
	}
	j.archive()
	j.run()
	if s := j.size(); s.entries != protocol.DefaultHistoryLimit/2 {
		t.Errorf("all is archived, and the record lists %d takeovers", s.entries)
	}
}
