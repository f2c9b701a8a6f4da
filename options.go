package btrlog

import (
	"time"

	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/open"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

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
// different hosts. See docs/OPERATIONS.md.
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
	// Leave those three zero. A placement that would break the promise is refused.
	Survive Profile
	// Replicas is the number of nodes that store the log. The default is 3, or the length of Nodes
	// if that is set.
	Replicas int
	// WriteQuorum is the number of nodes that must acknowledge a record to commit it. The default
	// is a majority, for example 2 of 3.
	WriteQuorum int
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
	// which count towards MaxRecordBytes. The default is false.
	Positions bool
}

// direction selects whether options are copied to or from the metadata record.
type direction bool

const (
	toRecord   direction = true
	fromRecord direction = false
)

// exchange copies each option between LogOptions and the log's metadata record. It is the only
// mapping between the two. Zero fields of o do not overwrite the metadata.
func (o *LogOptions) exchange(d direction, r *meta.Options) {
	copyOption(d, &o.Replicas, &r.N)
	copyOption(d, &o.WriteQuorum, &r.Qw)
	copyOption(d, &o.Zones, &r.Zones)
	copyOption(d, &o.SegmentBytes, &r.SegmentBytes)
	copyOption(d, &o.Window, &r.Window)
	copyOption(d, (*meta.Durability)(&o.Durability), &r.Durability)
	copyOption(d, &o.FlushAge, &r.FlushAge)
	copyOption(d, &o.RetainAge, &r.Retention.Age)
	copyOption(d, &o.RetainBytes, &r.Retention.Bytes)
	copyOption(d, &o.Positions, &r.Positions)
}

func copyOption[T comparable](d direction, public, recorded *T) {
	var zero T
	switch {
	case d == fromRecord:
		*public = *recorded
	case *public != zero:
		*recorded = *public
	}
}

// options converts o to its metadata form and fills in the defaults.
func (o LogOptions) options() meta.Options {
	out := meta.DefaultOptions()
	if o.Replicas == 0 {
		o.Replicas = len(o.Nodes)
	}
	if o.Replicas != 0 {
		out.Qw = o.Replicas/2 + 1
	}
	o.exchange(toRecord, &out)
	out.FlushAge = max(out.FlushAge, 0) // negative: never
	return out
}

func logOptions(r meta.Options) LogOptions {
	var o LogOptions
	o.exchange(fromRecord, &r)
	o.Survive = Profile(r.Survive.String())
	if o.FlushAge == 0 {
		o.FlushAge = -1
	}
	return o
}

// LogUpdate lists the changes for [Client.UpdateLog]. A nil field leaves the option unchanged.
// Values have the same meaning as in [LogOptions], so a pointer to zero restores the default.
type LogUpdate struct {
	FlushAge    *time.Duration
	RetainAge   *time.Duration
	RetainBytes *int64
	Resize      *Resize
	// Log, if not zero, must be the log's ID. That protects a new log of the same name.
	Log LogID
	// DryRun makes the checks, changes nothing, and returns the metadata as it would be.
	DryRun bool
}

func (u *LogUpdate) apply(o *LogOptions) {
	if u.FlushAge != nil {
		o.FlushAge = *u.FlushAge
	}
	if u.RetainAge != nil {
		o.RetainAge = *u.RetainAge
	}
	if u.RetainBytes != nil {
		o.RetainBytes = *u.RetainBytes
	}
}

// Resize is the new shape of a log. Set either Survive or Replicas. The fields have the same
// meaning as in [LogOptions].
type Resize struct {
	Survive                      Profile
	Replicas, WriteQuorum, Zones int
}

func (r *Resize) inner() *client.Resize {
	if r == nil {
		return nil
	}
	return &client.Resize{Survive: string(r.Survive), Replicas: r.Replicas, WriteQuorum: r.WriteQuorum, Zones: r.Zones}
}

// WriterOptions configures [Client.OpenWriter]. The zero value opens the log on its current nodes.
type WriterOptions struct {
	// Nodes, if not empty, moves the log to the named nodes (P11). The open first sends all
	// committed but unarchived records to these nodes. Each node joins with the data directory that
	// it has now. To keep using a node after its disk was replaced, set Nodes to the names of the
	// log's current nodes.
	Nodes []string
	// Replace maps the names of nodes to the names of their replacements. To adopt a node's new
	// data directory, map the node's name to itself. Set at most one of Nodes and Replace.
	Replace map[string]string
	// WriteQuorum is the write quorum for the new set of nodes. Zero means the current quorum if
	// the number of nodes stays the same, and a majority if that number changes.
	WriteQuorum int
	// WindowBytes limits the total size of uncommitted records. Zero means 16 MiB. The window is
	// also full while the log has its share in flight: several busy logs of a client share up to
	// 8 MiB for each node, and a node that many clients crowd allows each of them less.
	WindowBytes int
	// RetainRecords and RetainBytes limit the writer's cache of committed records. The cache serves
	// local reads and lets slow nodes catch up. A node that is behind by more than either limit
	// lacks those records until they are archived. RetainBytes is 8 MiB by default, or less if the
	// client has several busy logs. If RetainRecords is zero, only the bytes limit what reads find,
	// and a node may be behind by LogOptions.Window. After 30 seconds without an append, the cache
	// shrinks to at most 16 records and 16 KiB. If a node has not caught up, the writer waits ten
	// minutes instead of 30 seconds.
	RetainRecords, RetainBytes int
	// AcceptLoss, if not nil, lets the open continue without records that are permanently lost.
	// Read the documentation of the AcceptLoss type before you set this field.
	AcceptLoss *AcceptLoss
	// IfSilentFor, if not zero, makes the open fail with ErrWriterActive unless the current writer
	// has been silent for this long; see Reader.WriterSilence. Another open in progress counts as
	// activity, so only one of several racing standbys wins. Choose a time that covers at least
	// five heartbeat intervals and is longer than an open takes. A value that is too short causes
	// needless takeovers, but never the loss of a committed record.
	IfSilentFor time.Duration
	// NoAppends opens the log only to fence, move or recover it. Appends then fail with ErrInvalid.
	// An open with NoAppends does not need the keys of an encrypted log.
	NoAppends bool
	// Log, if not zero, must be the log's ID. If another log has the name, the open fails with
	// ErrNotFound and does not fence that log's writer.
	Log LogID
	// Resumes, if not zero, is the last [WriterInfo.Epoch] of a writer of this program that has
	// ended. The open then fails with ErrFenced, and fences nobody, if another program has opened
	// the log since. Moves by the cluster do not count, nor do opens with the same value that this
	// Client has made, or that have failed in this process. One that has failed in another process
	// may count. Resumes needs Log.
	Resumes Epoch
	// Generation, if not zero, is a number that rises with each new owner of the log, or of a set
	// of logs. The log stores the highest one. An open with a lower one fails with ErrFenced and
	// fences nobody, while an equal one is admitted. A log's generation never falls.
	Generation uint64
	// Force lets a writer without a Generation open a log that has one, and the log keeps it.
	// Otherwise that open fails with ErrInvalid and fences nobody. NoAppends needs no Force.
	Force bool
}

func (o WriterOptions) inner() open.Options {
	out := open.Options{
		Write: takeover.Write{
			Target:      takeover.Target{Nodes: o.Nodes, Replace: o.Replace, WriteQuorum: o.WriteQuorum},
			IfSilentFor: o.IfSilentFor,
			NoAppends:   o.NoAppends,
			Log:         protocol.LogID(o.Log),
			Resumes:     protocol.Epoch(o.Resumes),
			Generation:  o.Generation,
			Force:       o.Force,
		},
		WindowBytes:   o.WindowBytes,
		RetainRecords: o.RetainRecords,
		RetainBytes:   o.RetainBytes,
	}
	if a := o.AcceptLoss; a != nil {
		out.AcceptLoss = &takeover.AcceptLoss{
			Log: protocol.LogID(a.Log), Epoch: protocol.Epoch(a.Epoch), Gone: a.Gone, Wait: a.Wait, Waiting: a.Waiting,
		}
	}
	return out
}

// ReopenOptions selects the nodes for [Writer.Reopen], which uses only the fields Nodes, Replace
// and WriteQuorum, and refuses AcceptLoss. The zero value keeps the current nodes.
type ReopenOptions = WriterOptions

// AcceptLoss allows [Client.OpenWriter] to open a log even though some of its records are
// permanently lost (P5). It is the last resort when every open fails because nodes have lost their
// data. Always try to recover the disk of one of those nodes first.
//
// If a normal open can succeed, AcceptLoss loses nothing. The open declares records lost only when
// all of these conditions hold:
//
//   - Every node of the log has replied, except those named in Gone.
//   - The Wait period has passed with no new information from any node.
//   - The records are not in the archive, and no node reports them as archived.
//   - [Config.ListingLag] has passed since the open began, so that listings include the last
//     objects that the lost nodes uploaded. The context's deadline must allow for this delay.
//
// If committed records are missing, the open marks their LSNs as lost ranges.
//
// Finding the end of the log requires the disks of a read quorum of nodes (Replicas − WriteQuorum +
// 1). With fewer disks, the open keeps every record that it finds, acknowledged or not. However,
// the missing disks may have held later records that were acknowledged. The open therefore skips
// 10¹² LSNs and marks them as lost, so that no LSN is assigned twice. If the nodes in Gone are in
// fact running, the previous writer may still reach a write quorum. That writer is not fenced, and
// all its further commits are lost.
//
// A recorded loss is final, even if a node later returns with the records. Read, Scan and Follow
// return [ErrDataLoss] for the lost range. All guarantees still hold for the other records.
//
// A log with positions also needs AcceptLoss if its last record has vanished from the archive. The
// open then marks all records after the last readable one as lost, whatever the nodes report.
type AcceptLoss struct {
	// Log and Epoch must equal the current LogInfo.ID and LogInfo.Epoch. Otherwise the open fails
	// and changes nothing. An AcceptLoss is therefore valid for only one open of one log.
	Log   LogID
	Epoch Epoch
	// Gone names the nodes whose data is permanently lost. The open does not wait for them, but
	// uses their replies if any arrive. The new set of nodes must not include the lost disks. If a
	// node was restarted with an empty directory, name it here and adopt it with
	// WriterOptions.Replace.
	Gone []string
	// Wait is how long the open waits for new information from the nodes before it declares a loss.
	// Zero means (time until the open's deadline − Config.ListingLag) / 3.
	Wait time.Duration
	// Waiting is an optional callback that receives a description of what the open is waiting for.
	// The open checks about once per second, and calls Waiting if the description has changed. The
	// callback must not block and must not use the Client.
	Waiting func(what string)
}

// MoveOptions configures [Client.MoveLog].
type MoveOptions struct {
	// Nodes and WriteQuorum have the same meaning as in [WriterOptions]. They are not checked
	// against the log's profile.
	Nodes       []string
	WriteQuorum int
	// IfSilentFor is how long the log's writer must have been silent. It must be positive.
	IfSilentFor time.Duration
}
