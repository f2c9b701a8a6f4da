// Package upgrade upgrades a cluster node by node from the last release to this checkout, and rolls
// it back. Clients of both versions append and read throughout. Then it upgrades again, finalizes,
// and checks that old programs are refused. With the further build tag releases, it
// also upgrades the stopped clusters of earlier releases.
//
// The test has the build tag upgrade, because it needs the commits in .ci/releases.
// Run it with 'make test-upgrade'.
package upgrade
