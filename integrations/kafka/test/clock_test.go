package test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The gateway's clock is ahead of the nodes', because a proxy puts theirs back.
func TestRetentionDoubtsTheGatewaysClock(t *testing.T) {
	l := startLocal(t)
	var ahead atomic.Int64
	ahead.Store(int64(30 * 24 * time.Hour))
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: l.nodes.Address("n1")})
	proxy.ModifyResponse = func(r *http.Response) error {
		r.Header.Set("Date", time.Now().Add(-time.Duration(ahead.Load())).UTC().Format(http.TimeFormat))
		return nil
	}
	server := httptest.NewUnstartedServer(proxy)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	l.via = []string{server.URL}
	l.restart()

	l.create("age", 1, "retention.ms=3600000")
	for _, age := range []time.Duration{40 * 24 * time.Hour, 2 * time.Hour, 0} {
		b := batchOf("key=" + strings.Repeat("x", 300_000)) // retention takes small records together
		b.FirstTimestamp -= age.Milliseconds()
		l.produce("age", b)
	}
	wait.For(t, "the oldest record to go", func() bool { return l.offset("age", earliest).Offset > 0 })
	l.awaitTrim("age")
	equal(t, "the first offset", l.offset("age", earliest).Offset, 1)

	ahead.Store(0)
	wait.For(t, "the second record to go", func() bool { return l.offset("age", earliest).Offset == 2 })
}
