package btrlog

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// LSN is a log sequence number. The records of a log are numbered consecutively from 1. Zero is the
// place before the first record.
type LSN uint64

// Epoch is a number that orders the successive writers of a log. Each OpenWriter or Reopen acquires
// a higher epoch.
type Epoch uint64

// LogID identifies a log permanently. A log that is deleted and created again gets a new ID.
type LogID uint64

// String returns the ID as 16 hexadecimal digits.
func (id LogID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// Size limits.
const (
	// MaxRecordBytes (8 MiB) limits the size of a record, and the total size of a batch.
	// Positions and EncryptionOverhead count towards it.
	MaxRecordBytes = protocol.MaxRecordBytes
	// MaxBatchRecords (4096) limits the number of records in a batch. A batch must also fit in
	// LogOptions.Window, which defaults to 1024.
	MaxBatchRecords = protocol.MaxBatchRecords
	// MaxNameBytes limits the length of a log's name.
	MaxNameBytes = protocol.MaxNameBytes
)

// Config configures a [Client]. Set exactly one of StoreURL, Store and Nodes.
type Config struct {
	// StoreURL is the URL of the cluster's object store, for example file:///var/lib/btrlog/store.
	// The file scheme is built in. For other schemes, import the package of the backend.
	StoreURL string
	// Store is an object store that the caller has already opened. The caller still owns the store,
	// and must keep it open until the Client is closed.
	Store objstore.Store
	// Nodes lists the addresses (host:port) of one or more of the cluster's log nodes. The client
	// uses them as proxies for the object store. One reachable node is enough.
	Nodes []string
	// Root is the cluster's key prefix in the object store. It must match the nodes' setting. If
	// Root is empty and Nodes is set, the client asks the nodes for the prefix. Otherwise an empty
	// Root means no prefix.
	Root string
	// Credentials authenticates the client to the nodes. The zero value suits a cluster without
	// authentication. Credentials do not restrict StoreURL or Store: whoever can write to the
	// object store controls the whole cluster.
	Credentials Credentials
	// Zone is the zone in which this client runs, spelled as the nodes of that zone spell it. With
	// a zone, the client sends each record only once into every other zone, and a node there passes
	// it on; see docs/AVAILABILITY.md. That needs a cluster at format level 2 when the client
	// connects. An empty or wrong zone costs only traffic and latency.
	Zone string
	// NoForwarding makes a client with a Zone send to every node directly. The client still counts
	// the bytes that it sends to each zone.
	NoForwarding bool
	// Opener identifies this client to operators, in LogInfo.Opener. It is limited to 256 bytes,
	// without control characters. The default is the host name and the process ID.
	Opener string
	// Name applies if Opener is empty.
	//
	// Deprecated: Use Opener.
	Name string
	// Timeout limits each wait whose context has no deadline. Zero means 10 seconds.
	Timeout time.Duration
	// MaxDatagramBytes limits the size of the UDP packets that the client sends. Larger messages
	// travel over TCP. Zero means that each path's MTU sets the limit. Any other value must be at
	// least 512.
	MaxDatagramBytes int
	// TraceEvery is the sampling interval of Writer.Traces, in records. It is rounded up to a power
	// of two. Zero means 1024, which is also the nodes' default. A negative value disables tracing.
	TraceEvery int
	// ListingLag is the longest time that a new object may take to appear in listings of the object
	// store. Zero selects the lag that the store or the nodes report. By default, they report no
	// lag if the store is a directory, and 5 minutes otherwise. A negative value means no lag,
	// which suits stores with strongly consistent listings.
	//
	// If an archived record is missing from the listings, reads return ErrUnavailable until this
	// lag has passed, and ErrDataLoss afterwards. An open with AcceptLoss waits at least this long
	// before it declares records lost.
	ListingLag time.Duration
	// Keys, if not nil, turns on client-side encryption. The client then creates only encrypted
	// logs, and can read or append to a log only if the log was created with this key ring. Neither
	// the nodes nor the object store see the records of these logs in plain text. For unencrypted
	// logs, or logs with another key ring, use a second Client.
	//
	// Calls that need no record data, such as Trim, Tail, Seek and Delete, work with any key ring,
	// and also without one. Encrypted logs need a cluster at format level 2.
	Keys *KeyRing
	// Logger receives messages for operators. Nil means slog.Default().
	Logger *slog.Logger

	lookupIP func(ctx context.Context, network, host string) ([]netip.Addr, error) // set only by tests
}

// Durability determines when a node may acknowledge a record.
type Durability string

const (
	// Disk means that a node acknowledges a record once it is durable on the node's disk.
	Disk Durability = "disk"
	// Memory means that a node may acknowledge a record that is only in its machine's memory. With
	// memory durability, a power failure may lose the last ten seconds of acknowledged records. A
	// power failure on just one node can cause this loss if the log is then opened without the
	// other nodes.
	//
	// Appends are faster than with Disk. The gain is largest on nodes that write everything through
	// the page cache (btrlog node --buffered).
	Memory Durability = "memory"
)

// Profile names the failures that a log must survive. Every profile puts the log's nodes on
// different hosts. See docs/AVAILABILITY.md.
type Profile string

const (
	// SurviveNode keeps three copies, in one zone if possible, and commits on two. It prefers the
	// Config.Zone of its first writer. Appends and records survive the loss of a node.
	SurviveNode Profile = "node"
	// SurviveZone keeps three copies in three zones, and commits on two. Appends and records
	// survive the loss of a zone.
	SurviveZone Profile = "zone"
	// SurviveZoneAndNode keeps six copies, two in each of three zones, and commits on four. Appends
	// survive the loss of a zone. Records survive the loss of a zone and one more node.
	SurviveZoneAndNode Profile = "zone+node"
	// SurviveZoneAndNodeCheap keeps four copies, two in each of two zones, and commits on all four.
	// Records survive the loss of a zone and one more node. Any failure stops appends for a few
	// seconds, until the writer has reopened the log on the nodes that are left.
	SurviveZoneAndNodeCheap Profile = "zone+node-cheap"
)

// LogOptions configures a new log for [Client.Create]. A zero field selects the default.
type LogOptions struct {
	// Survive selects Replicas, WriteQuorum and Zones by the failures that the log must survive.
	// Leave those three zero. A placement that would break the promise is refused. Profiles need a
	// cluster at format level 2.
	Survive Profile
	// Replicas is the number of nodes that store the log. The default is 3, or the length of Nodes
	// if that is set.
	Replicas int
	// WriteQuorum is the number of nodes that must acknowledge a record to commit it. The default
	// is a majority, for example 2 of 3.
	WriteQuorum int
	// N and Qw are other names for Replicas and WriteQuorum. [LogInfo.Options] has both, and you
	// may change either before you pass it to [Client.Create].
	//
	// Deprecated: Use Replicas and WriteQuorum.
	N, Qw    int
	reported shape // see takeDeprecated
	// Zones is the minimum number of zones that the nodes must span. Zero means no minimum. When
	// the client chooses the nodes, it always uses as many zones as it can.
	Zones int
	// Nodes names the log's nodes. If it is empty, the client chooses them. Any nodes listed here
	// must be running, because Create opens the log once to store their identities in the log's
	// metadata.
	Nodes []string
	// SegmentBytes is the size at which a segment is closed and archived. The default is 16 MiB.
	SegmentBytes int64
	// Window limits the number of records that have an LSN but are not yet committed. Append waits
	// while the window is full. The default is 1024.
	Window int
	// Durability determines when nodes acknowledge records. The default is Disk.
	Durability Durability
	// FlushAge is the age at which a segment is archived even if it is not full. The default is 5
	// minutes. A negative value disables archiving by age.
	FlushAge time.Duration
	// RetainAge and RetainBytes enable automatic trimming. The nodes may trim records that were
	// archived more than RetainAge ago. They may also trim the oldest records when the log exceeds
	// RetainBytes. Zero means no limit. The nodes trim whole segments, and by default check every
	// ten minutes.
	RetainAge   time.Duration
	RetainBytes int64
	// Positions gives every record a [Position]. See [Writer.AppendAt] and [Reader.Seek]. An append
	// without a position reuses the position of the previous record. Each position takes 8 bytes,
	// which count towards MaxRecordBytes. The default is false. The option needs a cluster at
	// format level 2.
	Positions bool
}

// EpochStart is one entry in a log's history. It records an epoch and the LSN at which that epoch
// began.
type EpochStart struct {
	Epoch Epoch
	Start LSN
}

// NodeInfo describes a log node.
type NodeInfo struct {
	Name        string
	Incarnation uint64 // identifies the node's data directory
	Zone        string
	UDP, HTTP   string // host:port; set only by Client.Nodes
	Shards      int    // set only by Client.Nodes
	State       string // active, draining or retired; set only by Client.Nodes
	Host        string // the node's machine or rack; set only by Client.Nodes
	// Stopped reports that the node was shut down in order. Failed reports that it was silent for
	// so long that its logs are moved to other nodes. Only Client.Nodes sets these fields.
	Stopped, Failed bool
	// Replaced reports that the node's data directory has changed since the node joined the log.
	// Such a node stores none of the log. It does not count towards a quorum until
	// WriterOptions.Replace adopts it. Only Client.Info sets this field.
	Replaced bool
}

// LogInfo is a log's metadata. To find the end of the log, use [Reader.Tail].
type LogInfo struct {
	Name  string
	ID    LogID
	Epoch Epoch // the highest epoch acquired; zero before the first open
	// UserEpoch is like Epoch, but leaves out the opens of MoveLog.
	UserEpoch Epoch
	Opener    string // Config.Opener of the client that has UserEpoch
	Nodes     []NodeInfo
	// History lists the epochs in which the log was written. When the list grows long, fully
	// archived epochs are dropped.
	History []EpochStart
	Options LogOptions
	// Resizing, if not nil, is the change that UpdateLog has asked for and that is still pending.
	Resizing   *Resize
	KeyRing    string // the ID of the KeyRing that encrypts the log; empty if it is not encrypted
	TrimBefore LSN    // LSNs below it are trimmed; at least 1
	// Lost lists the untrimmed ranges that were declared lost with AcceptLoss, in ascending order.
	Lost    []LostRange
	Created time.Time
	Updated time.Time
}

// Record is one record of a log.
type Record struct {
	LSN LSN
	// Epoch is the epoch to which the LSN belongs (see LogInfo.History), or zero if unknown. The
	// epoch may be unknown just after a takeover. It also becomes unknown after hundreds of further
	// takeovers, when it is dropped from the history.
	//
	// A takeover rewrites every record that is not known to be committed. Such a record keeps its
	// bytes, but may then report a higher Epoch.
	Epoch Epoch
	// Position is the record's position, or zero if the log has no positions.
	Position Position
	// Data is the record's payload. It is valid only until the next iteration. Copy it to keep it.
	Data []byte
}
