package btrlog

import "github.com/btrlog/btrlog/internal/meta"

// Role says what a cluster may do with a log that a mirror keeps in two clusters; see
// docs/REGIONS.md. In any role but [Writable], appends, trims and deletions fail with
// [ErrReadOnly]. Readers work in every role.
type Role string

// The roles of a log.
const (
	// Writable is the role of a log in its home, and of every log that is not mirrored.
	Writable = Role(meta.Writable)
	// Mirrored is the role of a copy, to which only the mirror appends.
	Mirrored = Role(meta.Copy)
	// Sealed is the role of a log that has left this cluster, and is no copy yet.
	Sealed = Role(meta.Sealed)
	// Promoting is the role of a copy that is about to become Writable.
	Promoting = Role(meta.Promoting)
)

// CheckWritable returns nil if this cluster is the log's home. Otherwise it returns the
// [ErrReadOnly] with which [Client.OpenWriter] would fail.
func (l LogInfo) CheckWritable() error {
	if l.Role == Writable {
		return nil
	}
	role := meta.Role{Kind: meta.RoleKind(l.Role), Home: l.Home}
	return &Error{Kind: ErrInvalid, Op: "open writer", Log: l.Name, Err: role.ReadOnly()}
}
