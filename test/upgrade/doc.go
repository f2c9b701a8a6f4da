// Package upgrade upgrades a cluster node by node from each release since 0.2.0 to this checkout,
// and rolls it back. Clients of both versions append and read throughout. Then it upgrades again,
// finalizes, and checks that old programs are refused.
//
// The test has the build tag upgrade, because it needs the commits in .ci/releases.
// Run it with 'make test-upgrade'.
package upgrade
