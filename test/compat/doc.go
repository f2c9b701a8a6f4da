// Package compat checks this checkout against the releases in .ci/releases. Run it with
// "make test-compat".
//
// It holds BtrLog to two promises:
//
//  1. A program that follows the manual of the last release keeps working: the Go API, commands,
//     flags, defaults, configuration keys, exit codes, JSON, metrics and routes.
//  2. What any release stored opens whole. An earlier release's programs only write that data.
//     By default that is the last release, and with the flag -old-releases all others.
//
// Nothing is recorded in advance. Each release is built from its commit, and its own code says what
// it offers and writes the data. The accepted differences are in exceptions.txt.
//
// The package is a module of its own and imports nothing of BtrLog. Its dependencies therefore
// reach no user, and it does not matter how a release wires its modules together.
package compat
