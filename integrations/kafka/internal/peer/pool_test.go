package peer

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/testkit/memnet"
)

// answer replies to each message on a connection, after as long as work says.
func answer(c net.Conn, work *atomic.Int64) {
	var size uint32
	for binary.Read(c, binary.BigEndian, &size) == nil {
		_, _ = io.CopyN(io.Discard, c, int64(size))
		<-time.After(time.Duration(work.Load()))
		reply := (&kmsg.EnvelopeResponse{ResponseData: []byte("done")}).AppendTo(make([]byte, replyHeader))
		_, _ = c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(reply))), reply...))
	}
}

func TestAMessagePassesDeadConnectionsAndOutwaitsSlowWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		at := netip.MustParseAddrPort("127.1.0.1:9092")
		host := network.Host(at.Addr())
		listener, err := host.Listen(at)
		if err != nil {
			t.Fatal(err)
		}
		var work atomic.Int64
		var serving sync.WaitGroup
		defer serving.Wait()
		defer host.Kill()
		serving.Go(func() {
			for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
				serving.Go(func() { answer(c, &work) })
			}
		})

		pool := &Pool{Network: host}
		exchange := func(limit time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			if reply, err := pool.Exchange(ctx, at.String(), []byte("work")); err != nil || string(reply) != "done" {
				t.Errorf("within %v, the reply is %q: %v", limit, reply, err)
			}
		}
		work.Store(int64(time.Second))
		var senders sync.WaitGroup
		for range 10 {
			senders.Go(func() { exchange(time.Minute) })
		}
		senders.Wait()

		network.Silence()
		exchange(30 * time.Second)
		work.Store(int64(time.Minute))
		exchange(5 * time.Minute)
	})
}
