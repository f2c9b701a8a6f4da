package sim

import "github.com/btrlog/btrlog/internal/protocol"

// rescueWorld has a log whose profile needs all four of its nodes to commit. While one of them is
// away, an open must move the log to the others, and choose again if a further one fails.
var rescueWorld = &focus{name: "rescues", adjust: func(p *params) {
	p.survive = protocol.SurviveZoneAndNodeCheap
	p.nodes = 6
	p.zones = 2
	p.n, p.qw = 4, 4
	p.resizes = true
	p.logs = 2
	p.writers = 2
	p.life = 500 * millisecond
	p.faults = []weighted{{"isolate", 3}, {"kill", 1}, {"killOpener", 1}}
	p.faultEvery = 300 * millisecond
}}
