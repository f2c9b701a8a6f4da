// Package peerlogs contains the configuration of the systems that BtrLog is compared with. It is a
// separate module, so that no other module depends on those systems.
package peerlogs

import "embed"

// BookKeeper contains the BookKeeper configuration and the source of its Java client.
//
//go:embed bookkeeper
var BookKeeper embed.FS
