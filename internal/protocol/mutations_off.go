//go:build !btrlog_mutants

package protocol

// Mutations reports whether this build obeys the switches in Rules. Only a build with the tag
// btrlog_mutants does.
const Mutations = false

// Mutated reports whether a switch of a Rules struct is in effect. In this build it never is, so
// the compiler removes the code that breaks the rule. Read every switch through this function.
func Mutated(set bool) bool { return false }
