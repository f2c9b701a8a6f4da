package report

import (
	"cmp"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
	ours "github.com/btrlog/btrlog/metrics"
)

// The metrics of a node. docs/METRICS.md is written from this table.
var (
	mInfo = gauge("btrlog_node_info", "1",
		"Always 1. The labels give the node's identity, disk write mode and release.", "node",
		"incarnation", "cluster", "zone", "durability", "version")
	mUp        = gauge("btrlog_node_uptime_seconds", "seconds", "Time since the node started.")
	mLive      = gauge("btrlog_node_healthy", "1", "1 if /healthz reports ok.")
	mRdy       = gauge("btrlog_node_ready", "1", "1 if /readyz reports ok.")
	mStoreLost = gauge("btrlog_node_store_lost", "1",
		"1 if the object store does not belong to the node's cluster, or has lost objects of it.")
	mShrd = gauge("btrlog_shard_answers", "1",
		"1 if the shard replied to this scrape. Otherwise its gauges show their last known values.", "shard")

	mContested = gauge("btrlog_node_contested_files", "files",
		"Saved files of committed records whose LSNs a later writer has taken, by state: unchecked, or replaced if "+
			"the log has other records or none.", "state")

	mUnread = counter("btrlog_node_dropped_messages_total", "messages",
		"Log messages that were dropped, because the reader of standard error did not keep up or was gone.")

	mRequests = counter("btrlog_node_requests_total", "requests", "Requests that the shard processed, by kind.",
		"shard", "request")
	mRefusals = counter("btrlog_node_refusals_total", "requests", "Requests that were refused, by kind and reason.",
		"shard", "request", "reason")
	mAppend = &ours.Desc{
		Name:   "btrlog_node_append_seconds",
		Kind:   ours.Distribution,
		Unit:   "seconds",
		Labels: []string{"shard", "stage", "durability"},
		Help: "Append latency by stage: building the batch (apply), committing it (write) and queuing the acks " +
			"(reply). " +
			"The durability label is memory if every log in the batch allows acks before the data is on disk.",
	}
	mRecords     = counter("btrlog_node_records_total", "records", "Records written.", "shard")
	mRecordBytes = counter("btrlog_node_record_bytes_total", "bytes", "Total size of the records written.", "shard")
	mCommits     = counter("btrlog_node_commits_total", "commits", "Commits of the shard's store, "+
		"either forced to the device (disk) or not forced (memory).", "shard", "durability")
	mPromises = counter("btrlog_node_promises_total", "promises",
		"Promises made. Each promise raises the lowest epoch that the node accepts for a log.", "shard")
	mFencings = counter("btrlog_node_fencings_total", "promises",
		"Promises that fenced a writer that was active on this node.", "shard")
	mActivations = counter("btrlog_node_activations_total", "activations", "Epochs that were activated.", "shard")

	mLogs = gauge("btrlog_node_logs", "logs",
		"Logs in the shard, by state: active, promised (not yet activated) or deleted.", "shard", "state")
	mDamaged = gauge("btrlog_node_damaged_logs", "logs",
		"Logs with unrepaired damage on this node's disk.", "shard")
	mRepaired = counter("btrlog_node_repaired_records_total", "records",
		"Damaged records that were restored from other nodes.", "shard")
	mHeld        = gauge("btrlog_node_held_records", "records", "Number of record copies stored in the shard.", "shard")
	mUncommitted = gauge("btrlog_node_uncommitted_records", "records",
		"Distance from the watermark to the highest stored LSN, summed over all logs.", "shard")
	mLag = gauge("btrlog_node_watermark_lag_records", "records",
		"Largest distance from the watermark to the highest stored LSN in any log.", "shard")
	mUnarchived = gauge("btrlog_node_unarchived_records", "records",
		"Number of record copies that are not known to be archived.", "shard")
	mUnarchBytes = gauge("btrlog_node_unarchived_bytes", "bytes",
		"Approximate size of the record copies that are not known to be archived.", "shard")
	mFlushLag = gauge("btrlog_node_flush_lag_seconds", "seconds",
		"Age of the oldest record that is not known to be archived.", "shard")

	mInbox = gauge("btrlog_node_inbox_requests", "requests",
		"Queued requests that arrived over HTTP or were forwarded by another shard.", "shard")
	mInboxBytes = gauge("btrlog_node_inbox_bytes", "bytes",
		"Approximate memory used by the requests in the shard's inbox.", "shard")
	mWaiting = gauge("btrlog_node_waiting_requests", "requests",
		"Requests that wait because their log has used its share of a batch.", "shard")
	mCredit = gauge("btrlog_node_credit_bytes", "bytes",
		"What each client may have in flight to a crowded shard; 0 if the shard is not crowded.", "shard")
	mParked     = gauge("btrlog_node_parked_reads", "requests", "Reads that wait for the watermark to rise.", "shard")
	mFlushQueue = gauge("btrlog_node_flush_queue", "segments",
		"Segments that are being archived or are waiting for a flush worker.")
	mFlushDue = gauge("btrlog_node_flush_pending", "segments",
		"Ranges of committed records that are not yet archived, including those not yet due.")
	mFlushes = counter("btrlog_node_flushes_total", "segments",
		"Attempts to archive a segment, by outcome: written, found (already in the store) or failed.", "outcome")
	mCollected = counter("btrlog_node_collected_total", "events", "Archive garbage collection events: "+
		"objects removed (deleted), trim points moved by retention (expired), logs that a round could not finish "+
		"(failed), and nonexistent or fully deleted logs that the node dropped (forgotten).", "event")
	mPacks = counter("btrlog_node_packs_total", "events", "Packs that this node has written, merged, "+
		"or deleted after a merge. A pack is an object with short record ranges from many logs. "+
		"The series with event=stretches counts those ranges.", "event")
	mHandovers = counter("btrlog_node_handovers_total", "events", "Attempts to hand a busy log over to a less "+
		"busy shard of this node, by outcome: done, or aborted with the log still in its shard.", "outcome")
	mHandoverBytes = counter("btrlog_node_handover_bytes_total", "bytes", "Records that handovers have copied.")

	mHTTP      = gauge("btrlog_node_http_requests", "requests", "HTTP messages currently being served.")
	mHTTPBytes = gauge("btrlog_node_http_bytes", "bytes", "Memory used by the bodies of HTTP messages in progress.")
	mHTTPTotal = counter("btrlog_node_http_requests_total", "requests", "Messages over HTTP, by outcome.", "outcome")

	mBudget = gauge("btrlog_node_disk_budget_bytes", "bytes",
		"The shard's share of the disk budget; 0 means no limit.", "shard")
	mMemory = gauge("btrlog_node_memory_budget_bytes", "bytes",
		"Capacity of the shard's cache of recent records. Older records are read from disk.", "shard")
	mUsed = gauge("btrlog_node_disk_used_bytes", "bytes",
		"Preallocated size of the shard's segment files.", "shard")
	mFiles       = gauge("btrlog_node_segment_files", "files", "Segment files in use.", "shard")
	mReclaimable = gauge("btrlog_node_reclaimable_files", "files",
		"Segment files that contain no live data and can be dropped.", "shard")
	mPayload = gauge("btrlog_node_payload_bytes", "bytes",
		"Size of the records in the shard's store, including archived records not yet dropped.", "shard")
	mStreams = gauge("btrlog_node_streams", "streams",
		"Streams of the shard's store: one for each log and epoch with records.", "shard")
	mSpare = gauge("btrlog_node_spare_file", "1", "1 if the next segment file is preallocated.", "shard")
	mFull  = gauge("btrlog_node_disk_reserve_only", "1",
		"1 if appends are refused because the disk budget, or the disk, is used up.", "shard")
	mFullChanges = counter("btrlog_node_disk_full_changes_total", "changes",
		"Number of times that the shard ran out of disk space or resumed accepting appends.", "shard")
	mWritten = counter("btrlog_node_disk_written_bytes_total", "bytes",
		"Bytes written to segment files, with padding and index.", "shard")
	mSyncs     = counter("btrlog_node_disk_syncs_total", "syncs", "Syncs of segment files.", "shard")
	mSnapshots = counter("btrlog_node_snapshots_total", "snapshots", "Index snapshots taken.", "shard")
	mDropped   = counter("btrlog_node_dropped_files_total", "files", "Segment files dropped.", "shard")

	mDatagrams = counter("btrlog_node_datagrams_total", "datagrams",
		"UDP datagrams received, sent or dropped. Drops are counted by reason.", "shard", "event")
	mCalls = counter("btrlog_node_system_calls_total", "calls", "System calls by the shard's thread: poll, "+
		"receive, send and write. Each commit counts as one write.",
		"shard", "call")
	mPerAppend = gauge("btrlog_node_system_calls_per_append", "calls", "Average system calls per append request "+
		"since startup, including calls made while idle. Before the first append, this is the total number of calls.",
		"shard")
	mForwarded = counter("btrlog_node_forwarded_total", "requests",
		"Requests forwarded to the shard that owns their log.", "shard")
	mLost = counter("btrlog_node_unanswered_total", "requests", "Requests that got no reply. "+
		"The request was malformed, it was rolled back for lack of space, or the reply did not fit in a datagram.",
		"shard")

	mRSS      = gauge("process_resident_memory_bytes", "bytes", "Resident memory of the process.")
	mExpected = gauge("btrlog_node_memory_expected_bytes", "bytes",
		"Expected upper bound on resident memory: the memory budget plus the overhead listed in docs/OPERATIONS.md.")
	mHeap     = gauge("go_memstats_heap_inuse_bytes", "bytes", "Memory used by heap objects.")
	mGCs      = counter("btrlog_node_gc_cycles_total", "cycles", "Go garbage collection cycles.")
	mGCPauses = counter("btrlog_node_gc_pause_seconds_total", "seconds",
		"Total time that Go garbage collection has paused the process, including the shards.")
	mGCLongest = gauge("btrlog_node_gc_pause_longest_seconds", "seconds",
		"Longest pause of the last 256 garbage collections.")
	mGoroutines = gauge("go_goroutines", "goroutines", "Goroutines.")
)

// Descs describes all metrics of a node, in output order.
var Descs = slices.Concat([]*ours.Desc{mInfo, mUp, mLive, mRdy, mStoreLost, mUnread, mContested, mShrd,
	mRequests, mRefusals, mAppend, mRecords, mRecordBytes, mCommits, mPromises, mFencings, mActivations,
	mLogs, mDamaged, mRepaired, mHeld, mUncommitted, mLag, mUnarchived, mUnarchBytes, mFlushLag, mInbox, mInboxBytes,
	mWaiting, mCredit, mParked, mFlushQueue, mFlushDue, mFlushes, mCollected, mPacks, mHandovers,
	mHandoverBytes, mHTTP, mHTTPBytes,
	mHTTPTotal, mBudget, mMemory, mUsed, mFiles, mReclaimable, mPayload, mStreams, mSpare, mFull, mFullChanges,
	mWritten, mSyncs, mSnapshots, mDropped, mDatagrams, mCalls, mPerAppend, mForwarded, mLost,
	mRSS, mExpected, mHeap, mGCs, mGCPauses, mGCLongest, mGoroutines}, alertDescs, securityDescs, storecount.Descs,
	healDescs, zoneDescs, protectionDescs, []*ours.Desc{mFindings}, mirrorDescs)

func gauge(name, unit, help string, labels ...string) *ours.Desc {
	return &ours.Desc{Name: name, Kind: ours.Gauge, Unit: unit, Help: help, Labels: labels}
}

func counter(name, unit, help string, labels ...string) *ours.Desc {
	return &ours.Desc{Name: name, Kind: ours.Counter, Unit: unit, Help: help, Labels: labels}
}

// scrapeTimeout bounds how long a scrape waits for the shards. A hung shard must not block the
// metrics that reveal the problem.
const scrapeTimeout = 500 * time.Millisecond

// Metrics returns the node's current metrics.
func (rep *Reporter) Metrics() []ours.Family {
	var l ours.List
	// Sample first, so that the node's counts are no older than the shards'.
	var samples []*shardSample
	serving := rep.host.Snapshot(Vitals).Serving()
	if serving {
		samples = rep.sampleShards()
	}
	v := rep.host.Snapshot(Everything)
	l.Add(mUp, v.Uptime.Seconds())
	l.Add(mLive, truth(len(unhealthy(v)) == 0))
	l.Add(mRdy, truth(len(rep.unready(v)) == 0))
	l.Add(mStoreLost, truth(v.StoreLost != nil || len(v.MissingObjects) > 0))
	l.Add(mUnread, float64(v.DroppedMessages))
	l.Add(mContested, float64(len(v.UncheckedFiles)), "unchecked")
	l.Add(mContested, float64(len(v.ReplacedFiles)), "replaced")
	addProcessMetrics(&l, v)
	for _, c := range v.Requests {
		c.Collect(&l)
	}
	l.Add(storecount.Failing, v.StoreFailing.Seconds())
	if !serving {
		return l.Families()
	}
	l.Add(mInfo, 1, string(rep.cfg.ID), v.Identity.Incarnation, v.Identity.Cluster, rep.cfg.Zone, rep.cfg.Durability,
		release.Version)
	addWorkMetrics(&l, v)
	rep.addSecurityMetrics(&l, v)
	addZoneMetrics(&l, &v.Zones)
	rep.addHealMetrics(&l, v)
	for i, p := range samples {
		rep.shards[i].addMetrics(&l, v, p)
	}
	rep.addAlertMetrics(&l, v)
	rep.addProtectionMetrics(&l, v)
	rep.addMirrorMetrics(&l)
	return l.Families()
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// addWorkMetrics adds the metrics of the flusher, the collector, the packer and the HTTP server.
func addWorkMetrics(l *ours.List, v *Snapshot) {
	l.Add(mFlushQueue, float64(v.FlushWaiting+v.Flush.Running))
	l.Add(mFlushDue, float64(v.Flush.Pending))
	l.Add(mFlushes, float64(v.Flush.Archive.Flushed), "written")
	l.Add(mFlushes, float64(v.Flush.Archive.Found), "found")
	l.Add(mFlushes, float64(v.Flush.Failed), "failed")
	l.Add(mCollected, float64(v.Collect.Deleted), "deleted")
	l.Add(mCollected, float64(v.Collect.Expired), "expired")
	l.Add(mCollected, float64(v.Collect.Failed), "failed")
	l.Add(mCollected, float64(v.Forgotten), "forgotten")
	l.Add(mHandovers, float64(v.HandedOver), "done")
	l.Add(mHandovers, float64(v.HandoversAborted), "aborted")
	l.Add(mHandoverBytes, float64(v.HandoverBytes))
	l.Add(mPacks, float64(v.Pack.Packs), "written")
	l.Add(mPacks, float64(v.Pack.Packed), "stretches")
	l.Add(mPacks, float64(v.Pack.Merged), "merged")
	l.Add(mPacks, float64(v.Pack.Deleted), "deleted")
	l.Add(mHTTP, float64(v.HTTP.Running))
	l.Add(mHTTPBytes, float64(v.HTTP.Bytes))
	l.Add(mHTTPTotal, float64(v.HTTP.Served), "served")
	l.Add(mHTTPTotal, float64(v.HTTP.Refused), "refused")
	l.Add(mHTTPTotal, float64(v.HTTP.Malformed), "malformed")
	l.Add(mHTTPTotal, float64(v.HTTP.Timeouts), "timeout")
}

// UnarchivedByTenant returns the unarchived bytes of each tenant in each shard, if
// Host.CapsTenants. A shard that does not reply in time counts with its last sample. The maps must
// not be changed.
func (rep *Reporter) UnarchivedByTenant() (shards []map[string]uint64) {
	for i, s := range rep.sampleShards() {
		if s = cmp.Or(s, rep.shards[i].metrics.last.Load()); s != nil {
			shards = append(shards, s.unarchived)
		}
	}
	return shards
}

// sampleShards samples all shards concurrently. A sample is nil if its shard did not reply in time.
func (rep *Reporter) sampleShards() (samples []*shardSample) {
	answers := make([]chan *shardSample, len(rep.shards))
	for i, t := range rep.shards {
		c := make(chan *shardSample, 1) // the shard never waits for the reader
		answers[i] = c
		t.thread.Post(Query{Answer: func(now protocol.Time) { t.samples.ask(now, t, c) }, Abandon: func() { close(c) }})
	}
	timeout := time.NewTimer(scrapeTimeout)
	defer timeout.Stop()
	expired := false
	for i := range rep.shards {
		var p *shardSample
		if !expired {
			select {
			case p = <-answers[i]:
			case <-timeout.C:
				expired = true
			}
		}
		if expired {
			select {
			case p = <-answers[i]:
			default:
			}
		}
		samples = append(samples, p)
	}
	return samples
}

// addMetrics adds one shard's metrics to l. p is nil if the shard did not reply.
func (t *Shard) addMetrics(l *ours.List, v *Snapshot, p *shardSample) {
	name := strconv.Itoa(t.index)
	l.Add(mShrd, truth(p != nil), name)
	for k := range protocol.KindEnd {
		if !k.IsRequest() {
			continue
		}
		l.Add(mRequests, float64(t.metrics.requests[k].Load()), name, k.String())
		for s := protocol.StatusOK + 1; s < protocol.StatusEnd; s++ {
			// An alert sees the first increase of a series only if the series began at zero.
			alerted := k == protocol.KindAppend || s == protocol.StatusNotOnRecord &&
				(k == protocol.KindOpen || k == protocol.KindActivate || k == protocol.KindDrop)
			if v := t.metrics.refused[k][s].Load(); v > 0 || alerted {
				l.Add(mRefusals, float64(v), name, k.String(), s.String())
			}
		}
	}
	for d, durability := range durabilities {
		for s, stage := range StageNames {
			l.AddHistogram(mAppend, t.metrics.stages[d][s].Snapshot(), name, stage, durability)
		}
	}
	own := &v.Shards[t.index]
	l.Add(mInboxBytes, float64(own.InboxBytes), name)
	l.Add(mFull, truth(t.metrics.Full.Load()), name)
	l.Add(mCredit, float64(t.metrics.Credit.Load()), name)
	l.Add(mBudget, float64(v.ShardDiskBudget), name)
	l.Add(mMemory, float64(v.ShardCache), name)
	c := &own.Counts
	l.Add(mForwarded, float64(c.Forwarded), name)
	events := map[string]uint64{
		"bad":           c.BadPackets,
		"other_cluster": c.OtherCluster,
		"other_version": c.OtherVersion,
		"unexpected":    c.Unexpected,
	}
	if p == nil {
		p = t.metrics.last.Load()
	}
	if p != nil {
		events["received"], events["sent"] = p.socket.Received, p.socket.Sent
		events["truncated"], events["send_dropped"], events["send_failed"] =
			p.socket.Truncated, p.socket.SendDropped, p.socket.SendFailed
		p.addMetrics(l, name)
		k := &p.socket
		l.Add(mPerAppend, float64(k.PollCalls+k.ReceiveCalls+k.SendCalls+
			p.core.Commits)/float64(max(1, t.metrics.requests[protocol.KindAppend].Load())), name)
		l.Add(mLost, float64(c.Unanswered+p.unsent), name)
	}
	l.Add(mInbox, float64(own.Inbox), name)
	for _, e := range []string{
		"received", "sent", "bad", "other_cluster", "other_version", "unexpected", "truncated",
		"send_dropped", "send_failed",
	} {
		l.Add(mDatagrams, float64(events[e]), name, e)
	}
}

func (p *shardSample) addMetrics(l *ours.List, name string) {
	c, m, s := &p.core, &p.totals, &p.store
	for _, v := range []struct {
		d *ours.Desc
		v float64
	}{
		{mRecords, float64(c.Records)}, {mRecordBytes, float64(c.RecordBytes)}, {mPromises, float64(c.Promises)},
		{mFencings, float64(c.Fencings)},
		{mActivations, float64(c.Activations)}, {mDamaged, float64(m.Damaged)}, {mRepaired, float64(c.Repaired)},
		{mHeld, float64(m.Held)}, {mUncommitted, float64(m.Uncommitted)}, {mLag, float64(m.MaxUncommitted)},
		{mUnarchived, float64(m.Unarchived)}, {mUnarchBytes, float64(m.UnarchivedBytes)},
		{mFlushLag, time.Duration(m.OldestAge).Seconds()},
		{mParked, float64(p.parked)}, {mWaiting, float64(p.waiting)}, {mUsed, float64(s.SegmentBytes)},
		{mFiles, float64(s.Segments)},
		{mPayload, float64(s.PayloadBytes)}, {mStreams, float64(s.Streams)}, {mSpare, truth(s.SpareReady)},
		{mFullChanges, float64(c.FullChanges)}, {mWritten, float64(s.WrittenBytes)},
		{mSyncs, float64(s.Syncs)}, {mSnapshots, float64(s.Snapshots)}, {mDropped, float64(s.Dropped)},
		{mReclaimable, float64(max(0, int64(s.ReclaimableFrom)-int64(s.Active)+int64(s.Segments)-1))},
	} {
		l.Add(v.d, v.v, name)
	}
	for _, k := range []struct {
		call string
		n    uint64
	}{
		{"poll", p.socket.PollCalls},
		{"receive", p.socket.ReceiveCalls},
		{"send", p.socket.SendCalls},
		{"write", c.Commits},
	} {
		l.Add(mCalls, float64(k.n), name, k.call)
	}
	l.Add(mCommits, float64(c.ForcedCommits), name, durabilities[0])
	l.Add(mCommits, float64(c.Commits-c.ForcedCommits), name, durabilities[1])
	l.Add(mLogs, float64(m.Active), name, "active")
	l.Add(mLogs, float64(m.Promised), name, "promised")
	l.Add(mLogs, float64(m.Deleted), name, "deleted")
}

func addProcessMetrics(l *ours.List, v *Snapshot) {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	l.Add(mHeap, float64(heap[0].Value.Uint64()))
	var gc debug.GCStats
	debug.ReadGCStats(&gc) // does not stop the world
	l.Add(mGCs, float64(gc.NumGC))
	l.Add(mGCPauses, gc.PauseTotal.Seconds())
	longest := time.Duration(0)
	for _, p := range gc.Pause {
		longest = max(longest, p)
	}
	l.Add(mGCLongest, longest.Seconds())
	l.Add(mGoroutines, float64(runtime.NumGoroutine()))
	l.Add(mRSS, float64(residentBytes()))
	l.Add(mExpected, float64(v.ExpectedMemory))
}

// residentBytes returns the process's resident memory, or zero if the system does not report it.
func residentBytes() int64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0
	}
	pages, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil {
		return 0
	}
	return pages * int64(os.Getpagesize())
}

// ServeMetrics serves the metrics in the text format of Prometheus.
func (rep *Reporter) ServeMetrics(w http.ResponseWriter, r *http.Request) {
	rep.mirrors.renew(r.Context(), searchForScrapes, scrapeTimeout)
	rep.noteScrape(r.Context())
	all := rep.Metrics()
	respond.Begin(w, ours.ContentType)
	w.Header().Set("Cache-Control", "no-store")
	_ = ours.Write(w, all) // fails only if the client has left
}

var (
	mCrossed = counter("btrlog_node_cross_zone_received_bytes_total", "bytes",
		"Bytes of messages from clients in other zones, without IP, UDP and TCP headers. "+
			"Clients that do not know their zone are not counted.")
	mRelayed = counter("btrlog_node_forwarded_packets_total", "packets",
		"Packets that clients asked this node to pass to a peer in its zone, by outcome: "+
			"sent, unknown_peer, full or unreachable.", "outcome")
	mForwardedIn = counter("btrlog_node_forwarded_received_total", "packets",
		"Packets that this node received from a forwarder and accepted.")
	mForwardRefused = counter("btrlog_node_forwarding_refused_total", "packets",
		"Forwarded packets and requests to forward that were malformed or not authorized.")

	zoneDescs = []*ours.Desc{mCrossed, mRelayed, mForwardedIn, mForwardRefused}
)

func addZoneMetrics(l *ours.List, z *Zones) {
	l.Add(mCrossed, float64(z.CrossedBytes))
	for o := range transport.RelayEnd {
		l.Add(mRelayed, float64(z.Relayed[o]), o.String())
	}
	l.Add(mForwardedIn, float64(z.Accepted))
	l.Add(mForwardRefused, float64(z.Refused))
}

var (
	mHealLeader  = gauge("btrlog_heal_leader", "1", "1 if this node leads the healing of the cluster.")
	mHealWaiting = gauge("btrlog_heal_waiting", "1",
		"1 if the healer refuses to act, because too many nodes are silent at once.")
	mHealPending = gauge("btrlog_heal_logs_pending", "logs",
		"Logs that are in the wrong place. All nodes report the leader's count.")
	mHealBlocked = gauge("btrlog_heal_logs_blocked", "logs",
		"Pending logs that have nowhere to go, or whose last move failed. All nodes report the leader's count.")
	mHealMoves = counter("btrlog_heal_moves_total", "moves",
		"Logs that were moved since this node began to lead. It is 0 on the other nodes.")

	healDescs = []*ours.Desc{mHealLeader, mHealWaiting, mHealPending, mHealBlocked, mHealMoves}
)

func (rep *Reporter) addHealMetrics(l *ours.List, v *Snapshot) {
	s := &v.Heal
	leads := truth(s.Leader == rep.cfg.ID)
	l.Add(mHealLeader, leads)
	l.Add(mHealWaiting, truth(s.Waiting != ""))
	l.Add(mHealPending, float64(s.Logs))
	l.Add(mHealBlocked, float64(s.Blocked))
	l.Add(mHealMoves, leads*float64(s.Moves))
}
