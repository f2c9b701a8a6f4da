//go:build btrlog_mutants

package protocol

// Mutations reports whether this build obeys the switches in Rules. It is true in this test build.
const Mutations = true

// Mutated reports whether a switch of a Rules struct is in effect.
func Mutated(set bool) bool { return set }
