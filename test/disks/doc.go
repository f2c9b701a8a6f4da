// Package disks makes one of a node's two disks hang, fill up or vanish. The nodes are processes
// with their default timings, and the disk is an ext4 file system on a loop device.
//
// The tests have the build tag disks. They need root and a mount namespace. Run them with
// '.ci/checks run doctor'.
package disks
