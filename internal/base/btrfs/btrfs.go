// Package btrfs makes sure that files on btrfs have the file system's checksums. Without them,
// btrfs cannot tell the disks of a mirror apart after one was away: it reads either, and a scrub
// repairs neither.
//
// A file lacks them if it has the attribute C of chattr. New files inherit that from their
// directory, and only an empty file can lose it. No program can overrule the mount options
// nodatacow and nodatasum.
package btrfs
