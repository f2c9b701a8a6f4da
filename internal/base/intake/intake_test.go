package intake

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// store serves a handler that reads each body whole, and keeps the last one until keep is closed.
func store(t *testing.T, g *Gate, arrived chan<- int, keep <-chan struct{}) *httptest.Server {
	t.Helper()
	s := httptest.NewServer(Bounded(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := g.Receive(w, r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		defer body.Close()
		b, err := io.ReadAll(body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		body.Arrived()
		arrived <- len(b)
		<-keep
	}), g.limits.Timeout))
	t.Cleanup(s.Close)
	return s
}

// announce sends a request without its body.
func announce(t *testing.T, s *httptest.Server, bytes int) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", bytes); err != nil {
		t.Fatal(err)
	}
	return c
}

func post(t *testing.T, s *httptest.Server, n int) int {
	t.Helper()
	r, err := s.Client().Post(s.URL, "", bytes.NewReader(make([]byte, n)))
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	return r.StatusCode
}

// wait returns when ok is true.
func wait(t *testing.T, what string, ok func() bool) {
	t.Helper()
	limit, tick := time.NewTimer(20*time.Second), time.NewTicker(time.Millisecond)
	defer limit.Stop()
	defer tick.Stop()
	for !ok() {
		select {
		case <-limit.C:
			t.Fatalf("waited 20 s for %s", what)
		case <-tick.C:
		}
	}
}

// Requests that announce bodies and never send them take places, but no memory.
func TestAnnouncedBodiesCostNothing(t *testing.T) {
	g := New(Limits{Bytes: 1 << 20, Bodies: 64, Timeout: time.Hour})
	arrived, keep := make(chan int, 1), make(chan struct{})
	close(keep)
	s := store(t, g, arrived, keep)
	for range 10 {
		announce(t, s, 1<<20)
	}
	wait(t, "ten requests to begin", func() bool { return g.bodies.Used() == 10 })
	if status := post(t, s, 1<<20); status != http.StatusOK || <-arrived != 1<<20 {
		t.Fatalf("a body that fits is answered with %d", status)
	}
}

// While large bodies fill the memory, small ones are served.
func TestSmallBodiesHaveRoomOfTheirOwn(t *testing.T) {
	g := New(Limits{Bytes: 1 << 20, Bodies: 64, Timeout: time.Hour})
	arrived, keep := make(chan int, 2), make(chan struct{})
	s := store(t, g, arrived, keep)
	large, small := make(chan int), make(chan int)
	go func() { large <- post(t, s, 1<<20) }()
	<-arrived
	if status := post(t, s, 100<<10); status != http.StatusServiceUnavailable {
		t.Fatalf("a large body above the limit is answered with %d", status)
	}
	go func() { small <- post(t, s, smallBody) }()
	if n := <-arrived; n != smallBody {
		t.Fatalf("%d bytes arrived", n)
	}
	close(keep)
	if a, b := <-large, <-small; a != http.StatusOK || b != http.StatusOK {
		t.Fatalf("the bodies that fit are answered with %d and %d", a, b)
	}
	wait(t, "the memory to be given back", func() bool { return g.Bytes() == 0 && g.bodies.Used() == 0 })
}

// A body that does not come ends its connection, also if nobody reads it.
func TestBodyThatNeverComes(t *testing.T) {
	const timeout = 50 * time.Millisecond
	g := New(Limits{Bytes: 1 << 20, Bodies: 64, Timeout: timeout})
	unread := httptest.NewServer(Bounded(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), timeout))
	defer unread.Close()
	for name, s := range map[string]*httptest.Server{"read": store(t, g, nil, nil), "unread": unread} {
		c := announce(t, s, 9)
		if err := c.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, c); err != nil {
			t.Errorf("%s: the connection stays: %v", name, err)
		}
	}
	wait(t, "the places to be given back", func() bool { return g.bodies.Used() == 0 })
}

func TestOneAddressLeavesRoomForOthers(t *testing.T) {
	s := NewSlots("requests", 4, 2)
	enter := func(address string, want bool) {
		t.Helper()
		if err := s.Enter(address); (err == nil) != want || err != nil && !errors.Is(err, ErrBusy) {
			t.Fatalf("%s: %v", address, err)
		}
	}
	enter("10.0.0.1:1", true)
	enter("10.0.0.1:2", true)
	enter("10.0.0.1:3", false)
	enter("10.0.0.2:1", true)
	enter("[fe80::1]:1", true)
	enter("10.0.0.3:1", false)
	s.Leave("10.0.0.1:2")
	enter("10.0.0.3:1", true)
	for _, a := range []string{"10.0.0.1:1", "10.0.0.2:1", "[fe80::1]:1", "10.0.0.3:1"} {
		s.Leave(a)
	}
	if s.Used() != 0 || len(s.from) != 0 {
		t.Fatalf("%d slots and %d addresses are left", s.Used(), len(s.from))
	}
}
