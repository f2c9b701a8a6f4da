package ring

import (
	"io"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The client spares a stream that is sending, so that it does not take a slow link for a dead one.
func TestAStreamIsSendingUntilItsPeerHasEverything(t *testing.T) {
	s := listen(t, "127.0.0.1:0", Config{})
	addr, peer := attach(t, s, 1<<20)
	if s.Sending(addr) {
		t.Error("a new stream is sending")
	}

	const size = 16 << 20 // more than the kernel takes
	s.SendParts(addr, nil, make([]byte, size))
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	if !s.Sending(addr) {
		t.Error("the stream is not sending, although its peer has read nothing")
	}

	go func() { _, _ = io.CopyN(io.Discard, peer, 4+size) }()
	wait.For(t, "the stream to have sent everything", func() bool {
		_, err := s.Recv() // it also sends the backlog
		return err == nil && !s.Sending(addr)
	})
	if !s.Alive(addr) {
		t.Error("the stream has ended")
	}
}
