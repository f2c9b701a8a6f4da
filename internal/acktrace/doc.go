// Package acktrace contains only a test. The test runs a real log node under ptrace and inspects
// every system call. It checks that the node sends each ack only after a synced write of the
// acknowledged records has completed. As a control, the check must fail for a build that omits the
// sync (tag btrlog_nosync).
package acktrace
