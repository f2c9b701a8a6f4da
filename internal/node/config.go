package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/renew"
	"github.com/btrlog/btrlog/internal/auth/seal"
	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore"
)

// Config configures a node. Fields without a default are required.
type Config struct {
	// Dir is the data directory, which is created if necessary. It belongs to one node of one
	// cluster, and to one process at a time.
	Dir string
	// ExtraDirs are further data directories, each on a disk of its own. The shards are spread over
	// all, in whatever order they are given. A lost disk costs only its own shards' data.
	ExtraDirs []string
	// ID is the name of the node. Unlike the incarnation, it stays the same when the node's disk is
	// wiped.
	ID protocol.NodeID
	// Listen is the host:port for both HTTP and shard 0's UDP socket. Shard k listens on port + k.
	// Port 0 selects free ports.
	Listen string
	// Advertise is the host, or host:port, at which clients reach the node. It defaults to Listen,
	// and is required if Listen is a wildcard address.
	Advertise string
	// Shortcuts is for nodes that share the inside of a port mapping. It may be nil.
	Shortcuts hostnet.Shortcuts
	// Zone is the node's failure domain, used to place logs. It may be empty.
	Zone string
	// Host names the node's machine or rack. Nodes that share it count as one. It may be empty.
	Host string
	// HostDoubt, if not zero, says why nodes of one machine may differ in Host. It is a finding.
	HostDoubt hazard.Found
	// Refuse lists the hazards that the operator has not accepted; see hazards.go.
	Refuse hazard.Set
	// Heal configures the node's part in healing. Without Heal.Connect, the node takes no part; see
	// package mover.
	Heal heal.Config
	// Shards is the number of shards that accept new logs. The default is one for each directory.
	Shards int
	// MaxLogs is the number of logs in a shard from which the node takes no new ones. The default
	// is DefaultMaxLogs.
	MaxLogs int

	// Flags is what the program was started with, for SettingsPath. It must hold no secret.
	Flags map[string]string

	// Store is the object store for the metadata and the archive. The caller closes it. Root is the
	// optional prefix of the cluster's keys, without a leading or trailing slash.
	Store objstore.Store
	Root  string

	// Credentials is a directory with the node's certificate and the keys that the node trusts
	// (package auth). The node reloads the files when they change. With a directory, the node
	// requires credentials from all callers unless Transitional is set. Without a directory, it
	// accepts only a loopback address for Listen unless Insecure is set.
	Credentials            string
	Transitional, Insecure bool
	// Tokens holds the conditions under which the node accepts a client's token.
	Tokens auth.TokenRules
	// FetchKeys fetches the keys of the issuers in auth.DiscoveryFile. It may be nil.
	FetchKeys renew.Fetch
	// AuditLog is the path of the audit log. The default is audit.log in Dir. A node without
	// credentials keeps none.
	AuditLog string
	// PolicyEvery is how often the node reads the tenants and revocations. Default 10 s.
	PolicyEvery time.Duration
	// SessionLife is the lifetime of a session for sealed packets. Clients replace a session
	// halfway through its lifetime. Default 10 min.
	SessionLife time.Duration

	// Buffered makes the node write through the page cache and call fdatasync. The default is
	// direct I/O (lst.Direct).
	Buffered bool
	// Engine says whether and how a shard overlaps its writes. The default is engine.Auto.
	Engine engine.Kind
	// SegmentBytes is the size of each storage engine file. The node may refuse appends larger than
	// half a file. Default 64 MiB.
	SegmentBytes int64
	// DiskBudgetBytes bounds the total size of all shards' files; 0 means no limit. Each shard
	// has an equal share, on whichever disk it is, and refuses appends when that is used up. So
	// that takeovers can proceed, it may exceed its share by a few files (reserveFiles). It may use
	// one more file for the writes needed to reclaim space. Leave room for all these extra files.
	DiskBudgetBytes int64
	// MemoryBudgetBytes bounds the total size of the shards' tail caches. The caches serve recent
	// records without disk reads. Default 64 MiB; the minimum is 1 MiB per shard.
	MemoryBudgetBytes int64
	// ArchiveCacheBytes is how far the caches may exceed that budget while busy logs fill segments,
	// so that those are archived from memory. Default 256 MiB, or none if MemoryBudgetBytes is set.
	ArchiveCacheBytes int64
	// FS is the storage engine's file system; nil means the real one. The identity file and the
	// lock file are always real files.
	FS vfs.FS

	// StuckAfter is how long one operation on a disk may take before the disk counts as hung.
	// Default 10 s.
	StuckAfter time.Duration

	// FlushWorkers is the number of segments that the node archives concurrently from each disk.
	// Each segment is kept in memory while it is being archived. Default 2. With a distant
	// store, the node adds spare workers, whose segments take at most half of ArchiveCacheBytes.
	FlushWorkers int
	// FlushGrace is how long this node gives its predecessor in rank order to archive a segment.
	// After that, this node archives the segment itself. Default 2 s.
	FlushGrace time.Duration
	// PackEvery is the minimum interval between packs. A pack combines short record ranges from
	// many logs in one object. Packing delays a range by at most this interval. Default 40 s. If
	// PackEvery is negative, each range gets its own object.
	PackEvery time.Duration
	// Compression selects how archived records are compressed. The codec must be linked into the
	// node and into every reader, because objects are passed on to readers still compressed. The
	// nodes of a cluster may use different settings.
	Compression archive.Compression
	// PackSettled is how long a pack must have been in the store before it can be merged. After a
	// merge, the same wait applies before the original packs can be deleted. This period must
	// exceed the lag of the store's listings. Default 5 min.
	PackSettled time.Duration
	// PackBytes, if not 0, closes packs at a smaller size than usual. Only tests set it.
	PackBytes int
	// IdleRelease is how long a log must be idle before the node drops its remaining copies of the
	// log's archived records. While a log is active, the node keeps the most recent window of
	// records even if they are archived. Default 1 min.
	IdleRelease time.Duration

	// BalanceEvery is the interval at which the shards' loads are compared, to hand a busy log over
	// to a less busy shard. Default 1 s; a negative value disables handovers.
	BalanceEvery time.Duration
	// BalanceAbove is the load below which a shard keeps its logs, in bytes per second. An append
	// counts as its size plus protocol.AppendLoad. Default 1 MiB.
	BalanceAbove int64

	// PeerInterval is the interval between heartbeats to the other nodes. A node that does not
	// reply for PeerTimeout is considered down, which triggers failure snapshots (P12). The
	// defaults are 1 s and 5 s.
	PeerInterval, PeerTimeout time.Duration
	// CollectEvery is the interval between garbage collections of the archive. Each collection
	// deletes objects that are below the trim point, have outlived the retention period, or belong
	// to deleted logs. Default 10 min; a negative value disables collection.
	CollectEvery time.Duration
	// PresenceEvery is the interval between searches for objects that the bucket has lost. The
	// default is CollectEvery, kept within 2 s and 2 min. A negative value disables them.
	PresenceEvery time.Duration
	// StoreGrace is how long the object store may be unreachable before the node reports that it is
	// not ready. Default 1 min.
	StoreGrace time.Duration
	// StoreProbe is how often the node probes an otherwise idle object store. It is also the
	// longest pause between probes while the store is unreachable. Default 30 s.
	StoreProbe time.Duration
	// IdentityCheckEvery is the interval between identity checks. Each check verifies that the
	// object store still belongs to the cluster, and that no other process has registered with a
	// copy of the data directory. Default 5 s.
	IdentityCheckEvery time.Duration

	// StartTimeout bounds the wait for the next answer of the object store at startup. It applies
	// separately to joining the cluster and to registering the node. Default 30 s.
	StartTimeout time.Duration
	// InboxMessages and InboxBytes bound each shard's inbox, which queues the requests that arrive
	// over HTTP or from other shards. The defaults are 4096 and 64 MiB.
	InboxMessages int
	InboxBytes    int
	// MTU is the MTU of the network between the node and its clients, in bytes. Clients must use
	// HTTP to fetch replies that exceed the MTU. The default is 1500, or the MTU of the node's
	// interface if that is smaller.
	MTU int

	// Spin is how long an idle shard polls for datagrams before it sleeps. Spinning keeps one CPU
	// per shard busy, so it helps only if there are spare CPUs. Default 0; the maximum is 10 ms.
	Spin time.Duration
	// PinCPUs pins the thread of shard k to CPU PinCPUs[k%len(PinCPUs)]. A pinned thread waits for
	// its CPU even if another CPU is free. By default, threads are not pinned.
	PinCPUs []int

	// TraceEvery sets the sampling interval N for latency traces (TracesPath): the node traces one
	// in N LSNs of each log. N is rounded up to a power of two. The default is stagetrace.Every, as
	// for writers. A negative value disables tracing.
	TraceEvery int

	// Prices is the price table for the dashboard's bill; nil means the built-in table.
	Prices *cost.Prices

	elapsed func() time.Duration // lets tests replace the monotonic clock that ages archived records

	// Logger receives the node's log messages. By default they are discarded.
	Logger *slog.Logger
	// DroppedMessages, if not nil, returns how many of those have not reached their reader.
	DroppedMessages func() uint64
	// Observer, if not nil, is notified of every batch.
	Observer Observer

	// hold stands in for protocol.Gate.Hold in tests whose logs have no metadata record.
	hold holdFunc
}

// Observer is notified of the shards' activity. Its methods run on the shards' threads and must not
// block or allocate.
type Observer interface {
	// Batch is called after every commit with the batch's message count, record count and commit
	// duration.
	Batch(shard, messages, records int, commit time.Duration)
}

func (c *Config) fill() error {
	setInt(&c.Shards, 1+len(c.ExtraDirs))
	setInt(&c.MaxLogs, DefaultMaxLogs)
	setInt(&c.FlushWorkers, 2)
	setInt(&c.InboxMessages, 4096)
	setInt(&c.InboxBytes, 64<<20)
	setDuration(&c.StuckAfter, report.StuckAfter)
	setDuration(&c.FlushGrace, 2*time.Second)
	setDuration(&c.PackEvery, 40*time.Second)
	setDuration(&c.PackSettled, 5*time.Minute)
	setDuration(&c.IdleRelease, time.Minute)
	setDuration(&c.StoreGrace, time.Minute)
	setDuration(&c.StoreProbe, 30*time.Second)
	setDuration(&c.IdentityCheckEvery, 5*time.Second)
	setDuration(&c.StartTimeout, 30*time.Second)
	setDuration(&c.CollectEvery, 10*time.Minute)
	if c.CollectEvery > 0 {
		setDuration(&c.PresenceEvery, min(max(c.CollectEvery, 2*time.Second), defaultPresenceEvery))
	}
	setDuration(&c.PresenceEvery, defaultPresenceEvery)
	setDuration(&c.PolicyEvery, 10*time.Second)
	setDuration(&c.SessionLife, 10*time.Minute)
	setDuration(&c.PeerInterval, time.Second)
	setDuration(&c.PeerTimeout, 5*time.Second)
	setDuration(&c.BalanceEvery, time.Second)
	if c.BalanceAbove == 0 {
		c.BalanceAbove = 1 << 20
	}
	if c.MemoryBudgetBytes == 0 {
		c.MemoryBudgetBytes, c.ArchiveCacheBytes = 64<<20, cmp.Or(c.ArchiveCacheBytes, 256<<20)
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = 64 << 20
	}
	if c.Engine == "" {
		c.Engine = engine.Auto
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	switch {
	case c.Dir == "" || slices.Contains(c.ExtraDirs, ""):
		return errors.New("node: no data directory given")
	case c.Store == nil:
		return errors.New("node: no object store given")
	case c.Shards < 1 || c.Shards > maxShards:
		return fmt.Errorf("node: %d shards; 1 to %d are allowed", c.Shards, maxShards)
	case c.MaxLogs < 1 || c.MaxLogs > HighestMaxLogs:
		return fmt.Errorf("node: the limit of logs is %d; 1 to %d are allowed", c.MaxLogs, HighestMaxLogs)
	case c.FlushWorkers < 1 || c.FlushWorkers > 256:
		return fmt.Errorf("node: %d flush workers; 1 to 256 are allowed", c.FlushWorkers)
	case c.Spin < 0 || c.Spin > maxSpin:
		return fmt.Errorf("node: %v of spinning; 0 to %v are allowed", c.Spin, maxSpin)
	case c.MTU != 0 && (c.MTU < 576 || c.MTU > 65536):
		return fmt.Errorf("node: MTU of %d bytes; 576 to 65536 are allowed", c.MTU)
	case c.SegmentBytes < 1<<20:
		return fmt.Errorf("node: segment files of %d bytes; at least 1 MiB is needed", c.SegmentBytes)
	case c.MemoryBudgetBytes < int64(c.Shards)<<20:
		return fmt.Errorf("node: memory budget of %d bytes for %d shards; at least 1 MiB is needed for each",
			c.MemoryBudgetBytes, c.Shards)
	case c.ArchiveCacheBytes < 0:
		return fmt.Errorf("node: archive cache of %d bytes", c.ArchiveCacheBytes)
	case c.DiskBudgetBytes < 0:
		return fmt.Errorf("node: disk budget of %d bytes", c.DiskBudgetBytes)
	case c.PeerInterval < time.Millisecond || c.PeerTimeout < 2*c.PeerInterval:
		return fmt.Errorf("node: heartbeat interval %v, timeout %v: the interval must be at least 1 ms, "+
			"the timeout at least two intervals", c.PeerInterval, c.PeerTimeout)
	case c.CollectEvery > 0 && c.CollectEvery < time.Millisecond:
		return fmt.Errorf("node: collection every %v; at least 1 ms", c.CollectEvery)
	case c.BalanceEvery > 0 && c.BalanceEvery < time.Millisecond:
		return fmt.Errorf("node: balancing every %v; at least 1 ms", c.BalanceEvery)
	case c.PackEvery > 0 && c.PackEvery < time.Millisecond:
		return fmt.Errorf("node: packs every %v; at least 1 ms", c.PackEvery)
	case c.FlushGrace < 0 || c.IdleRelease < 0 || c.StoreGrace < 0 || c.StoreProbe < 0 || c.IdentityCheckEvery < 0 ||
		c.StartTimeout < 0 || c.InboxMessages < 1 || c.InboxBytes < 1 || c.PolicyEvery < 0 || c.SessionLife < 0 ||
		c.Tokens.MaxLife < 0 || c.BalanceAbove < 0 || c.StuckAfter < 0:
		return errors.New("node: limits and intervals must not be negative")
	}
	if err := meta.CheckName(string(c.ID)); err != nil {
		return fmt.Errorf("node: id: %w", err)
	}
	if err := c.Engine.Check(); err != nil {
		return fmt.Errorf("node: engine %q: %w", c.Engine, err)
	}
	if c.CollectEvery > 0 { // the scans tell the collectors what has changed
		setDuration(&c.Heal.ScanEvery, min(max(scanRounds*c.CollectEvery, time.Minute), heal.DefaultScanEvery))
	}
	if err := c.Heal.Fill(); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	if c.Zone != "" {
		if err := meta.CheckName(c.Zone); err != nil {
			return fmt.Errorf("node: zone: %w", err)
		}
	}
	return nil
}

const (
	// maxShards bounds the number of shards in a node.
	maxShards = seal.MaxShards
	// maxSpin bounds Config.Spin, so that spinning does not delay a shard's periodic work.
	maxSpin = 10 * time.Millisecond
	// minFiles is the smallest disk budget of a shard, in files. A shard needs the active file, the
	// next file, and one file whose records are waiting to be archived.
	minFiles = 3
	// scanRounds is the number of rounds of garbage collection for each scan of the healer.
	scanRounds = 6
)

func setInt(p *int, def int) {
	if *p == 0 {
		*p = def
	}
}

func setDuration(p *time.Duration, def time.Duration) {
	if *p == 0 {
		*p = def
	}
}

// reserveFiles is the number of files by which a shard may exceed its disk budget for takeover
// repairs (R15). A repair rewrites the records that have an LSN but are not known to be committed,
// so it writes at most one window of records. The reserve fits the full 16 MiB windows of eight
// logs, or a few records from each of thousands of logs. Once the reserve is used up, repairs are
// refused too.
const reserveFiles = 2

// storeOptions returns the store options for each of n shards.
func (c *Config) storeOptions(n int) lst.Options {
	// All files have the same size, because a node is rarely almost empty and its budget is counted
	// in files.
	o := lst.Options{FS: c.FS, Mode: lst.Direct, Salvage: true, SegmentBytes: c.SegmentBytes,
		MinSegmentBytes: c.SegmentBytes,
		DiskBudgetBytes: c.DiskBudgetBytes / int64(n),
		// The tail cache serves recent records, and most records are never read from a node.
		NoPageCache:  true,
		ReserveBytes: reserveFiles * c.SegmentBytes, TailCacheBytes: int(max(c.MemoryBudgetBytes/int64(n), 512<<10))}
	o.MaxTailCacheBytes = o.TailCacheBytes + int(c.ArchiveCacheBytes/int64(n))
	if c.Buffered {
		o.Mode = lst.Buffered
	}
	return o
}

// durability describes the disk write mode in human-readable form.
func (c *Config) durability() string {
	if c.Buffered {
		return "buffered, fdatasync"
	}
	return "direct, O_DSYNC"
}

// replyMTU returns the MTU for replies, given that of the interface, or zero if that is unknown. A
// large one is no reason to exceed Ethernet's, because the path may narrow behind the interface.
func (c *Config) replyMTU(ofInterface int) int {
	switch {
	case c.MTU == 0 && ofInterface != 0:
		return max(576, min(ofInterface, 1500))
	case c.MTU == 0:
		return 1500
	case ofInterface != 0 && c.MTU > ofInterface:
		c.Logger.Warn("the MTU exceeds that of an interface, where large replies will be fragmented",
			"mtu", c.MTU, "interface_mtu", ofInterface)
	}
	return c.MTU
}

// advertised returns the host:port to publish in the node's metadata record.
func (c *Config) advertised(listen *net.UDPAddr, port int) (string, error) {
	host, p := withoutBrackets(c.Advertise), strconv.Itoa(port)
	if h, q, err := net.SplitHostPort(c.Advertise); err == nil {
		host, p = h, q
		if p == "0" {
			p = strconv.Itoa(port)
		}
	}
	if host == "" {
		if listen.IP == nil || listen.IP.IsUnspecified() {
			return "", fmt.Errorf("node: %s is a wildcard address; set the address at which clients reach the node "+
				"(advertise)", c.Listen)
		}
		host = listen.IP.String()
	}
	return net.JoinHostPort(host, p), nil
}

// holdFunc is the type of protocol.Gate.Hold.
type holdFunc func(*protocol.Gate[origin], *protocol.Shard, origin, protocol.Request) protocol.Held

func (c *Config) holdFunc() holdFunc {
	if c.hold != nil {
		return c.hold
	}
	return (*protocol.Gate[origin]).Hold
}
