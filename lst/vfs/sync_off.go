//go:build btrlog_nosync

package vfs

// syncing is false in this build, which omits O_DSYNC and fdatasync. test/acktrace uses the
// build to show that its check fails without them. Never use it for anything else: a power failure
// loses acknowledged data.
const syncing = false
