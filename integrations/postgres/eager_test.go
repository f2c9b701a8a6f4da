package postgres

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

func TestAnEagerReadNoticesDataDeadlinesAndItsClose(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	client, err := dialEagerly(new(net.Dialer).DialContext)(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = server.Close() }()
	readEagerly(client)
	if socket, ok := client.(*eagerSocket); !ok || !socket.eager.Load() {
		t.Fatalf("the %T does not read eagerly", client)
	}

	got := make([]byte, 3)
	go func() { _, _ = server.Write([]byte("wal")) }()
	if _, err := io.ReadFull(client, got); err != nil || string(got) != "wal" {
		t.Errorf("read %q, %v", got, err)
	}
	_ = client.SetReadDeadline(time.Now().Add(2 * eagerFor))
	if _, err := client.Read(got); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a read past its deadline returns %v", err)
	}
	_ = client.SetReadDeadline(time.Time{})
	go func() { _ = client.Close() }()
	if _, err := client.Read(got); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a read of a closed connection returns %v", err)
	}
}
