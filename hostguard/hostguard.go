// Package hostguard keeps web pages out of HTTP servers that ask for no credentials.
//
// A page may read whatever its own host name serves, and the page's owner can point that name at
// any address, also at loopback (DNS rebinding). The request then still carries the page's name, so
// a server answers only to names that no stranger can have.
package hostguard

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Guard knows the names of one server.
type Guard struct {
	names   []string
	exposed bool
}

// New returns the guard of a server that has the given addresses, as hosts or as host:port. An
// exposed server is one for other machines, which may know it by further names.
func New(exposed bool, addresses ...string) Guard {
	machine, _ := os.Hostname() // without one, the other names remain
	g := Guard{exposed: exposed, names: []string{"localhost", "localhost.localdomain", nameOf(machine)}}
	for _, address := range addresses {
		g.names = append(g.names, nameOf(address))
	}
	return g
}

// For is like [New] for a server that is exposed unless it listens on loopback.
func For(l net.Listener, addresses ...string) Guard {
	at, isTCP := l.Addr().(*net.TCPAddr)
	return New(!isTCP || !at.IP.IsLoopback(), addresses...)
}

// Wrap refuses the requests that fail [Guard.Check], and passes the others on.
func (g Guard) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := g.Check(r); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Check returns an error if a request may come from a stranger's page. With TLS, the browser has
// compared the name with the server's certificate.
func (g Guard) Check(r *http.Request) error {
	if r.TLS != nil {
		return nil
	}
	name := nameOf(r.Host)
	if _, err := netip.ParseAddr(name); err == nil {
		return nil
	}
	isOwn := name == "" || slices.Contains(g.names, name) || strings.HasSuffix(name, ".localhost")
	if isOwn || g.exposed && (isPrivate(name) || isKnownProgram(r)) {
		return nil
	}
	return fmt.Errorf("this server asks for no credentials, so it does not answer to the name %.100q, which a web "+
		"page could have; use its IP address, or the name with which it was started", name)
}

// nameOf returns the host of an address, in the one spelling that is compared.
func nameOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(address, "[]"), "."))
}

// isPrivate reports whether a name cannot be registered in the public DNS. Containers and
// Kubernetes' services have such names.
func isPrivate(name string) bool {
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(name, suffix) }
	return !strings.Contains(name, ".") ||
		slices.ContainsFunc([]string{".svc", ".cluster.local", ".internal"}, hasSuffix)
}

// isKnownProgram recognizes BtrLog's own client, Prometheus and the kubelet. Some browsers let a
// page choose its User-Agent, but none lets it remove the two other headers.
func isKnownProgram(r *http.Request) bool {
	if r.Header["Accept-Language"] != nil || strings.EqualFold(r.Header.Get("Connection"), "keep-alive") {
		return false
	}
	program, _, _ := strings.Cut(r.UserAgent(), "/")
	return program == "Go-http-client" || program == "Prometheus" || program == "kube-probe"
}
