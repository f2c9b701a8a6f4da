package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node starts even if its disk has lost data. protocol.Shard decides what each damaged log needs.
// A log that lost its state value needs its metadata record. A log that lost committed records
// reads them from its other nodes. A few workers make these requests outside the shards' threads,
// and the shard stores the results.

const (
	// repairWorkers is the number of concurrent repair requests per node.
	repairWorkers = 2
	// repairTimeout bounds one request.
	repairTimeout = 10 * time.Second
	// repairPause is how long a worker pauses after an answer with records, so that the disk and
	// the other nodes have time to serve clients.
	repairPause = 20 * time.Millisecond
	// maxLossLines bounds the losses logged per shard at startup.
	maxLossLines = 10
)

// repairer holds the workers that make the requests for damaged logs.
type repairer struct {
	wants chan repairJob
	// forgetful means that a store may have lost whole logs before the node started.
	forgetful bool

	mu   sync.Mutex
	done []report.Repair // oldest first
}

// maxRepairs is how many repairs the status shows.
const maxRepairs = 20

func (m *repairer) note(r report.Repair) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.IndexFunc(m.done, func(o report.Repair) bool { return o.Log == r.Log && o.From == r.From }); i >= 0 {
		r.Records += m.done[i].Records
		m.done = slices.Delete(m.done, i, i+1)
	}
	if m.done = append(m.done, r); len(m.done) > maxRepairs {
		m.done = m.done[1:]
	}
}

func (m *repairer) status() []report.Repair {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.done)
}

type repairJob struct {
	thread *thread
	want   protocol.Want
}

// repairResult is the reply that a repair worker received.
type repairResult struct {
	log      protocol.LogID
	recorded *protocol.Recorded
	reply    *protocol.ReadReply
	peer     protocol.NodeID
	asOf     uint64 // see diskChanges
}

// repairLoop is one worker. It makes repair requests until ctx ends.
func (n *Node) repairLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case j := <-n.repairer.wants:
			n.repair(ctx, &j)
		}
	}
}

// recall restores the logs that this node has forgotten (D5). It does not wait for a client to use
// them, which could take months. During that time the logs would be one copy short, and the next
// disk failure would cost them another copy.
func (n *Node) recall(ctx context.Context) {
	for pause := time.Second; ; pause = min(2*pause, time.Hour) {
		asOf := n.changes.announced.Load()
		err := n.catalog.EachRecorded(ctx, func(log protocol.LogID, r protocol.Recorded) {
			if r.Installed != nil && slices.Contains(r.Installed.Settings.Peers, n.dir.Inc) {
				n.threads[n.owner(log)].notify(&repairResult{log: log, recorded: &r, asOf: asOf})
			}
		})
		if err == nil || ctx.Err() != nil {
			return
		}
		n.log.Repeat(slog.LevelWarn, "", "damaged disk: not all logs' records read, will be tried again", "error", err)
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// logLosses logs what the disks have lost. The operator does not have to do anything about it.
func (n *Node) logLosses() {
	for i, t := range n.threads {
		store := t.store.Load()
		losses := store.recovery.Losses
		if len(losses) == 0 && t.core.Loss() != store.Loss {
			n.cfg.Logger.Warn("damaged disk: the shard's store is gone, or is an older copy; its records are repaired "+
				"from the other nodes", "shard", i)
		}
		for _, l := range losses[:min(len(losses), maxLossLines)] {
			n.cfg.Logger.Warn("damaged disk: lost data is repaired from the other nodes", "shard", i,
				"loss", l.String())
		}
		if err := t.core.Corruption(); err != nil {
			n.cfg.Logger.Warn("damaged disk: unreadable records are repaired from the other nodes", "shard", i,
				"first", err)
		}
		if more := len(losses) - maxLossLines; more > 0 {
			n.cfg.Logger.Warn("damaged disk: more losses", "shard", i, "number", more)
		}
	}
}

// repair passes the pending repair requests to the workers. If the workers are busy, the shard
// repeats the requests later.
func (t *thread) repair(now protocol.Time) {
	m := &t.node.repairer
	for _, w := range t.core.Wants(now, cap(m.wants)-len(m.wants)) {
		select {
		case m.wants <- repairJob{t, w}:
		default:
			return
		}
	}
}

// repair makes one repair request. It does not report a failure to the shard, which retries anyway.
func (n *Node) repair(ctx context.Context, j *repairJob) {
	ctx, cancel := n.storeContext(ctx, repairTimeout)
	defer cancel()
	got := &repairResult{log: j.want.Log, asOf: n.changes.announced.Load()}
	var err error
	if j.want.Record {
		var r protocol.Recorded
		r, err = n.catalog.Recorded(ctx, j.want.Log)
		got.recorded = &r
	} else {
		got.reply, got.peer, err = n.readPeer(ctx, j.want.Peer, &j.want.Read)
	}
	if err != nil {
		n.log.Repeat(slog.LevelWarn, "", "damaged log not repaired, will be tried again", "log", j.want.Log.String(),
			"error", err)
		return
	}
	j.thread.notify(got)
	if got.reply != nil && len(got.reply.Records) > 0 {
		_ = retry.Sleep(ctx, repairPause) // ends early if the node stops or the request took too long
	}
}

// readPeer requests committed records from another node, as a reader does.
func (n *Node) readPeer(
	ctx context.Context, inc protocol.Incarnation, read *protocol.Read,
) (*protocol.ReadReply, protocol.NodeID, error) {
	id, address := n.watcher.address(inc)
	if address == "" {
		n.watcher.seek(inc, n.now())
		return nil, id, fmt.Errorf("no node is registered with incarnation %v", inc)
	}
	frame, err := wire.AppendFrame(nil, n.cluster, 0, read)
	if err != nil {
		return nil, id, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+MessagePath, bytes.NewReader(frame))
	if err != nil {
		return nil, id, err
	}
	req.Header.Set("Content-Type", wire.FrameMediaType)
	hostnet.ResendWhileWanted(req)
	resp, err := n.watcher.client.Do(req)
	if err != nil {
		return nil, id, err
	}
	defer resp.Body.Close()
	if resp.TLS != nil {
		if err := auth.CheckNode(resp.TLS, string(id)); err != nil {
			return nil, id, err
		}
	}
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
		return nil, id, fmt.Errorf("node %s: %s: %s", id, resp.Status, bytes.TrimSpace(text))
	}
	_, m, err := wire.ReadReply(timelimit.Metered(ctx, resp.Body), n.cluster)
	if err != nil {
		return nil, id, fmt.Errorf("node %s: %w", id, err)
	}
	reply, ok := m.(*protocol.ReadReply)
	if !ok || reply.Log != read.Log || reply.Incarnation != inc {
		return nil, id, fmt.Errorf("node %s sent an unexpected answer", id)
	}
	return reply, id, nil
}

// address returns the id and HTTP address of the node with an incarnation; both are empty if it is
// unknown.
func (w *watcher) address(inc protocol.Incarnation) (protocol.NodeID, string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.nodes {
		if w.nodes[i].Incarnation == inc {
			return w.nodes[i].ID, w.nodes[i].HTTP
		}
	}
	return "", ""
}

func (m *repairResult) about() protocol.LogID { return m.log }

// apply adds the result of a repair request to the shard's batch.
func (m *repairResult) apply(t *thread, now protocol.Time) {
	if m.asOf < t.change {
		return // the shard asks again
	}
	if m.recorded != nil {
		t.core.Recorded(m.log, *m.recorded)
		return
	}
	stored := t.core.Repair(now, m.reply)
	if stored == 0 {
		return
	}
	name := m.log.String()
	if l, ok := t.core.Log(m.log); ok && l.Settings.Name != "" {
		name = l.Settings.Name
	}
	t.node.repairer.note(report.Repair{Log: name, Records: stored, From: m.peer, At: time.Now()})
	t.node.log.Repeat(slog.LevelInfo, m.log.String(), "damaged records repaired", "log", name,
		"records", stored, "from",
		string(m.peer))
}
