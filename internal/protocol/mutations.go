package protocol

// Rules has one switch for each way of deliberately breaking the protocol. The simulator and the
// test scripts turn the switches on to prove that the checks would detect each bug. Each broken
// variant is called a mutant. The zero value is the correct protocol, and production code uses
// nothing else. The switches take effect only in builds with the tag btrlog_mutants; see Mutated.
type Rules struct {
	// ReadWithoutFence breaks P2: a node replies to Open without making the promise.
	ReadWithoutFence bool
	// PromiseByNumber breaks P2: a node promises any higher epoch without reading the log's
	// metadata.
	PromiseByNumber bool
	// AckUncompared breaks P9: a node acknowledges a stored LSN even if the bytes differ.
	AckUncompared bool
	// PromiseNotDurable breaks P14: a node sends a promise without writing it.
	PromiseNotDurable bool
	// DecideEarly breaks P2 (X2): an open decides with only Qr − 1 replies.
	DecideEarly bool
	// DamagedIsAbsent breaks P3: unreadable records count as absent.
	DamagedIsAbsent bool
	// DoubtIsAbsent breaks P3 (D1): a node with a damaged disk reports all LSNs above its last
	// surviving record as absent.
	DoubtIsAbsent bool
	// DoubtEndsAtOnce breaks P3 (D3): a node that has lost data trusts its disk again as soon as it
	// activates any epoch.
	DoubtEndsAtOnce bool
	// DoubtWithoutWindow breaks P3 (D3): a node assumes that it lost nothing above its peers'
	// highest LSN, although the writer may have been up to a window further ahead.
	DoubtWithoutWindow bool
	// KeepForgottenPromise breaks P2 (D2): a node with a damaged disk assumes that the last promise
	// it finds on disk is the last one it made.
	KeepForgottenPromise bool
	// RepairKeepsLabel breaks P6: the tail is rewritten under its old labels.
	RepairKeepsLabel bool
	// KeepPartialBatch breaks P5: a tail may end inside a batch.
	KeepPartialBatch bool
	// LabelIsOwner breaks P8 as in H6: a copy counts as valid only if its label is the epoch that
	// contains its LSN.
	LabelIsOwner bool
	// CommitBelowQuorum breaks P9: a record commits with only Qw − 1 copies.
	CommitBelowQuorum bool
	// AckForPeers breaks P9 (FW1): a forwarder's ack also counts for the other members in its zone.
	AckForPeers bool
	// WrongIncarnationAnswers breaks P4 (X9, R3): a node accepts requests for another incarnation
	// and replies in that incarnation's name.
	WrongIncarnationAnswers bool
	// RefusalIsGone breaks P4: a writer treats StatusWrongIncarnation as proof that the member is
	// gone.
	RefusalIsGone bool
	// ArchivedNotDurable breaks P14 as in H5: a node writes neither archived-through nor the
	// watermark to disk. The bug is the missing archived-through; the protocol allows a node to
	// lose its watermark (P9).
	ArchivedNotDurable bool
	// ArchivedIsWatermark breaks P3: a node that missed an epoch treats its copies up to
	// archived-through as committed.
	ArchivedIsWatermark bool
	// FlushUncommitted lets a node archive records above its watermark. Doing so is safe only if
	// the archived object carries the watermark that the node had when it planned the flush (A3,
	// H11).
	FlushUncommitted bool
	// NeverSealCut breaks A2 as in H14: after a takeover cuts a segment short, nodes still wait for
	// it to fill.
	NeverSealCut bool
	// WatermarkFalls breaks P9: a reader uses the watermark that it received last instead of the
	// highest one.
	WatermarkFalls bool
	// TakeAppendsBelowPromise breaks P2: a fenced writer's append is still stored.
	TakeAppendsBelowPromise bool
	// FetchWithoutPromise breaks P2: a node serves recovery reads without having promised.
	FetchWithoutPromise bool
	// VoidFromStartOnly breaks P7 as in H8: activation voids only the copies at or above the new
	// epoch's start LSN, and ignores earlier epochs.
	VoidFromStartOnly bool
	// WatermarkBeforeActivate breaks P7 as in H9: a node accepts a watermark from an epoch that it
	// has promised but not yet activated.
	WatermarkBeforeActivate bool
	// AnnounceBeforeActivate breaks P7 as in H9: Shard.Announce takes the watermark of an epoch
	// that the node has not activated.
	AnnounceBeforeActivate bool
	// BlankNodesVote breaks P4: "absent" counts even from an incarnation that is not on record.
	BlankNodesVote bool
	// IgnoreRecordedStart breaks P5 as in H2: the computation of B ignores the start LSNs in the
	// recorded history.
	IgnoreRecordedStart bool
	// ActivateBeforeRecord breaks P7 as in H1: Activate is sent before the compare-and-swap.
	ActivateBeforeRecord bool
	// NoCopyToNewcomers breaks P6 as in H3: committed records are not copied when the ensemble
	// changes.
	NoCopyToNewcomers bool
	// FreeByAnyQuorum breaks P6: an opener frees its buffered copy of a record once any Qw nodes
	// store that record, even if those nodes lack earlier records.
	FreeByAnyQuorum bool
	// NoRepair breaks P6: the tail is not written again before the writer opens.
	NoRepair bool
	// TailOfAnyLabel breaks P5: an open uses a prefetched copy even if it has chosen a different
	// label for that LSN.
	TailOfAnyLabel bool
	// QuorumOfAbsents breaks P5 (X1): an LSN is left out of the tail if Qr nodes report it as
	// absent, even though another node has a copy.
	QuorumOfAbsents bool
	// CommitOutOfOrder breaks P9: the watermark skips holes.
	CommitOutOfOrder bool
	// CountAnyIncarnation breaks PR4: a writer counts acks from incarnations outside its ensemble.
	CountAnyIncarnation bool
	// TrustForeignArchive breaks P3 as in H4: archived-through advances over all records in an
	// archived object, even those above the object's own cLSN.
	TrustForeignArchive bool
	// ShortenUnarchived breaks P7: an open drops history entries that may still be needed to
	// recognize void copies.
	ShortenUnarchived bool
	// KeepBelowFloor breaks P7: a node keeps copies below the history's floor, where void copies
	// cannot be recognized.
	KeepBelowFloor bool
	// JudgeBelowFloor breaks P8: a reader relies on one node's watermark to serve another node's
	// copies, even below the history's floor.
	JudgeBelowFloor bool
	// NoLossSkip breaks accepted loss (P5): the new writer reuses the LSNs that follow the last
	// record that the open found.
	NoLossSkip bool
	// KeepLostCopies breaks accepted loss (P5): nodes keep and serve copies of lost LSNs.
	KeepLostCopies bool
	// LoseUnasked breaks accepted loss (P5): an open gives up records without waiting for silent
	// nodes or the archive.
	LoseUnasked bool
	// LoseUnlisted breaks accepted loss (P5): an open trusts the first listing, although listings
	// may lag.
	LoseUnlisted bool
	// DropBeforeArchived breaks P13: a node drops local copies before their archive object is
	// confirmed.
	DropBeforeArchived bool
	// BelieveRefusals breaks LY2: a refusal from a single node is enough to stop a writer or fail
	// an open.
	BelieveRefusals bool
	// BelieveWatermarks breaks LY4, LY8 and LY9: openers, readers and damaged nodes accept any
	// watermark that one node reports.
	BelieveWatermarks bool
	// BelieveLoneCopies breaks LY5: an open extends the tail to the highest copy that any node
	// lists, even if only one node lists it.
	BelieveLoneCopies bool
	// AwaitAnySource breaks LY5: an open keeps asking a node that lists copies but does not deliver
	// them.
	AwaitAnySource bool
	// BelieveLoneArchived breaks LY6: when a single node reports records as archived, an open
	// shortens the history and does not copy those records.
	BelieveLoneArchived bool
	// AckUnstored breaks LY10: a node acknowledges any append below its archived-through.
	AckUnstored bool
	// AfterMaintenance breaks P16 as in H20: a writer goes on whenever the latest open was
	// maintenance, even if another user came before it.
	AfterMaintenance bool
	// MaintenanceAppends breaks P16 as in H21: maintenance appends a record. The test drivers
	// implement it.
	MaintenanceAppends bool
	// MaintenanceFences breaks P16: a writer treats maintenance like a new user, and stops.
	MaintenanceFences bool
	// LeaveDespitePromise breaks P17: a node drops a log's copies although it has promised a later
	// open, which may be adding the node.
	LeaveDespitePromise bool
	// LeaveSilently breaks P17: a node drops a log's copies but stays at its old epoch.
	LeaveSilently bool
	// KeepSpareCopies breaks P18: a node keeps the repair of every failed open.
	KeepSpareCopies bool
	// SpareByOwnHistory breaks P18 as in H25: a node takes each epoch that it has not activated for
	// a failed open.
	SpareByOwnHistory bool
	// NoCarry breaks L4: a shard that is short of space leaves uncommitted records in its oldest
	// file.
	NoCarry bool
	// KeepEarlierCopy breaks SH5: if a restart finds a log in two shards, it keeps the copy of the
	// lower generation, such as the part that was copied ahead.
	KeepEarlierCopy bool
	// HandOverPart breaks SH4: a log changes shards without the records that it stored after the
	// last round of copying ahead.
	HandOverPart bool
}

// owner returns the newest epoch that starts at or below lsn. Only the mutant LabelIsOwner uses it
// (H6).
func (h History) owner(lsn LSN) Epoch {
	for i := len(h) - 1; i >= 0; i-- {
		if h[i].Start <= lsn {
			return h[i].Epoch
		}
	}
	return 0
}

// keepOwned implements the mutant LabelIsOwner (H6). It removes each copy whose label is not the
// owner of its LSN, except for the repairs of the activated epoch.
func (h *storedIndex) keepOwned(hist History, activated Epoch) {
	for i := range *h {
		lr := &(*h)[i]
		if lr.label == activated {
			continue
		}
		var kept []run
		for _, r := range lr.runs {
			for x := r.From; x <= r.To; x++ {
				if hist.owner(x) == lr.label {
					kept = append(kept, run{x, x, r.SegStart, unknownOff, unknownOff})
				}
			}
		}
		lr.runs = kept
	}
}
