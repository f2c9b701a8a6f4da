// Package upgrade upgrades a cluster node by node from the last release to this checkout, and rolls
// it back. Clients of both versions append and read throughout. Then it upgrades again, finalizes,
// and checks that old programs are refused.
//
// The test has the build tag upgrade, because it needs the commit on the last line of .ci/releases.
// Run it with 'make test-upgrade'.
package upgrade
