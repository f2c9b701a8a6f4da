// Package csicmd implements 'btrlog csi'. The build tags nocsi and nomount leave only a command
// that says so.
package csicmd
