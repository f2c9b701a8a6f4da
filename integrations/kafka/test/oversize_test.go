package test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestARefusedRequestIsLoggedWithItsCause(t *testing.T) {
	f := startFleet(t, 1)
	const oversizeProduce = "\x06\x40\x00\x01\x00\x00\x00\x07" // 100 MiB and a byte
	_, err := f.dial(0).Write([]byte(oversizeProduce))
	cluster.Must(t, err)
	g := f.gateways[0]
	cluster.Must(t, g.Await(t.Context(), "the warning", func() bool {
		return strings.Contains(g.Output(), "closed a connection")
	}))
	contains(t, g.Output(), "Produce request has 104857601 bytes, and the limit is 100 MiB")
}
