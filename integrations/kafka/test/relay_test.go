package test

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/testport"
)

// loss is a time in which relays lose replies.
type loss struct {
	// takes decides on a reply. Several goroutines call it.
	takes func(key kmsg.Key, version int16, body []byte) bool
	// silence is how long a connection stays open after a lost reply. Replies come in order, so it
	// gets no further one.
	silence time.Duration
	over    <-chan struct{}
}

// relays stand between the gateways and their clients.
type relays struct {
	loss atomic.Pointer[loss]
	lost atomic.Int64
}

// start returns the address of a new relay to a gateway.
func (r *relays) start(t *testing.T, gateway string) string {
	listener := must(net.Listen("tcp", testport.Address(t)))
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go r.serve(client, gateway)
		}
	}()
	return listener.Addr().String()
}

func (r *relays) serve(client net.Conn, address string) {
	// The client sees an orderly end only if the gateway has made one.
	_ = client.(*net.TCPConn).SetLinger(0)
	defer func() { _ = client.Close() }()
	gateway, err := net.Dial("tcp", address)
	if err != nil {
		return
	}

	// A request begins with its size, its key, its version and its number.
	var requests sync.Map
	go func() {
		defer func() { _ = gateway.Close() }()
		_ = relayFrames(client, gateway, func(frame []byte) bool {
			requests.Store([4]byte(frame[8:]), [4]byte(frame[4:]))
			return true
		})
	}()

	// A reply begins with its size and its request's number.
	err = relayFrames(gateway, client, func(frame []byte) bool {
		stored, _ := requests.LoadAndDelete([4]byte(frame[4:]))
		request := stored.([4]byte)
		key := kmsg.Key(binary.BigEndian.Uint16(request[:]))
		version := int16(binary.BigEndian.Uint16(request[2:]))
		l := r.loss.Load()
		if l == nil || !l.takes(key, version, frame[8:]) {
			return true
		}
		r.lost.Add(1)
		select {
		case <-time.After(l.silence):
		case <-l.over:
		}
		return false
	})
	if errors.Is(err, io.EOF) {
		_ = client.(*net.TCPConn).SetLinger(-1)
	}
}

// relayFrames ends with a connection, or at the first frame that does not pass.
func relayFrames(from, to net.Conn, passes func(frame []byte) bool) error {
	for {
		frame := make([]byte, 4)
		if _, err := io.ReadFull(from, frame); err != nil {
			return err
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		if _, err := io.ReadFull(from, frame[4:]); err != nil || !passes(frame) {
			return err
		}
		if _, err := to.Write(frame); err != nil {
			return err
		}
	}
}
