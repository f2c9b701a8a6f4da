package node

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Clients that announce large requests and send nothing keep nobody from the object store or from
// reading: 8 connections used to be enough.
func TestSlowClientsHoldUpNobody(t *testing.T) {
	n := startNode(t, testConfig(t, "n1", newStore()))
	for i := range 100 {
		conn, err := net.Dial("tcp", n.Address())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		what, size := "PUT "+httpstore.Path+"cluster/x", 64<<20
		if i%2 == 0 {
			what, size = "POST "+MessagePath, maxRequestBytes
		}
		_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", what, size)
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the slow messages to begin", func() bool { return n.traffic.bodies.Arriving() == 50 })
	for _, size := range []int{100, 8 << 20} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPut,
			"http://"+n.Address()+httpstore.Path+"cluster/y",
			bytes.NewReader(make([]byte, size)))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("a PUT of %d bytes is answered with %s", size, resp.Status)
		}
	}
	c, w := dial(t, n), newWriter(1)
	c.begin(w)
	c.ack(to(n.Incarnation(), w.append(3, 100)), protocol.StatusOK)
	w.cLSN = 3
	c.ack(w.watermark(n.Incarnation(), 0), protocol.StatusOK)
	r, ok := c.mustPost(&protocol.Read{Log: w.log, Req: 1, From: 1, To: 3, MaxBytes: 1 << 20}).(*protocol.ReadReply)
	if !ok || len(r.Records) != 3 {
		t.Fatalf("a read returns %+v", r)
	}
}

// deadlineRecorder counts the bytes that are written without a deadline.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline  time.Time
	unbounded int
}

func (r *deadlineRecorder) SetWriteDeadline(d time.Time) error {
	r.deadline = d
	return nil
}

func (r *deadlineRecorder) Write(p []byte) (int, error) {
	if r.deadline.IsZero() {
		r.unbounded += len(p)
	}
	return r.ResponseRecorder.Write(p)
}

// A client that stops reading must not keep a large reply in memory forever.
func TestLargeRepliesHaveDeadlines(t *testing.T) {
	n := startNode(t, testConfig(t, "n1", newStore()))
	for _, path := range []string{StatusPath, "/status", MetricsPath, TracesPath} {
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		n.server.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://"+n.Address()+path, nil))
		if w.Code != http.StatusOK || w.deadline.IsZero() || w.unbounded > 0 {
			t.Errorf("%s: status %d, %d bytes without a deadline", path, w.Code, w.unbounded)
		}
	}
}
