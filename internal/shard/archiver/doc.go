package archiver

// # Archiving and packs
//
// A node's disk holds only the recent end of each log. The rest moves to the object store, which
// bills each request. Every node of a log stores the same records, and may die at any moment, so
// each must be able to archive them, yet normally only one should. The nodes do not negotiate this.
// They derive the same order of turns, and learn from the store itself what is done.
//
// That works because the writer ends the segments. It stamps each record with its segment's first
// LSN and its offset, so all nodes cut at the same place and build objects with the same name (A1).
// A batch never spans two segments, and a takeover begins a new one.
//
// The [Planner] runs on the shard's thread and only decides. A work.Worker carries out each [Job]
// on another goroutine, through package archive, and a work.Packer does the same for short ranges.
// Each disk of a node gets its own workers and packer, so a disk that hangs holds up no other.
//
// # The path of a segment
//
//  1. [Planner.Tick] visits the logs that have changed or are due. [Planner.segment] finds a range
//     due when its segment is complete, or somewhat after it reaches the log's flush age. A node of
//     rank k waits k more grace periods, and longer while its own uploads are slow. Otherwise every
//     node would send every segment to a store that is already overloaded.
//  2. The job takes a view of the shard's store at that moment. Records, labels and watermark must
//     belong together, or an object could prove records that a takeover has voided (A3, H11).
//  3. Rank 0 builds the object and creates it if it is absent. The other ranks list the store
//     first, and normally find it, so a healthy cluster makes one PUT for each segment (A2).
//  4. A node that finds an object compares it with its own records, because a name proves nothing
//     (LY11). For a large, uncompressed segment it uses the checksums that a work.Tally computed as
//     the records were written. So only the uploader reads the segment, from memory if it fits the
//     store's cache ([Planner.CacheBytes]). That cache copies each write, because the writes' own
//     buffers are only partly filled and would waste its memory.
//  5. [Planner.Reported] passes the objects to [Shard.Archived]. The shard's next commit raises the
//     log's archived-through and drops the records that are no longer needed (P13).
//
// A job that fails is planned again after a growing pause. A transfer gets no fixed deadline, which
// would assume a rate that a shared link may not reach: its progress restarts the time limits
// around it (timelimit.Moved). While the store is away, records stay on the disk, and a full node
// refuses appends (A7). A shard that is short of space stops waiting for flush ages (short.go), and
// one whose peers are down archives the endangered tails at once (snapshot.go, P12).
//
// # Packs
//
// Ten thousand quiet logs would cost ten thousand PUTs in each flush age. A range that ends early
// in its segment ([Planner.short]) is therefore left to the packer, whose [Rounds] are normally
// [Config.PackEvery] apart. A round first reads the packs that other nodes have written since the
// last one, and reports their contents as [Learned]. It then collects the ranges that are still due
// ([Planner.GatherSome]) and writes them as one object, a pack. Ranges that will soon be due are
// taken along, so that their logs fall into step. The ranks apply here too. A lone range gets an
// object of its own, which costs the same and is easier to read.
//
// Those logs thus normally cost a packer one PUT, at most one listing and a few GETs in each round.
// There is deliberately no index of packs in the metadata, which would cost a compare-and-swap for
// each pack and could be wrong. Instead, the collector later merges packs level by level, which
// brings each log's records together and leaves out the trimmed ones (AP3).
//
// # Invariants
//
//   - Archived-through never passes a hole or a record that no object proves committed (P3, H4). A
//     takeover copies nothing below it, so such a record would be lost. The planner keeps the
//     objects of a later range until the earlier ones are archived, by whichever node.
//   - Archived-through is durable no later than the drop. Otherwise a restarted node would report
//     the dropped records as absent (H5).
//   - A pack holds only committed records (AP2), so its directory proves them all.
//   - The ranks only save requests. If two nodes archive the same records, the second finds the
//     first one's object or adds a duplicate, which readers tolerate and the collector removes
//     (AD2).
