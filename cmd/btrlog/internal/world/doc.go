// Package world runs the whole product in one process, on the clock of testing/synctest, and lets
// generated scripts attack it. docs/TESTING.md is its manual. It needs the build tags of
// build.Simulated.
//
//	seed ──► Generate ──► Script ──► Run ──► Failure ──► Shrink ──► testdata/*.txt
//	                        ▲
//	              Sweeps ───┘
//
// A script is a list of steps. Each step is an action of a user, of a program or of chance, or a
// command line of an operator. Each file named feature_*.go declares some of both.
//
// Everybody acts through a process, which has an address on the network and its own link to each
// bucket. The bucket shows every change of a log's metadata to the ledger, with the process that
// made it. The ledger also learns what was acknowledged. The oracles know nothing else, but what
// they can read as a user does.
package world
