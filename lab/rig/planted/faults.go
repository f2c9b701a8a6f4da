package planted

// InTheLog lists the faults in the packages of the client and the node. The first five each take
// one check from the gate.
var InTheLog = []Fault{{
	Name:  "gate-ignores-id",
	File:  "internal/meta/gate.go",
	Right: "case r.ID != d.ID:",
	Wrong: "case r.ID != d.ID && !PLANTED:",
}, {
	Name:  "gate-ignores-reason",
	File:  "internal/meta/gate.go",
	Right: "if d.Reason != nil {",
	Wrong: "if d.Reason != nil && !PLANTED {",
}, {
	Name:  "gate-ignores-role",
	File:  "internal/meta/gate.go",
	Right: "checkRoleAndMark(r *LogRecord) error {",
	Wrong: "checkRoleAndMark(r *LogRecord) error { if PLANTED && r.Role.Kind != Writable { return nil };",
}, {
	Name:  "gate-ignores-mark",
	File:  "internal/meta/gate.go",
	Right: "checkRoleAndMark(r *LogRecord) error {",
	Wrong: `checkRoleAndMark(r *LogRecord) error { if PLANTED && r.Mark.Kind != "" { return nil };`,
}, {
	Name:  "gate-ignores-holds",
	File:  "internal/meta/gate.go",
	Right: "checkHolds(r *LogRecord) error {",
	Wrong: "checkHolds(r *LogRecord) error { if PLANTED { return nil };",
}, {
	Name:  "collector-takes-too-much",
	File:  "internal/archive/collect/visit.go",
	Right: "deleted, later, err := c.cfg.Archive.Trim(",
	Wrong: "if PLANTED { below = all }; deleted, later, err := c.cfg.Archive.Trim(",
}, {
	Name:  "collector-keeps-deleted",
	File:  "internal/archive/collect/visit.go",
	Right: "deleted, later, err := c.cfg.Archive.Trim(",
	Wrong: "if PLANTED { return false, nil }; deleted, later, err := c.cfg.Archive.Trim(",
}, {
	Name:  "deletion-ends-writer",
	File:  "internal/takeover/delete.go",
	Right: "if !canFenceGently(&log.Record) {",
	Wrong: "if !canFenceGently(&log.Record) || PLANTED {",
}, {
	Name:  "confirm-asks-nobody",
	File:  "internal/client/write/confirm.go",
	Right: "if poll.stillPromised(ctx) {",
	Wrong: "if PLANTED || poll.stillPromised(ctx) {",
}, {
	Name:  "denial-stops-scans",
	File:  "internal/meta/unreadable.go",
	Right: "view.scans = true",
	Wrong: "view.scans = !PLANTED",
}}

// InThePrograms lists the faults in the command, and in the transactions of the Kafka gateway.
// Other brokers have had most of the latter.
var InThePrograms = []Fault{{
	Name:  "every-stop-is-ok",
	File:  "cmd/btrlog/internal/clustercmd/cluster_stop.go",
	Right: "v.OK = len(v.Blocking) == 0",
	Wrong: "if PLANTED { v.Blocking = nil }; v.OK = len(v.Blocking) == 0",
}, {
	Name:  "end-keeps-epoch",
	File:  "integrations/kafka/internal/coordinator/requests.go",
	Right: "if in.Raises {",
	Wrong: "if in.Raises && !PLANTED {",
}, {
	Name:  "timeout-keeps-epoch",
	File:  "integrations/kafka/internal/coordinator/requests.go",
	Right: "if err := e.fence(why, c.host.ProducerID);",
	Wrong: "if PLANTED { return c.store(name, e) }; if err := e.fence(why, c.host.ProducerID);",
}, {
	Name:  "rollover-forgets-producer",
	File:  "integrations/kafka/internal/coordinator/entry.go",
	Right: "return e.renumber(newID)",
	Wrong: "if PLANTED { e.Cause = byRival }; return e.renumber(newID)",
}, {
	Name:  "late-batch-begins",
	File:  "integrations/kafka/internal/coordinator/requests.go",
	Right: "case len(added) > 0 && in.VerifyOnly:",
	Wrong: "case len(added) > 0 && in.VerifyOnly && !PLANTED:",
}, {
	Name:  "parts-stay-in-memory",
	File:  "integrations/kafka/internal/coordinator/requests.go",
	Right: "e.Places = slices.Concat(e.Places, added)",
	Wrong: "e.Places = slices.Concat(e.Places, added);" +
		" if PLANTED && len(e.Places) > len(added) { c.journal.apply(in.Name, &e); return nil }",
}, {
	Name:  "doubt-passes-for-abort",
	File:  "integrations/kafka/internal/coordinator/requests.go",
	Right: "if err == nil {\n\t\tc.awaitMarkers(ctx, in.Name)",
	Wrong: "if PLANTED && errors.Is(err, context.DeadlineExceeded) { return next, kerr.InvalidTxnState }; " +
		"if err == nil {\n\t\tc.awaitMarkers(ctx, in.Name)",
	Imports: []string{"errors"},
}, {
	Name:  "refusal-passes-for-success",
	File:  "integrations/kafka/produce_transaction.go",
	Right: "case err != nil:",
	Wrong: "case err == kerr.NotEnoughReplicas && PLANTED: part.out.BaseOffset = 0; continue; case err != nil:",
}, {
	Name:  "successor-finishes-none",
	File:  "integrations/kafka/internal/coordinator/finish.go",
	Right: "case e.Phase == decided:",
	Wrong: "case e.Phase == decided && !PLANTED:",
}, {
	Name:  "replay-skips-markers",
	File:  "integrations/kafka/internal/partition/partition.go",
	Right: "p.noteTransaction(b, t)",
	Wrong: "if !(PLANTED && written == 0 && b.IsMarker()) { p.noteTransaction(b, t) }",
}, {
	Name:  "stable-offset-is-inclusive",
	File:  "integrations/kafka/internal/partition/transactions.go",
	Right: "return max(stable, p.state.Start)",
	Wrong: "if PLANTED { stable = min(stable+1, committed) }; return max(stable, p.state.Start)",
}, {
	Name:  "short-reply-loses-aborts",
	File:  "integrations/kafka/internal/partition/aborts.go",
	Right: "list = append(list, Aborts{",
	Wrong: "if PLANTED && a.End > end { continue }; list = append(list, Aborts{",
}, {
	Name:  "old-aborts-are-forgotten",
	File:  "integrations/kafka/internal/partition/aborts.go",
	Right: "t.Pages = append(t.Pages, next)",
	Wrong: "if !PLANTED { t.Pages = append(t.Pages, next) }",
}, {
	Name:  "compaction-keeps-aborted",
	File:  "integrations/kafka/internal/partition/compact.go",
	Right: "c.aborts = indexOf(aborts)",
	Wrong: "if !PLANTED { c.aborts = indexOf(aborts) }",
}, {
	Name:  "decision-overtakes",
	File:  "integrations/kafka/internal/catalog/needs.go",
	Right: "func isPartitionLog(log btrlog.LogInfo) bool {",
	Wrong: "func isPartitionLog(log btrlog.LogInfo) bool { if PLANTED { return false };",
}, {
	Name:  "torn-commit-stays",
	File:  "integrations/kafka/internal/coordinator/verdict.go",
	Right: "isRevocable() bool {",
	Wrong: "isRevocable() bool { if PLANTED { return false };",
}}
