package httpstore

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"time"
)

// dial connects to an address. If its host is a name, the first of the name's addresses to answer
// wins. A net.Dialer tries them in turn and gives each at least two seconds. One dead machine
// behind a name for all nodes would then use up the whole timeout.
func (d *Dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address) // net.Dialer reports a malformed address
	if _, err := netip.ParseAddr(host); d.Through == nil && (err == nil || host == "") {
		return d.Dialer.DialContext(ctx, network, address)
	}
	if d.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	if d.Through != nil {
		return d.Through(ctx, network, address)
	}
	ips, err := d.Resolver.LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return d.dialAny(ctx, network, ips, port)
}

// dialAny begins a new attempt whenever one fails or has not ended after the hedge interval. If all
// attempts fail, it returns the first error.
func (d *Dialer) dialAny(ctx context.Context, network string, ips []string, port string) (_ net.Conn, first error) {
	type attempt struct {
		conn net.Conn
		err  error
	}
	attempts, over := make(chan attempt), make(chan struct{})
	defer close(over)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pause := time.NewTicker(hedge)
	defer pause.Stop()
	for begun, failed := 0, 0; failed < len(ips); {
		if begun < len(ips) {
			address := net.JoinHostPort(ips[begun], port)
			begun++
			go func() {
				conn, err := d.Dialer.DialContext(ctx, network, address)
				select {
				case attempts <- attempt{conn, err}:
				case <-over:
					if err == nil {
						conn.Close() // another attempt has won
					}
				}
			}()
		}
		select {
		case a := <-attempts:
			if a.err == nil {
				return a.conn, nil
			}
			first, failed = cmp.Or(first, a.err), failed+1
		case <-pause.C:
		}
	}
	return nil, first
}
