// Package hosts tests what real hosts do to nodes and clients: a firewall forgets their
// connections, a stop is cut short, and a container maps their ports.
//
// The tests have the build tag hosts, as have those of the integrations' own connections. They need
// root and a network namespace. Run them with '.ci/checks run hosts'.
package hosts
