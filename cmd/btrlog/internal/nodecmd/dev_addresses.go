package nodecmd

import (
	"cmp"
	"net"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/network/hostnet"
)

// portRun is the addresses of all nodes, on one side of a port mapping.
type portRun struct {
	host  string
	first int // 0 means free ports
	step  int // each shard of a node has a port
}

// of returns the address of the node with index i.
func (r portRun) of(i int) string {
	port := 0
	if r.first != 0 {
		port = r.first + i*r.step
	}
	return net.JoinHostPort(r.host, strconv.Itoa(port))
}

// holds reports whether so many nodes have valid ports.
func (r portRun) holds(nodes int) bool { return r.first == 0 || r.first+nodes*r.step <= 1<<16 }

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// readAddresses checks --listen and --advertise, and sets o.inner and o.outer.
func (o *devFlags) readAddresses() error {
	if err := cli.CheckHostPort(o.listen); err != nil {
		return cli.Usagef("--listen: %w", err)
	}
	host, port, _ := net.SplitHostPort(o.listen) // it was just checked
	first, _ := strconv.Atoi(port)
	o.inner = portRun{host, first, o.shards}
	nodes := max(o.nodes, o.zones, devDefaultNodes)
	switch {
	case isWildcard(host) && !o.insecure:
		return cli.Usagef("--listen %s is a wildcard address; give a specific one, or on a trusted network add "+
			"--insecure, and --advertise with the address at which clients reach the first node", o.listen)
	case isWildcard(host) && o.advertise == "":
		return cli.Usagef("--listen %s is a wildcard address; --advertise must give the host or host:port at which "+
			"clients reach the first node", o.listen)
	case !o.inner.holds(nodes):
		return cli.Usagef("--listen %s leaves no room for the ports of the other nodes", o.listen)
	case o.advertise == "":
		return nil
	}
	return o.readAdvertised(nodes)
}

func (o *devFlags) readAdvertised(nodes int) error {
	host, port, err := net.SplitHostPort(o.advertise)
	if err != nil { // it is only a host
		host, port = strings.Trim(o.advertise, "[]"), "0"
	}
	first, portErr := strconv.ParseUint(port, 10, 16)
	_, notNumber := strconv.ParseUint(host, 10, 64)
	o.outer = portRun{host, cmp.Or(int(first), o.inner.first), o.shards}
	switch {
	case portErr != nil || notNumber == nil || isWildcard(host):
		return cli.Usagef("--advertise %s is no address that clients can reach; write HOST or HOST:PORT", o.advertise)
	case err == nil && first == 0 && o.inner.first != 0:
		return cli.Usagef("--advertise %s: no client can reach port 0; give the outer port, or only the host "+
			"to advertise the port of --listen", o.advertise)
	case first != 0 && o.inner.first == 0:
		return cli.Usagef("--advertise %s has a port, so --listen needs the port that it is mapped to", o.advertise)
	case !o.outer.holds(nodes):
		return cli.Usagef("--advertise %s leaves no room for the ports of the other nodes", o.advertise)
	}
	return nil
}

// shortcuts lets the nodes and the gateway reach each other without passing the port mapping.
func (o *devFlags) shortcuts() hostnet.Shortcuts {
	if o.outer.first == 0 { // nothing is advertised, or nobody can have mapped the ports
		return nil
	}
	inner := o.inner
	if isWildcard(inner.host) {
		inner.host = "127.0.0.1"
	}
	all := hostnet.Shortcuts{}
	for i := range o.nodes {
		all[o.outer.of(i)] = inner.of(i)
	}
	return all
}
