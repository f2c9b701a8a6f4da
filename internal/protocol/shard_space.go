package protocol

// Space specifies which records a shard has disk space for. Promises, activations, watermarks and
// reads are never refused for lack of space (R15).
type Space uint8

const (
	// SpaceFree admits all records.
	SpaceFree Space = iota
	// SpaceRepairs admits only an opener's repairs, so that a log can be opened while its nodes are
	// full. A repair of [R, T] is at most one window long. Appends and copies get StatusNoSpace
	// until space is freed (P14). Copies are made during a membership change and may cover all
	// unarchived records, so they need nodes with free space.
	SpaceRepairs
	// SpaceNone admits no records.
	SpaceNone
)

// admits reports whether there is space for appends of kind k.
func (s Space) admits(k AppendKind) bool {
	return s == SpaceFree || s == SpaceRepairs && k == AppendRepair
}
