// Package testport reserves loopback ports for tests that restart a server, or that need an address
// at which nobody answers.
//
// Port 0 does not suit such tests. While their server is down, the kernel may give its port to any
// other socket on the machine. The ports of this package are above those that Linux assigns.
package testport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"time"
)

// Run is the number of consecutive ports in a reservation. A node needs one for each shard.
const Run = 3

const (
	lowest = 61000
	blocks = (1<<16 - lowest) / (Run + 1) // the last port of a block serves as its lock
)

// Reserve returns the first of Run consecutive ports on 127.0.0.1. No other caller in any process
// gets them until release is called. Stop the server before that.
func Reserve(t testing.TB) (port int, release func()) {
	t.Helper()
	port, release, err := Take()
	if err != nil {
		t.Fatal(err)
	}
	return port, release
}

// Take is like [Reserve], for a caller that is not a test.
func Take() (port int, release func(), err error) {
	var last error
	// The order is random, so that late messages for one test seldom reach the next one.
	for _, block := range rand.Perm(blocks) {
		port = lowest + block*(Run+1)
		lock, err := net.Listen("tcp", address(port+Run))
		if last = err; err != nil {
			continue
		}
		// A child process could inherit a trial listener for a moment, so dial instead.
		conn, err := net.DialTimeout("tcp", address(port), time.Second)
		if err != nil {
			return port, func() { _ = lock.Close() }, nil
		}
		conn.Close()
		lock.Close()
	}
	return 0, nil, fmt.Errorf("no ports from %d up are free; the last error was: %v", lowest, last)
}

// Address reserves ports until the test ends, and returns the first as host:port. Call it before
// you register the cleanup that stops the server.
func Address(t testing.TB) string {
	t.Helper()
	port, release := Reserve(t)
	t.Cleanup(release)
	return address(port)
}

func address(port int) string { return fmt.Sprint("127.0.0.1:", port) }
