package kafka

import (
	"net"
	"sync"
)

// keptSockets keeps a gateway's listeners open from one home to the next. A port that the system
// has chosen thus stays the same, and clients wait for the new home instead of being refused. Only
// one goroutine may use it.
type keptSockets struct {
	listen func(*net.TCPAddr) (net.Listener, error)
	all    []*keptSocket
}

// lend returns a Config.ListenTCP for one home. It relies on a gateway opening its listeners in the
// same order each time, because two of them may both ask for port 0.
func (k *keptSockets) lend() func(*net.TCPAddr) (net.Listener, error) {
	lent := 0
	return func(at *net.TCPAddr) (net.Listener, error) {
		if lent == len(k.all) {
			l, err := k.listen(at)
			if err != nil {
				return nil, err
			}
			k.all = append(k.all, keep(l))
		}
		l := &loan{socket: k.all[lent], returned: make(chan struct{})}
		lent++
		return l, nil
	}
}

func (k *keptSockets) close() {
	for _, s := range k.all {
		close(s.closed)
		_ = s.listener.Close() // it holds no data
	}
}

type arrival struct {
	conn net.Conn
	err  error
}

// keptSocket accepts connections, and holds each until a loan takes it.
type keptSocket struct {
	listener net.Listener
	arrivals chan arrival
	closed   chan struct{}
}

func keep(l net.Listener) *keptSocket {
	s := &keptSocket{listener: l, arrivals: make(chan arrival), closed: make(chan struct{})}
	go s.accept()
	return s
}

func (s *keptSocket) accept() {
	for {
		conn, err := s.listener.Accept()
		select {
		case s.arrivals <- arrival{conn: conn, err: err}:
		case <-s.closed:
			if err == nil {
				_ = conn.Close() // nothing was sent
			}
			return
		}
	}
}

// loan is a listener whose Close leaves the socket open.
type loan struct {
	socket   *keptSocket
	returned chan struct{}
	once     sync.Once
}

func (l *loan) Accept() (net.Conn, error) {
	select {
	case a := <-l.socket.arrivals:
		return a.conn, a.err
	case <-l.returned:
		return nil, net.ErrClosed
	}
}

func (l *loan) Close() error {
	l.once.Do(func() { close(l.returned) })
	return nil
}

func (l *loan) Addr() net.Addr { return l.socket.listener.Addr() }
