// Package acktrace contains only a test. The test runs a real log node under ptrace and inspects
// every system call. It checks that the node acknowledges records only after it has written and
// synced them. As a control, the check must fail for a build that omits the sync (tag
// btrlog_nosync).
package acktrace
