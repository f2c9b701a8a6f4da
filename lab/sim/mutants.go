package sim

import (
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/lab/sim/explore"
)

// Mutant is a variant of the system with a deliberate bug that breaks one rule. The zero value
// breaks none. The Rules fields take effect only with the build tag btrlog_mutants. The boolean
// fields change the simulator's own drivers.
type Mutant struct {
	Name string
	// Breaks names the rule and describes how the mutant breaks it.
	Breaks string
	Rules  protocol.Rules
	// World is set if random simulation rarely exposes the mutant. In that case the explorer
	// searches for a violation in the world that these options describe.
	World *explore.Options
	// NoHurry and NoRations each leave out a part of what a node does when it is short of space.
	NoHurry, NoRations bool
	// NoCredit grants no credit (CR1). KeepCredit keeps a credit that its shard has ended (CR2).
	NoCredit, KeepCredit bool
	// focus, if not nil, replaces the general worlds of the seeds.
	focus *focus
	// ReplyBeforeCommit sends a batch's replies too early, while the batch is still being written
	// (P14).
	ReplyBeforeCommit bool
	// AckOutOfOrder takes any finished write for the oldest one in flight (P14).
	AckOutOfOrder bool
	// SyncLeftOut makes every sync report success and do nothing (P14).
	SyncLeftOut bool
	// UnlinkBeforeSync removes files too early, while the preceding write is still in flight (T6).
	UnlinkBeforeSync bool
	// StampLate stamps an object with the wrong watermark. It reads the watermark at upload time,
	// instead of together with the records (A3, H11).
	StampLate bool
	// FlushEarly archives a segment before the watermark covers it, and never archives it again
	// (A2, H13).
	FlushEarly bool
	// ReuseAfterCancel wrongly reuses the LSNs of cancelled appends (P10).
	ReuseAfterCancel bool
	// Archiver breaks the rules that decide which node archives a segment, and when.
	Archiver archiver.Rules
	// Collect breaks the rules of retention and garbage collection.
	Collect collect.Rules
	// Identity breaks the rules for creating a cluster and starting a node.
	Identity identity.Rules
	// Archive breaks the rules for deleting redundant copies.
	Archive archive.Rules
	// KeepAddress keeps using a node's first address and never repeats the lookup (P4).
	KeepAddress bool
	// BelieveLists treats archived records as lost if the object store's listings do not show them
	// yet (P3).
	BelieveLists bool
	// StatusByHighest counts a node as a copy of every record up to its highest, even if it has
	// holes or void copies.
	StatusByHighest bool
	// FromSurvivors assesses only the logs of which a member answers. FormerMembers assesses each
	// log by the members that it had at first.
	FromSurvivors, FormerMembers bool
	// IgnoreFull and IgnoreFences hide from the assessment that a node is full, and that it has
	// promised an epoch which is not active.
	IgnoreFull, IgnoreFences bool
	// RefuseDamage refuses to open a store that has lost data, instead of salvaging it.
	RefuseDamage bool
	// TrustStore takes whatever store a node finds, even none, for the one that it had.
	TrustStore bool
	// AckNeighbour credits all acks in a shared packet to the log named in the packet's first
	// message (P9).
	AckNeighbour bool
	// BelieveRefusals takes a create that was refused with 412 for proof that the object exists.
	BelieveRefusals bool
	// HideStalls leaves the logs of a hung disk out of a node's heartbeats (P12).
	HideStalls bool
	// FullIsLost gives up the store on a full disk when the node starts (DK4).
	FullIsLost bool
	// LeaveInDoubt never opens a log to end a node's doubt (D3). CountDoubters hides such a doubt
	// from the margins.
	LeaveInDoubt, CountDoubters bool
}

// mutants returns all mutants.
func mutants() []Mutant {
	r := func(name, breaks string, set func(*protocol.Rules)) Mutant {
		m := Mutant{Name: name, Breaks: breaks}
		set(&m.Rules)
		return m
	}
	explored := func(o explore.Options, m Mutant) Mutant {
		m.World = &o
		return m
	}
	in := func(f *focus, m Mutant) Mutant {
		m.focus = f
		return m
	}
	late := Mutant{
		Name:      "stamp-late",
		Breaks:    "A3, H11: an object is stamped with a later watermark than its records",
		StampLate: true,
		focus:     voidedUploads,
	}
	late.Rules.FlushUncommitted = true
	return []Mutant{
		{Name: "status-by-highest", Breaks: "status: a node counts as a copy of all records up to its highest",
			StatusByHighest: true},
		{Name: "status-counts-doubters", Breaks: "status: a node counts although it cannot tell where the log ends",
			CountDoubters: true, focus: diskWorld},
		{Name: "leave-in-doubt", Breaks: "D3, P16: nobody opens an idle log that a lost disk has left in doubt",
			LeaveInDoubt: true, focus: diskWorld},
		{Name: "hide-stalls", Breaks: "P12: the logs of a hung disk get no failure snapshot while their node answers",
			HideStalls: true, focus: diskWorld},
		{Name: "full-is-lost", Breaks: "DK4: a node gives up a disk that is full", FullIsLost: true, focus: diskWorld},
		{Name: "believe-refusals", Breaks: "P13: a refused upload counts as archived, although nobody saw the object",
			BelieveRefusals: true, Archive: archive.Rules{TrustExisting: true}, focus: refusingStores},
		{Name: "health-from-survivors", Breaks: "health: a log vanishes with its last node",
			FromSurvivors: true, focus: nightWorld},
		{Name: "health-by-former-members", Breaks: "health: a log is judged by nodes that it has left",
			FormerMembers: true, focus: nightWorld},
		{Name: "health-ignores-full", Breaks: "health: a full node counts as one that accepts appends",
			IgnoreFull: true, focus: nightWorld},
		{Name: "health-ignores-moves", Breaks: "health: a log counts as well while its move is stuck",
			IgnoreFences: true, focus: nightWorld},
		r("read-without-fence", "P2: recovery reads without the fence", func(r *protocol.Rules) {
			r.ReadWithoutFence = true
		}),
		r("promise-by-number", "P2: a node promises an epoch that is not recorded in its object store",
			func(r *protocol.Rules) { r.PromiseByNumber = true }),
		r("take-appends-below-promise", "P2: a fenced writer's append is stored", func(r *protocol.Rules) {
			r.TakeAppendsBelowPromise = true
		}),
		r("decide-early", "P2, X2: an open decides with replies from fewer than Qr recorded nodes",
			func(r *protocol.Rules) { r.DecideEarly = true }),
		explored(explore.Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Damages: 1},
			r("damaged-is-absent", "P3: an unreadable record counts as absent", func(r *protocol.Rules) {
				r.DamagedIsAbsent = true
			})),
		r("missing-tail-is-absent", "P3, H16: a damaged node reports all LSNs after its last record as absent",
			func(r *protocol.Rules) { r.DoubtIsAbsent = true }),
		in(lostFiles, r("doubt-ends-at-once",
			"P3, H17: any activation ends the doubt that a loss has left",
			func(r *protocol.Rules) { r.DoubtEndsAtOnce = true })),
		in(lostStores, Mutant{Name: "lost-store-is-whole", TrustStore: true,
			Breaks: "P3, DK2: an empty or older store takes the place of a lost one, and causes no doubt"}),
		{Name: "refuse-damage", Breaks: "P3: a node with a damaged disk does not start", RefuseDamage: true},
		r("trust-foreign-archive",
			"P3, H4: archived-through counts above an object's own cLSN", func(r *protocol.Rules) {
				r.TrustForeignArchive, r.FlushUncommitted = true, true
			}),
		r("blank-nodes-vote", "P4: an incarnation that is not on record counts", func(r *protocol.Rules) {
			r.BlankNodesVote = true
		}),
		explored(explore.Options{Nodes: 3, Qw: 2, Writers: 3, Records: 1, Wipes: 1, Opened: true},
			r("answer-for-another",
				"P4, X9: a node accepts and answers requests for a former incarnation", func(r *protocol.Rules) {
					r.WrongIncarnationAnswers = true
				})),
		explored(explore.Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Opened: true, Forwarder: true},
			r("ack-for-peer", "P9, FW1: a forwarder acknowledges for its peer", func(r *protocol.Rules) {
				r.AckForPeers = true
			})),
		r("refusal-is-gone",
			"P4: a node counts as gone when another node refuses at its old address",
			func(r *protocol.Rules) {
				r.RefusalIsGone = true
			}),
		{Name: "keep-address", Breaks: "P4: a client never looks up a node's address again", KeepAddress: true},
		explored(explore.Options{Nodes: 3, Qw: 2, Writers: 3, Records: 1, Opened: true},
			r("ignore-recorded-start", "P5, H2: B ignores the epoch starts in the metadata", func(r *protocol.Rules) {
				r.IgnoreRecordedStart = true
			})),
		r("lose-unasked", "P5: records are given up without asking all nodes and the archive", func(r *protocol.Rules) {
			r.LoseUnasked = true
		}),
		in(unlistedDisasters, r("lose-unlisted",
			"P5: records are given up after one listing, although listings may lag",
			func(r *protocol.Rules) { r.LoseUnlisted = true })),
		{Name: "believe-lists", Breaks: "P3: archived records count as lost if they are not listed yet",
			BelieveLists: true},
		in(zombieDisasters, r("no-loss-skip",
			"P5: LSNs may be assigned again after an accepted loss",
			func(r *protocol.Rules) { r.NoLossSkip = true })),
		r("no-repair", "P6: the tail is not written again", func(r *protocol.Rules) { r.NoRepair = true }),
		r("repair-keeps-label", "P6: the tail is rewritten under its old labels", func(r *protocol.Rules) {
			r.RepairKeepsLabel = true
		}),
		r("no-copy-to-newcomers", "P6, H3: committed records are not copied to a new ensemble",
			func(r *protocol.Rules) { r.NoCopyToNewcomers = true }),
		in(lossyMoves, r("free-by-any-quorum",
			"P6: a copy is freed once any Qw nodes have it, even if they lack earlier records",
			func(r *protocol.Rules) { r.FreeByAnyQuorum = true })),
		r("activate-before-record", "P7, H1: Activate goes out before the CAS", func(r *protocol.Rules) {
			r.ActivateBeforeRecord = true
		}),
		r("shorten-unarchived", "P7: an open drops entries of the history whose copies may still be needed",
			func(r *protocol.Rules) { r.ShortenUnarchived = true }),
		in(missedEpochs, r("keep-below-floor",
			"P7, H8: a node keeps copies below the floor of a shortened history",
			func(r *protocol.Rules) { r.KeepBelowFloor = true })),
		in(missedEpochs, r("judge-below-floor",
			"P8: a reader serves copies below the floor of a shortened history",
			func(r *protocol.Rules) { r.JudgeBelowFloor = true })),
		r("void-from-start-only", "P7, H8: activation voids only from the new start", func(r *protocol.Rules) {
			r.VoidFromStartOnly = true
		}),
		explored(explore.Options{Nodes: 3, Qw: 2, Writers: 2, Records: 2, Opened: true},
			r("watermark-before-activate", "P7, H9: a node accepts a watermark before activation",
				func(r *protocol.Rules) { r.WatermarkBeforeActivate = true })),
		in(staleFollowed, r("announce-before-activate", "P7, H9: a node serves up to a watermark that a later "+
			"epoch has announced", func(r *protocol.Rules) { r.AnnounceBeforeActivate = true })),
		r("label-is-owner", "P8, H6: copies are void unless their label is the epoch that owns the LSN",
			func(r *protocol.Rules) { r.LabelIsOwner = true }),
		r("commit-out-of-order", "P9: the watermark skips gaps", func(r *protocol.Rules) { r.CommitOutOfOrder = true }),
		r("commit-below-quorum", "P9: a record commits with only Qw − 1 copies", func(r *protocol.Rules) {
			r.CommitBelowQuorum = true
		}),
		{Name: "ack-neighbour", Breaks: "P9: an ack in a shared packet is credited to another log of that packet",
			AckNeighbour: true},
		{Name: "ack-uncompared",
			Breaks:           "P9: a node acknowledges different bytes for an LSN that it already stores",
			ReuseAfterCancel: true,
			Rules:            protocol.Rules{AckUncompared: true}},
		r("watermark-falls", "P9: the watermark of a reader may fall", func(r *protocol.Rules) {
			r.WatermarkFalls = true
		}),
		{
			Name:             "reuse-after-cancel",
			Breaks:           "P10: the LSN of a cancelled append is assigned again",
			ReuseAfterCancel: true,
		},
		r("drop-before-archived", "P13: local data is dropped before the object is confirmed", func(r *protocol.Rules) {
			r.DropBeforeArchived = true
		}),
		{
			Name:              "reply-before-commit",
			Breaks:            "P14: a reply is sent while its write is in flight",
			ReplyBeforeCommit: true,
			focus:             cutsAfterAcks,
		},
		{Name: "ack-out-of-order", Breaks: "P14: a write is acknowledged before an earlier one has finished",
			AckOutOfOrder: true, focus: cutsInOverlap},
		{Name: "sync-left-out", Breaks: "P14: nothing is ever forced", SyncLeftOut: true},
		in(cutsAfterPromises, r("promise-not-durable", "P14: a promise is sent but not written to disk",
			func(r *protocol.Rules) { r.PromiseNotDurable = true })),
		r("archived-not-durable", "P14, H5: archived-through is not written", func(r *protocol.Rules) {
			r.ArchivedNotDurable = true
		}),
		{
			Name:       "flush-early",
			Breaks:     "A2, H13: a segment is archived before the watermark covers it, and not again",
			FlushEarly: true,
		},
		r("never-seal-cut", "A2, H14: a segment that a takeover cut short waits to be filled", func(r *protocol.Rules) {
			r.NeverSealCut = true
		}),
		r("after-maintenance", "P16, H20: a writer goes on because the latest open was maintenance",
			func(r *protocol.Rules) { r.AfterMaintenance = true }),
		r("maintenance-appends", "P16, H21: maintenance appends a record",
			func(r *protocol.Rules) { r.MaintenanceAppends = true }),
		r("maintenance-fences", "P16: a writer stops when maintenance opens its log",
			func(r *protocol.Rules) { r.MaintenanceFences = true }),
		r("leave-despite-promise", "P17, H22: a node drops a log although a later open may be adding the node",
			func(r *protocol.Rules) { r.LeaveDespitePromise = true }),
		r("leave-silently", "P17, H23: a node drops a log but stays at its old epoch",
			func(r *protocol.Rules) { r.LeaveSilently = true }),
		late,
		{Name: "archive-out-of-turn", Breaks: "A2: every node archives a complete segment at once",
			Archiver: archiver.Rules{NoRanks: true}, focus: calmWorld},
		{Name: "no-hurry", Breaks: "L4: a node that is short of space waits for the flush age", NoHurry: true,
			focus: crowdedWorld},
		{Name: "no-rations", Breaks: "L4: a full node refuses the appends that would let it free space",
			NoRations: true, focus: crowdedWorld},
		{Name: "no-credit", Breaks: "CR1: a crowded shard grants no credit", NoCredit: true, focus: floodedWorld},
		{Name: "keep-credit", Breaks: "CR2: a client keeps a credit that has ended", KeepCredit: true,
			focus: floodedWorld},
		in(failingOpens, r("keep-spare-copies", "P18: a node keeps the repair of every failed open",
			func(r *protocol.Rules) { r.KeepSpareCopies = true })),
		in(failingOpens, r("spare-by-own-history", "P18, H25: an epoch that a node has not activated counts as failed",
			func(r *protocol.Rules) { r.SpareByOwnHistory = true })),
		in(crowdedWorld, r("no-carry", "L4: a record that does not commit pins its file",
			func(r *protocol.Rules) { r.NoCarry = true })),
		in(handoverWorld, r("hand-over-part", "SH4: a log changes shards without its last records",
			func(r *protocol.Rules) { r.HandOverPart = true })),
		in(handoverWorld, r("keep-earlier-copy", "SH5: a restart prefers the part of a log that was copied ahead",
			func(r *protocol.Rules) { r.KeepEarlierCopy = true })),
		{
			Name:    "delete-first",
			Breaks:  "A4: retention deletes objects before it records the trim point",
			Collect: collect.Rules{DeleteFirst: true},
		},
		{
			Name:    "collect-once",
			Breaks:  "A4: an object that a delayed PUT recreates is never deleted again",
			Collect: collect.Rules{NeverAgain: true},
			focus:   lateUploads,
		},
		{Name: "found-again",
			Breaks:   "ID1: a directory that belongs to a cluster founds another one in an emptied bucket",
			Identity: identity.Rules{FoundAgain: true}},
		{Name: "start-beside-twin", Breaks: "ID3: a clone of a data directory starts while the original runs",
			Identity: identity.Rules{BesideTwin: true}},
		{Name: "trust-sources", Breaks: "A4, AD2: a pack is deleted without reading the pack that it was merged into",
			Archive: archive.Rules{TrustSources: true}, focus: rottenPacks},
		{Name: "trust-listings", Breaks: "A4, AD2: a pack is deleted without reading the other copies of its records",
			Archive: archive.Rules{TrustListings: true}, focus: rottenPacks},
		{Name: "trust-unlisted", Breaks: "A4, AD2: an object is deleted in favour of one that may not be listed yet",
			Archive: archive.Rules{TrustUnlisted: true}, focus: unlistedCovers},
		{Name: "retention-by-wall-clock", Breaks: "A5: retention by age believes the store's clock",
			Collect: collect.Rules{TrustWallClocks: true}},
		{
			Name:             "unlink-before-sync",
			Breaks:           "T6: a file is deleted before the index snapshot that replaces it is durable",
			UnlinkBeforeSync: true,
			focus:            cutsAfterUnlinks,
		},
	}
}

// mutantNamed finds a mutant.
func mutantNamed(name string) (Mutant, bool) {
	for _, m := range mutants() {
		if m.Name == name {
			return m, true
		}
	}
	return Mutant{}, false
}

// Verdict is the result of trying to kill one mutant.
type Verdict struct {
	Name   string `json:"name"`
	Breaks string `json:"breaks"`
	Killed bool   `json:"killed"`
	Seed   uint64 `json:"seed"`  // the seed that killed it
	Seeds  int    `json:"seeds"` // number of seeds tried
	By     string `json:"by"`    // the violated rule
	How    string `json:"how"`
	Events int    `json:"events"` // length of the run that killed it
	// Focus names the focused world that the seeds ran in. It is empty for the general worlds.
	Focus string `json:"focus,omitempty"`
	// Explorer is set if the explorer produced the verdict. Steps and Trace then describe the path
	// that the explorer took.
	Explorer bool     `json:"explorer"`
	Steps    int      `json:"steps,omitempty"`
	Trace    []string `json:"trace,omitempty"`
	CPU      float64  `json:"-"`
}

// knownKillers has a seed that killed the mutant when the table was last updated. hunt tries that
// seed first. An outdated entry only costs time; "sim mutants" prints the current seeds. A mutant
// that needs more than a few dozen seeds belongs in a focus, not here.
var knownKillers = map[string]uint64{
	"missing-tail-is-absent":  8,
	"blank-nodes-vote":        9,
	"answer-for-another":      9,
	"refusal-is-gone":         8,
	"keep-address":            8,
	"lose-unasked":            21,
	"believe-lists":           18,
	"no-copy-to-newcomers":    11,
	"commit-below-quorum":     8,
	"promise-by-number":       4,
	"label-is-owner":          15,
	"commit-out-of-order":     33,
	"ack-neighbour":           9,
	"archived-not-durable":    8,
	"after-maintenance":       87,
	"maintenance-appends":     2,
	"maintenance-fences":      2,
	"leave-despite-promise":   20,
	"delete-first":            5,
	"retention-by-wall-clock": 6,
}

// seedsBeforeExplorer is how many seeds are tried on a mutant that has a World before the explorer
// takes over.
const seedsBeforeExplorer = 5

// hunt runs a mutant on successive seeds until one kills it. If the mutant survives and has a
// World, hunt runs the explorer.
func hunt(m Mutant, from uint64, n int) Verdict {
	v := Verdict{Name: m.Name, Breaks: m.Breaks}
	if m.focus != nil {
		v.Focus = m.focus.name
	}
	survives := func(_ int, o outcome) bool {
		v.Seeds++
		if o.failure != nil {
			v.Killed, v.Seed, v.By, v.How, v.Events =
				true, o.failure.Seed, o.failure.Rule, o.failure.Message, o.counters.Events
		}
		return !v.Killed
	}
	seed, known := knownKillers[m.Name]
	if !known || seed < from || seed >= from+uint64(n) || survives(0, runSeed(seed, m, false)) {
		if m.World != nil {
			n = min(n, seedsBeforeExplorer)
		}
		inOrder(0, n, func(i int) outcome { return runSeed(from+uint64(i), m, false) }, survives)
	}
	if !v.Killed && m.World != nil {
		o := *m.World
		o.Rules = m.Rules
		f := explore.Run(o)
		v.Killed, v.Explorer, v.By, v.How, v.Steps, v.Events, v.Trace =
			f.Rule != "", true, f.Rule, f.Message, len(f.Trace), f.States, f.Trace
	}
	return v
}
