package lifesign_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/network/lifesign"
	"github.com/btrlog/btrlog/internal/testkit/memnet"
)

func TestRequestsWorkAgainWithinAMinuteOfASilence(t *testing.T) {
	for name, choose := range map[string]func(*http.Protocols, bool){
		"HTTP 1.1": (*http.Protocols).SetHTTP1,
		"HTTP 2":   (*http.Protocols).SetUnencryptedHTTP2,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				protocols := new(http.Protocols)
				choose(protocols, true)
				network := memnet.New()
				at := netip.MustParseAddrPort("127.1.0.1:80")
				host := network.Host(at.Addr())
				defer host.Kill()
				listener, err := host.Listen(at)
				if err != nil {
					t.Fatal(err)
				}
				slowly := func(http.ResponseWriter, *http.Request) { <-time.After(time.Second) }
				server := &http.Server{Handler: http.HandlerFunc(slowly), Protocols: protocols}
				go func() { _ = server.Serve(listener) }()

				transport := &http.Transport{DialContext: host.DialContext, Protocols: protocols,
					MaxIdleConnsPerHost: 100, IdleConnTimeout: time.Hour}
				lifesign.Require(transport)
				client := &http.Client{Transport: transport, Timeout: 10 * time.Second}
				get := func() error {
					resp, err := client.Get("http://" + at.String())
					if err != nil {
						return err
					}
					return resp.Body.Close()
				}
				var pool sync.WaitGroup
				for range 50 {
					pool.Go(func() { _ = get() })
				}
				pool.Wait()

				network.Silence()
				began := time.Now()
				if get() == nil {
					t.Fatal("a request has passed the silence")
				}
				for get() != nil {
					if time.Since(began) > time.Minute {
						t.Fatal("requests still go to dead connections")
					}
				}
			})
		})
	}
}

func TestASlowConnectionLivesAndOneThatStandsStillDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := &lifesign.Conn{Conn: near, Patience: lifesign.Patience}
		const size, perSecond = 1 << 20, 4 << 10
		go func() {
			piece := make([]byte, perSecond)
			for range size / perSecond {
				<-time.After(time.Second)
				_, _ = io.ReadFull(far, piece)
			}
			for range size / perSecond {
				<-time.After(time.Second)
				_, _ = far.Write(piece)
			}
		}()

		data := make([]byte, size)
		if _, err := c.Write(data); err != nil {
			t.Errorf("a slow write: %v", err)
		}
		if _, err := io.ReadFull(c, data); err != nil {
			t.Errorf("a slow read: %v", err)
		}
		for what, call := range map[string]func([]byte) (int, error){"write": c.Write, "read": c.Read} {
			began := time.Now()
			if _, err := call(data); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != c.Patience {
				t.Errorf("a %s that stands still ends after %v with %v", what, time.Since(began), err)
			}
		}
	})
}
