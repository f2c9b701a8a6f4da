package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

var (
	serverAddr = netip.MustParseAddrPort("127.1.0.1:4460")
	clientAddr = netip.MustParseAddrPort("127.1.0.2:4460")
)

func all(_, _ netip.Addr) bool  { return true }
func none(_, _ netip.Addr) bool { return false }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestAConnectionStallsDuringACutAndEndsWithItsProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := New()
		server := network.Host(serverAddr.Addr())
		client := network.Host(clientAddr.Addr())
		listener := must(server.Listen(serverAddr))
		near := must(client.DialContext(t.Context(), "tcp", serverAddr.String()))
		far := must(listener.Accept())

		network.SetCuts(all)
		must(far.Write([]byte("last words")))
		server.Kill()
		must(0, near.SetReadDeadline(time.Now().Add(time.Hour)))
		if _, err := near.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a read during a cut: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := client.DialContext(ctx, "tcp", serverAddr.String()); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a dial during a cut: %v", err)
		}

		network.SetCuts(none)
		must(0, near.SetReadDeadline(time.Time{}))
		if got := must(io.ReadAll(near)); string(got) != "last words" {
			t.Fatalf("after the cut, the connection has %q", got)
		}
		_, err := client.DialContext(t.Context(), "tcp", serverAddr.String())
		if !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("a dial to a dead process: %v", err)
		}
		if _, err := server.Listen(serverAddr); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("a dead process listens: %v", err)
		}
	})
}

func TestADatagramTakesItsTimeAndIsLostDuringACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := New()
		server := must(network.Host(serverAddr.Addr()).ListenPacket(serverAddr))
		client := must(network.Host(clientAddr.Addr()).ListenPacket(clientAddr))

		network.SetCuts(all)
		must(client.WriteToUDPAddrPort([]byte("lost"), serverAddr))
		network.SetCuts(none)
		must(client.WriteToUDPAddrPort([]byte("kept"), serverAddr))

		sent := time.Now()
		got := make([]byte, 4)
		_, from, err := server.ReadFromUDPAddrPort(got)
		if err != nil || string(got) != "kept" || from != clientAddr || time.Since(sent) != Delay {
			t.Fatalf("got %q from %v after %v: %v", got, from, time.Since(sent), err)
		}
	})
}
