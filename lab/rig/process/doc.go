// Package process runs child processes for tests and benchmarks: any program ([Process]), a log
// node ([Node]), and the nodes of one object store ([Group]). It needs Unix. On Linux, a child dies
// with its parent.
//
// Failures are returned as errors, so that programs can use the package. The functions that take a
// [T] end the test instead, and kill their processes when the test ends.
package process
