package security_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// begin sends the header of a request to node n1, as a client of a tenant, and waits for a reply
// with the given status. It returns the TCP connection and the TLS connection on top of it.
func begin(c *cluster.Cluster, name, header string, status int) (raw, conn net.Conn) {
	c.T.Helper()
	files, err := auth.OpenFiles(c.CA.Client(c.T.TempDir(), "shop", tenant(name)), "")
	if err != nil {
		c.T.Fatal(err)
	}
	if raw, err = net.Dial("tcp", c.Address("n1")); err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { raw.Close() })
	raw.SetDeadline(time.Now().Add(time.Minute))
	if conn, err = files.Current().Handshake(c.T.Context(), raw, "n1"); err != nil {
		c.T.Fatal(err)
	}
	fmt.Fprintf(conn, "%s\r\nHost: n1\r\n\r\n", header)
	if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != status {
		c.T.Fatalf("%v, %v", resp, err)
	}
	return raw, conn
}

// stream returns a stream from a client of a tenant to shard 0 of node n1.
func stream(c *cluster.Cluster, name string) net.Conn {
	raw, _ := begin(c, name, fmt.Sprintf("GET %s?port=%d HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: btrlog-stream",
		node.StreamPath, c.Ports["n1"]), http.StatusSwitchingProtocols)
	return raw
}

func wantClosed(t *testing.T, stream net.Conn) {
	t.Helper()
	if n, err := stream.Read(make([]byte, 1)); n != 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the stream stayed open: %d bytes, %v", n, err)
	}
}

// A padded body can take most of an hour to arrive, so a thief could start a write in advance.
func TestRevocationStopsAnUpload(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	key := fmt.Sprintf("pg/%v/backup", c.Create(c.Client(), "acme.orders", btrlog.LogOptions{}).ID)
	_, conn := begin(c, "acme", "PUT /btrlog/v1/store/"+key+" HTTP/1.1\r\nContent-Length: 4\r\nExpect: 100-continue",
		http.StatusContinue)
	limit(c, auth.Tenant{Disabled: true})
	fmt.Fprint(conn, "late")
	if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode < 400 {
		t.Errorf("%v, %v", resp, err)
	}
	if _, err := c.Store.Head(t.Context(), key); !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("the object: %v", err)
	}
}

// A node has a limited number of streams, and an idle one never times out.
func TestRevocationEndsAnIdleStream(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	stream := stream(c, "acme")
	limit(c, auth.Tenant{Disabled: true})
	wantClosed(t, stream)
}
