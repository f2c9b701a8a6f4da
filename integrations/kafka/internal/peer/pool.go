// Package peer carries messages between gateways. They travel in Kafka's request Envelope, to the
// address that clients use, so a gateway needs no second listener.
package peer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/lifesign"
)

const (
	// MaxRequestBytes limits a message. A reply may have a whole survey.
	MaxRequestBytes = 8 << 20
	maxReplyBytes   = 256 << 20
	// replyHeader has a correlation id, and no tagged fields.
	replyHeader  = 5
	dialPatience = 5 * time.Second
)

// Pool keeps connections, each of which has one message at a time. It is safe for concurrent use.
type Pool struct {
	Network hostnet.Network // nil for the real one
	TLS     *tls.Config     // nil without credentials

	mu   sync.Mutex
	idle map[string][]*link // by address, the last used last
}

type link struct {
	socket *lifesign.Conn
	in     *bufio.Reader
	used   time.Time
}

// Exchange returns the reply to a message, which may arrive more than once.
func (p *Pool) Exchange(ctx context.Context, address string, message []byte) (reply []byte, err error) {
	patience := lifesign.Patience
	for {
		l := p.take(address)
		isNew := l == nil
		if isNew {
			if l, err = p.dial(ctx, address); err != nil {
				return nil, err
			}
		}

		l.socket.Patience = patience
		isKept := context.AfterFunc(ctx, l.close)
		reply, err = l.exchange(message)

		// The watch on ctx is ended first, so that the pool never gets a connection that is being
		// closed.
		if isKept() && err == nil {
			p.give(address, l)
			return reply, nil
		}

		l.close()
		if errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil {
			patience *= 2 // the connection may be dead, or the work may need longer
			continue
		}
		// The other gateway may have closed an idle connection.
		if isNew || ctx.Err() != nil {
			return nil, cmp.Or(context.Cause(ctx), err)
		}
	}
}

func (p *Pool) dial(ctx context.Context, address string) (*link, error) {
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	dial := hostnet.Dial(p.Network)
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	socket, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w; gateways must reach each other at the addresses that they advertise", err)
	}
	if p.TLS != nil {
		secured := tls.Client(socket, p.TLS)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = socket.Close() // nothing was sent
			return nil, fmt.Errorf("%w; all gateways need credentials from the same authority", err)
		}
		socket = secured
	}
	watched := &lifesign.Conn{Conn: socket}
	return &link{socket: watched, in: bufio.NewReader(watched)}, nil
}

func (l *link) exchange(message []byte) ([]byte, error) {
	request := &kmsg.EnvelopeRequest{RequestData: message}
	frame := new(kmsg.RequestFormatter).AppendRequest(make([]byte, 0, len(message)+32), request, 0)
	if _, err := l.socket.Write(frame); err != nil {
		return nil, err
	}

	var size uint32
	if err := binary.Read(l.in, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size < replyHeader || size > maxReplyBytes {
		return nil, errors.New("the reply is not that of a gateway with the same kind of credentials")
	}
	frame = make([]byte, size)
	if _, err := io.ReadFull(l.in, frame); err != nil {
		return nil, err
	}
	var r kmsg.EnvelopeResponse
	if err := r.ReadFrom(frame[replyHeader:]); err != nil {
		return nil, err
	}
	if r.ErrorCode != 0 { // it is not wrapped, because it is no refusal of a client
		return nil, fmt.Errorf("the gateway refuses this one: %v", kerr.ErrorForCode(r.ErrorCode))
	}
	return r.ResponseData, nil
}

func (l *link) close() { _ = l.socket.Close() } // a message counts only with its reply

// take returns the connection that was used last. It leaves one that has long been idle to
// CloseIdle, or each of the dead ones would cost a message its patience.
func (p *Pool) take(address string) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	links := p.idle[address]
	if len(links) == 0 || time.Since(links[len(links)-1].used) >= lifesign.Patience {
		return nil
	}
	p.idle[address] = links[:len(links)-1]
	return links[len(links)-1]
}

func (p *Pool) give(address string, l *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle == nil {
		p.idle = map[string][]*link{}
	}
	l.used = time.Now()
	p.idle[address] = append(p.idle[address], l)
}

// CloseIdle closes the connections that have not been used for some time.
func (p *Pool) CloseIdle(age time.Duration) {
	var old []*link
	p.mu.Lock()
	for address, links := range p.idle {
		p.idle[address] = slices.DeleteFunc(links, func(l *link) bool {
			isOld := time.Since(l.used) >= age
			if isOld {
				old = append(old, l)
			}
			return isOld
		})
	}
	p.mu.Unlock()
	for _, l := range old {
		l.close()
	}
}
