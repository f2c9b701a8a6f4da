// Package alerts tests the files in deploy/monitoring with a real Prometheus and real nodes.
//
// Each scenario starts a cluster, checks that no alert is active, and then causes the faults that
// the alerts are for. An alert passes once Prometheus reports it as pending or firing. The waiting
// times, which last up to a day, are tested separately by promtool.
//
// The tests have the build tag alerts. They need Prometheus, strace and a mount namespace. Run them
// with '.ci/checks run alerts'.
package alerts
