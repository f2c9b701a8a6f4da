package httpstore

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// answerDNS answers one query in the framing of TCP. Every name has two IPv4 addresses, and both
// are 127.0.0.1.
func answerDNS(c net.Conn) {
	defer c.Close()
	var size uint16
	if binary.Read(c, binary.BigEndian, &size) != nil {
		return
	}
	m := make([]byte, size)
	if _, err := io.ReadFull(c, m); err != nil {
		return
	}
	end := 12 // of the question's name
	for m[end] != 0 {
		end += 1 + int(m[end])
	}
	m = m[:end+5]
	m[2], m[3], m[11] = 0x81, 0x80, 0 // a successful reply without additional records
	if isIPv4 := m[end+2] == 1; isIPv4 {
		const record = "\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x00\x00\x04\x7f\x00\x00\x01"
		m = append(m, record+record...)
		m[7] = 2
	}
	_, _ = c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(m))), m...)) // the lookup reports a failure
}

// A name for all nodes, such as that of a Kubernetes Service, keeps listing a dead machine.
func TestDialerPassesASilentAddress(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	var d Dialer
	defer d.CloseAll()
	d.Resolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerDNS(server)
		return client, nil
	}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var attempts atomic.Int32
	d.Control = func(string, string, syscall.RawConn) error {
		if attempts.Add(1) == 1 {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	if _, err := d.DialContext(ctx, "tcp", "nodes.test.:"+port); err != nil {
		t.Fatalf("the second address answers, but: %v", err)
	}

	// The store recognizes an unreachable node by the error's Op.
	refusing := Dialer{Dialer: net.Dialer{Resolver: d.Resolver,
		Control: func(string, string, syscall.RawConn) error { return io.ErrClosedPipe }}}
	_, err = refusing.DialContext(ctx, "tcp", "nodes.test.:"+port)
	if op := new(net.OpError); !errors.As(err, &op) || op.Op != "dial" || !errors.Is(err, io.ErrClosedPipe) {
		t.Fatalf("no address answers, and the error is %v", err)
	}
}
