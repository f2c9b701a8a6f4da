// Package csi makes logs the volumes of Kubernetes' pods, by the Container Storage Interface. It is
// the library behind 'btrlog csi', and needs Linux. README.md is the guide.
//
// A volume is a log that package mount serves, with checkpoints. A snapshot or a clone is a fork.
// The [Controller] creates and deletes those. On each machine, a [Node] starts one daemon for each
// volume that a pod uses, and binds the daemon's mount into that pod. These rules hold:
//
//  1. No process of the driver keeps state that matters in memory. The controller's is beside the
//     log (volume.go), and a node's is in a directory of its machine (publication.go). So any call
//     can be cut short and repeated.
//  2. A daemon is no child of the plugin's container, so it outlives the plugin.
//  3. A daemon serves one pod, and never forces a takeover. The log's epoch thus takes the place of
//     attachment, also between two pods of one machine.
//  4. A pod's directory is bound only to a mount that serves, and stays bound when the daemon dies.
//     A database never sees the empty directory underneath.
//  5. The driver changes nothing with credentials of its own. Each call brings those of the
//     volume's tenant.
//  6. The controller checks all that it can before it changes anything. A call that has made a
//     log removes it before it gives a final error (leftover.go).
//  7. A node repairs what it finds, whether or not the kubelet calls (watch.go). A [Failover] does
//     that for the machines that have no node any more.
//
// Each daemon has a pod of its own, so its death hits one database. It outlasts an eviction by a
// grace of a hundred years, because a disruption budget would keep an autoscaler from removing the
// machine. The daemons' caches share their disk through locks on its directory, because the plugin
// may be away. A deleted volume stays hidden until its last fork is gone, so a snapshot copies
// nothing.
package csi
