package lint

import (
	"fmt"
	"slices"
	"strings"
)

// Row lists the imports that are allowed in one directory and its subdirectories.
type Row struct {
	Dir string // relative to the root; "." is the root package alone
	// May lists the packages of this module that may be imported, in addition to Dir itself. An
	// entry covers its subdirectories, unless it and they have separate rows.
	May []string
	// Std lists forbidden standard packages. Their subpackages are forbidden too.
	Std []string
	// Tests, if true, makes the row apply to test files too. Otherwise tests may import anything
	// except the simulator.
	Tests bool
	// Why is the explanation that is printed with each violation.
	Why string
}

const lightClient = "the client must stay light for the databases that embed it: neither engine nor node; " +
	"talk to nodes by internal/network/wire"

// belowClient lists what all packages of the client may import.
func belowClient() []string {
	return []string{"internal/client/failure", "internal/client/encrypt", "internal/protocol", "internal/network",
		"internal/meta", "internal/meta/placement", "internal/archive", "internal/base", "internal/auth", "metrics",
		"internal/auth/audit", "objstore", "internal/base/retry", "internal/takeover",
		"internal/client/cache"}
}

// Table has a row for each package. A package may import only lower layers.
var Table = []Row{
	{
		Dir: ".",
		May: []string{"internal/client", "internal/client/write", "internal/client/open", "internal/client/read",
			"internal/client/conn", "internal/client/failure", "internal/client/encrypt", "internal/protocol",
			"internal/client/homes", "internal/meta", "internal/meta/placement", "metrics", "objstore",
			"internal/base/retry", "internal/takeover"},
		Why: "the root only declares the API and converts at its border; the work belongs in internal/client",
	},
	{Dir: "internal/client", Why: lightClient,
		May: append(belowClient(), "internal/client/conn", "internal/client/read", "internal/client/open",
			"internal/client/write", "internal/archive/folders")},
	{Dir: "internal/client/homes", Why: "it chooses among whole clients of one cluster, which know nothing of it",
		May: append(belowClient(), "internal/client", "internal/client/conn", "internal/client/write")},
	{Dir: "internal/client/write", Why: lightClient,
		May: append(belowClient(), "internal/client/conn", "internal/client/read", "internal/client/open")},
	{Dir: "internal/client/open", May: append(belowClient(), "internal/client/conn", "internal/client/read"),
		Why: "an open reaches a live writer only through takeover.Live"},
	{Dir: "internal/takeover", Std: []string{"net", "os", "math/rand"},
		May: []string{"internal/protocol", "internal/meta", "internal/meta/placement", "internal/archive",
			"internal/client/failure", "internal/base/timelimit"},
		Why: "the client and the simulator both run it; sockets, goroutines and clocks belong in its Host"},
	{Dir: "internal/client/read", May: append(belowClient(), "internal/client/conn", "internal/meta/pairs"),
		Why: "a reader reaches a writer only through read.Cache and read.Owner"},
	{Dir: "internal/client/conn", May: belowClient(), Why: "the connection reaches a writer only through conn.Mover"},
	{Dir: "internal/client/failure", May: belowClient(), Why: "every package of the client returns its errors"},
	{Dir: "internal/testkit/cluster", May: []string{".", "internal", "metrics", "objstore"},
		Why: "it runs real nodes and clients in the process of a test"},
	{Dir: "own", May: []string{".", "objstore", "internal/base/retry", "internal/base/parallel"},
		Why: "it is built on the public client alone, as a stranger's program is"},
	{Dir: "integrations/mirror",
		May: []string{".", "own", "objstore", "internal/base/retry", "metrics", "internal/meta",
			"internal/protocol", "internal/auth",
			"internal/meta/pairs", "internal/base/sparselog", "internal/base/slowlock", "internal/base/parallel"},
		Why: "it reaches nodes only through the client; flags and files belong in mirrorcmd"},
	{Dir: "lab/loadgen", May: []string{".", "internal/base"},
		Why: "it loads any service, and BtrLog through the public client; processes and flags belong to its users"},
	{Dir: "btrlogtest", May: []string{".", "objstore", "internal/testkit/cluster", "internal/node",
		"internal/network/hostnet"},
		Why: "it is the public face of the test rig's cluster; running nodes belongs there"},
	{Dir: "own/owntest", May: []string{".", "own", "btrlogtest", "internal/testkit"},
		Why: "it drives any program through its Program interface, on the nodes of the test rig"},
	{Dir: "test", Why: "it holds only tests, which may import anything but the simulator"},
	{Dir: "lst", Tests: true,
		May: []string{"lab/rig/realdata", "internal/testkit/violation", "internal/base/slowlock",
			"internal/base/btrfs"},
		Std: []string{"net"},
		Why: "the engine is usable on its own and knows nothing about replication; pass what it needs as an argument " +
			"or an option"},
	{Dir: "objstore", Tests: true,
		May: []string{"internal/base/intake", "internal/network/lifesign", "internal/network/remote",
			"internal/base/timelimit", "internal/testkit/wait", "internal/base/retry", "internal/base/btrfs"},
		Why: "the store is usable on its own; code that knows about logs belongs in internal/archive or internal/meta"},
	{Dir: "internal/network/remote", Tests: true,
		May: []string{"objstore", "internal/network/lifesign", "internal/base/timelimit", "internal/base/retry"},
		Why: "it helps any backend whose SDK speaks HTTP, and knows none of them"},
	{Dir: "metrics", Tests: true, Std: []string{"net", "os"},
		Why: "it only stores and formats values; callers define and serve the metrics"},
	{Dir: "notation", May: []string{"internal/base/input"}, Std: []string{"net", "os"},
		Why: "it offers the grammar of values to users' programs"},
	{Dir: "internal/base/retry", Tests: true, Std: []string{"net", "os"},
		Why: "it paces any loop in any module, so it depends on none of them"},
	{Dir: "internal/network/storecount", May: []string{"metrics", "objstore", "internal/base/timelimit"},
		Why: "it counts requests to any store for any user"},
	{Dir: "internal/testkit/testport", Tests: true,
		Why: "the tests of any package may use it"},
	{Dir: "lab/rig/testseed", Tests: true, Why: "the tests of any package may use it"},
	{Dir: "internal/testkit/violation", Tests: true, Why: "the checkers of any package may use it"},
	{Dir: "lab/rig/spellings", Tests: true, Why: "it holds examples, and knows none of their parsers"},
	{Dir: "internal/testkit/wait", Tests: true, Why: "the tests of any package may use it"},
	{Dir: "lab/rig/bucket", May: []string{".", "objstore", "internal/testkit", "lab/rig"},
		Why: "it serves a faulty bucket, and observes the programs on it from outside"},
	{Dir: "lab/rig/table",
		May: []string{".", "own/owntest", "objstore", "internal/base", "internal/testkit", "lab/rig"},
		Why: "it runs the tools on the programs of any module, and knows none of those"},
	{Dir: "internal/testkit/oldlevel", May: []string{"objstore"}, Why: "it writes a record as an earlier release did"},
	{Dir: "lab/rig/overlay", Tests: true, Why: "it changes the text of any package"},
	{Dir: "lab/rig/planted", Tests: true,
		May: []string{"lab/rig/overlay", "internal/testkit/build", "internal/base/slowlock"},
		Why: "its overlay makes any layer of the product import it"},
	{Dir: "lab/rig/firewall", Tests: true, Why: "it silences the connections of any program"},
	{Dir: "internal/testkit/build", Tests: true, Why: "it compiles the command, and knows nothing else of it"},
	{Dir: "lab/rig/process", Tests: true,
		May: []string{"internal/testkit/build", "internal/testkit/testport", "internal/testkit/wait"},
		Why: "it runs the command of any release from outside; nodes inside the test belong in testkit/cluster"},
	{Dir: "lab/rig/dbhost", Tests: true, May: []string{"internal/testkit", "lab/rig"},
		Why: "it runs a database and its mount as processes"},
	{Dir: "lab/rig/ledger", Tests: true, May: []string{"internal/testkit", "lab/rig", "internal/base/retry"},
		Why: "it judges the rows of any program; its drill reads them"},
	{Dir: "lab/rig/pgserver", Tests: true, May: []string{"lab/rig/process", "internal/testkit/wait"},
		Why: "it runs PostgreSQL for any module, and knows nothing of logs"},
	{Dir: "lab/rig/realdata", Tests: true, Std: []string{"net", "os", "time"},
		Why: "it makes bytes from a seed, for the tests of any package and for the simulator"},
	{Dir: "lab/rig/stats", Tests: true, Std: []string{"net", "os"},
		Why: "it computes only from its arguments, for the benchmarks of any module"},
	{Dir: "lab/rig/result", Tests: true, May: []string{"lab/rig/stats"},
		Why: "the benchmarks of any module hand over their results with it"},
	{Dir: "internal/testkit/recipe", Tests: true, Why: "it reads the documentation for the tests of any package"},
	{Dir: "internal/base/timelimit", Tests: true, Std: []string{"net", "os"},
		Why: "it times out any kind of work; callers report the progress"},
	{Dir: "internal/base/hazard", Tests: true, Std: []string{"net", "os"},
		Why: "it only names unsafe set-ups; finding them belongs in internal/ops/doctor"},
	{Dir: "internal/base/inorder", Tests: true, Std: []string{"net", "os"},
		Why: "it runs any function on any inputs"},
	{Dir: "internal/base/parallel", Tests: true, May: []string{"internal/base/retry"}, Std: []string{"net", "os"},
		Why: "it runs any function on any inputs"},
	{Dir: "internal/base/wholefile", Tests: true, Std: []string{"net"}, Why: "it writes files of any content"},
	{Dir: "internal/base/intake", Tests: true, Why: "it bounds requests of any kind for any server"},
	{Dir: "hostguard", Tests: true, Why: "it checks the host name for any server"},
	{Dir: "internal/network/lifesign", Why: "it limits the silence of any connection"},
	{Dir: "internal/base/spool", Tests: true, Std: []string{"net", "os"}, Why: "it queues any messages for any reader"},
	{Dir: "internal/base/input", Tests: true, Std: []string{"net"},
		Why: "it reads values and text of any meaning, for the client too"},
	{Dir: "internal/auth", Tests: true, May: []string{"internal/base/input"},
		Why: "it judges credentials by their content; nodes and clients act on that"},
	{Dir: "internal/tenancy", May: []string{"internal/auth", "internal/auth/quota", "internal/meta", "objstore"},
		Why: "it is the Kafka gateway's view of those packages, and knows nothing of Kafka"},
	{Dir: "internal/auth/seal", Tests: true, Std: []string{"os"}, Why: "it seals any bytes; callers own the sessions"},
	{Dir: "internal/auth/quota", Tests: true, Std: []string{"net", "os"},
		Why: "it limits any rate on the caller's clock"},
	{Dir: "internal/auth/renew", Tests: true, May: []string{"internal/auth"}, Std: []string{"net"},
		Why: "it decides when to fetch keys; the command fetches them, with a library"},
	{Dir: "internal/auth/audit", Tests: true, Why: "it stores events of any kind; callers describe them"},
	{Dir: "internal/cluster/events", Tests: true, Std: []string{"net"},
		Why: "it keeps and merges events; nodes describe and serve them"},
	{Dir: "internal/ops/dashboard", May: []string{"internal/ops/cost", "internal/cluster/events",
		"internal/cluster/protection", "internal/cluster/health", "metrics"},
		Why: "it shows what nodes report; shards, metadata and credentials belong in internal/node"},
	{Dir: "internal/node/reserved",
		May: []string{"internal/protocol", "internal/auth", "internal/meta", "internal/base/release"},
		Why: "the shards and the proxy share it, and it decides by records and grants alone"},
	{Dir: "internal/node/proxy",
		May: []string{"internal/protocol", "internal/auth", "internal/auth/audit", "internal/meta",
			"internal/meta/index", "internal/meta/pairs", "internal/archive", "internal/base/slowlock", "objstore",
			"internal/node/reserved"},
		Why: "it decides by records and grants alone; connections and buckets of quota belong in internal/node"},
	{Dir: "internal/base/sparselog", Tests: true, Why: "it rate-limits log lines of any kind"},
	{Dir: "internal/network/stagetrace", Tests: true, May: []string{"internal/protocol"}, Std: []string{"net", "os",
		"time"},
		Why: "it samples by numbers alone, so that writers and nodes choose the same appends"},
	{Dir: "internal/ops/cost", Tests: true, Std: []string{"net", "os"}, Why: "it computes only from its arguments"},
	{Dir: "internal/protocol", Tests: true, May: []string{"internal/testkit/violation"},
		Why: "the protocol is a pure state machine that the node, the simulator and the explorer drive alike; " +
			"return an output instead"},
	{Dir: "internal/network/wire", May: []string{"internal/protocol"}, Std: []string{"net", "os"},
		Why: "wire turns messages into bytes and back; sockets belong in internal/network/ring and internal/node"},
	{Dir: "internal/network/ring", May: []string{"internal/network/hostnet", "internal/network/lifesign"},
		Why: "the ring moves bytes between a thread and its socket; callers interpret them"},
	{Dir: "internal/network/hostnet", Tests: true, Why: "every layer that opens a socket uses it"},
	{Dir: "internal/testkit/memnet", Tests: true, May: []string{"internal/network/hostnet"},
		Why: "it carries any bytes between any hosts"},
	{Dir: "internal/base/btrfs", Tests: true, Std: []string{"net"}, Why: "it protects files of any content"},
	{Dir: "internal/base/slowlock", Tests: true, Std: []string{"net", "os"}, Why: "it is a lock for any layer"},
	{Dir: "internal/archive",
		May: []string{"internal/protocol", "internal/base/timelimit", "internal/base/inorder", "objstore",
			"internal/base/retry"},
		Why: "the archive reads records through an interface; the engine behind it belongs in internal/node"},
	{Dir: "internal/network/transport",
		May: []string{"internal/protocol", "internal/network/wire", "internal/network/ring", "internal/meta",
			"internal/base/sparselog", "internal/network/hostnet", "internal/network/lifesign",
			"internal/base/timelimit", "internal/auth", "internal/auth/seal", "internal/base/release", "objstore"},
		Why: "the transport moves messages for any handler; logs, writers and readers belong in internal/client"},
	{Dir: "internal/client/cache", May: []string{"internal/protocol"},
		Why: "it only keeps records; internal/client/read decides what to fetch, and how long to trust it"},
	{Dir: "internal/client/encrypt", May: []string{"internal/protocol", "internal/base/input"}, Std: []string{"net"},
		Why: "keys never leave the client's process; internal/client/conn decides which logs use them"},
	{Dir: "internal/base/release", Std: []string{"net", "os"},
		Why: "it identifies the release; the formats depend on it, not the reverse"},
	{Dir: "internal/meta/placement", May: []string{"internal/protocol"}, Std: []string{"net", "os", "time"},
		Why: "it computes only from its arguments, so that clients and nodes agree"},
	{Dir: "internal/meta",
		May: []string{"internal/protocol", "internal/base/release", "internal/auth", "internal/base/inorder",
			"internal/base/timelimit", "internal/meta/placement", "internal/auth/audit",
			"internal/base/retry", "objstore"},
		Why: "metadata is records in an object store and nothing else"},
	{Dir: "internal/meta/pairs", May: []string{"internal/protocol", "internal/meta", "internal/auth"},
		Std: []string{"net", "os"},
		Why: "it computes only from its arguments, so that the mirror, its commands and the nodes say the same"},
	{Dir: "internal/meta/index", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/meta", "internal/meta/placement", "internal/base/inorder",
			"internal/base/timelimit", "internal/base/release"},
		Why: "it only remembers what the catalog has returned; acting on that belongs to its callers"},
	{
		Dir: "internal/archive/collect",
		May: []string{"internal/protocol", "internal/archive", "internal/meta", "internal/base/timelimit",
			"internal/base/inorder", "internal/archive/folders"},
		Std: []string{"net", "os"},
		Why: "it decides by records and objects alone, so that the simulator runs it on its own clock",
	},
	{Dir: "internal/archive/export", Tests: true, May: []string{"internal/protocol"},
		Why: "it knows only the format of an export, which commands and nodes both write"},
	{Dir: "internal/archive/folders", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/archive", "internal/meta", "internal/base/timelimit",
			"internal/base/inorder", "objstore", "internal/base/retry"},
		Why: "clients and nodes both run it, so it knows the programs only by their objects"},
	{Dir: "internal/cluster/survey", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/meta/placement", "internal/cluster/protection", "internal/meta",
			"internal/meta/index", "internal/base/timelimit", "internal/cluster/health", "internal/base/release",
			"internal/base/hazard"},
		Why: "a command and a node run the same survey; each brings its own way to reach the nodes"},
	{Dir: "internal/cluster/health", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/meta/placement", "internal/cluster/protection",
			"internal/meta/pairs", "internal/base/hazard"},
		Why: "it judges only its argument, so that every command, the nodes and the simulator say the same"},
	{Dir: "internal/cluster/protection", May: []string{"internal/protocol", "internal/meta/placement"},
		Std: []string{"net", "os", "time"},
		Why: "it computes only from its arguments, so that nodes, commands and the simulator get the same numbers"},
	{Dir: "internal/meta/identity", May: []string{"internal/protocol", "internal/meta"}, Std: []string{"net", "os"},
		Why: "it decides by records alone, so that the simulator runs it; files and addresses belong in internal/node"},
	{Dir: "internal/ops/doctor",
		May: []string{"internal/auth", "internal/network/ring", "objstore", "internal/base/hazard"},
		Why: "nodes and the command both run its checks; callers supply the addresses and the credentials"},
	{Dir: "internal/shard", May: []string{"internal/protocol", "lst"}, Std: []string{"net"},
		Why: "a shard is the protocol on one engine; the simulator runs it as it is, " +
			"without sockets and object stores"},
	{Dir: "internal/shard/archiver/work", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/archive", "internal/shard/archiver", "internal/archive/collect",
			"internal/meta", "internal/shard", "lst"},
		Why: "it carries jobs out on any clock, so that the simulator runs it too; " +
			"sockets and threads belong in internal/node"},
	{Dir: "internal/shard/archiver", May: []string{"internal/protocol"},
		Std: []string{"context", "math/rand", "net", "os", "sync", "time"},
		Why: "the planner is a pure machine that the node and the simulator drive alike; return a job, " +
			"and carry it out in internal/shard/archiver/work"},
	{Dir: "internal/node/balance", May: []string{"internal/protocol", "internal/shard", "internal/cluster/events"},
		Why: "it reaches the shards' threads only through balance.Host"},
	{Dir: "internal/node/mover",
		May: []string{".", "internal/cluster/heal", "internal/node", "internal/network/hostnet"},
		Why: "it only joins the client to the node"},
	{Dir: "internal/cluster/heal",
		May: []string{"internal/protocol", "internal/meta/placement", "internal/meta", "internal/network/wire",
			"internal/meta/index", "internal/cluster/events",
			"internal/base/sparselog", "internal/base/timelimit", "internal/base/slowlock", "internal/base/retry"},
		Why: "the healer reaches its node through heal.Host, and the client through heal.Client"},
	{Dir: "internal/node/report", Tests: true,
		May: []string{"internal/protocol", "internal/auth", "internal/auth/seal", "internal/base", "internal/meta",
			"internal/meta/placement", "internal/network", "internal/archive", "internal/archive/collect",
			"internal/shard", "internal/cluster", "internal/ops", "internal/node/respond", "lst", "metrics",
			"objstore", "internal/node/datadir", "internal/meta/index", "internal/meta/pairs", "internal/base/retry"},
		Why: "it sees the node only as a report.Host; add what it needs to report.Snapshot"},
	{Dir: "internal/node/datadir", Tests: true,
		May: []string{"internal/protocol", "internal/auth/seal", "internal/meta/identity", "internal/network/wire",
			"internal/base/timelimit", "internal/base/slowlock", "internal/testkit/wait", "lst/vfs",
			"internal/base/btrfs"},
		Why: "it says where the stores are; opening them belongs in internal/node"},
	{Dir: "internal/node/witness", Tests: true, May: []string{"internal/protocol"}, Std: []string{"net", "os"},
		Why: "it only compares positions; stores and heartbeats belong in internal/node"},
	{Dir: "internal/node/contested", Std: []string{"net"},
		May: []string{"internal/protocol", "internal/archive", "internal/archive/export", "internal/meta",
			"internal/base/timelimit", "internal/base/wholefile", "internal/base/retry"},
		Why: "it saves and compares records; stores and connections belong in internal/node"},
	{Dir: "internal/node/presence", Std: []string{"net", "os"},
		May: []string{"internal/protocol", "internal/archive", "internal/archive/collect", "internal/meta",
			"internal/cluster/health", "internal/base/timelimit"},
		Why: "it compares what a node holds with the bucket; the node runs its rounds and reports the result"},
	{Dir: "internal/node/respond", Tests: true, Why: "it writes any reply, for the node and for its reports"},
	{Dir: "internal/node",
		May: []string{"internal", "hostguard", "lst", "metrics", "objstore"},
		Why: "a node serves the client and must not be one"},
	{Dir: "lab/sim/simkit", May: []string{"internal/protocol"},
		Why: "it holds only the helpers that the simulator and the explorer share"},
	{Dir: "lab/sim/explore", Tests: true,
		May: []string{"internal/protocol", "lab/sim/simkit", "internal/testkit/violation"},
		Std: []string{"math/rand", "net", "os"},
		Why: "the explorer runs only the pure state machines; disks, stores and randomness belong in lab/sim"},
	{Dir: "lab/sim", Std: []string{"net", "net/http"},
		May: []string{"internal/protocol", "internal/network/wire", "internal/archive", "internal/shard/archiver",
			"internal/archive/collect", "internal/meta/identity", "internal/meta", "internal/shard", "lst", "objstore",
			"lab/sim/explore", "lab/sim/simkit", "internal/shard/archiver/work",
			"internal/cluster/protection", "internal/cluster/survey", "internal/cluster/health",
			"lab/rig/realdata", "internal/testkit/violation", "internal/takeover", "internal/meta/placement"},
		Why: "the simulator runs the product's code on simulated parts; a real socket or a real node would escape " +
			"its seed"},
	{Dir: "test/acktrace", Tests: true,
		May: []string{"internal/protocol", "internal/network/wire", "internal/testkit", "lab/rig", "."},
		Why: "it observes a built node from outside"},
	{
		Dir:   "test/e2e",
		Tests: true,
		May: []string{
			"metrics", "objstore", "internal/node", "internal/archive", "internal/protocol",
			"internal/testkit", "lab/rig", "internal/base/inorder", ".",
		},
		Why: "it runs nodes as processes and observes them and their store from outside",
	},
	{Dir: "test/upgrade", Tests: true, May: []string{"internal/testkit", "lab/rig", "objstore"},
		Why: "it knows each release by its command and its store alone"},
	{Dir: "test/disks", Tests: true, May: []string{"internal/testkit", "lab/rig", "."},
		Why: "it runs nodes as processes on real file systems, and observes them from outside"},
	{Dir: "test/alerts", Tests: true,
		May: []string{"metrics", "objstore", "internal/protocol", "internal/network/wire", "internal/testkit",
			"lab/rig", "."},
		Why: "it runs nodes as processes and observes them through Prometheus"},
	{Dir: "lab/ci", Why: "it must report on the stages while the rest does not compile"},
	{Dir: "lab/mutate", Why: "it changes the product's source, and must not be changed with it"},
	{Dir: "lab/lint", Tests: true, Why: "the rules must run while the rest does not compile"},
	{
		Dir: "cmd/btrlog",
		May: []string{"compress", "objstore", cli, commands + "commands"},
		Why: "main only runs the commands and registers the backends",
	},
	{
		Dir: commands + "commands",
		May: []string{
			cli, commands + "accesscmd", commands + "archivecmd", commands + "clustercmd", commands + "logcmd",
			commands + "lstcmd", commands + "nodecmd", commands + "simcmd", commands + "watchcmd",
			commands + "sqlitecmd", commands + "mirrorcmd", commands + "benchcmd", "integrations/csi/csicmd",
			"integrations/kafka/kafkacmd", "integrations/mount/mountcmd", "integrations/postgres/pgcmd",
			"integrations/streams/streamcmd"},
		Why: "it only joins the groups of commands",
	},
	{Dir: commands + "world",
		May: []string{cli, commands + "commands", cli + "/admin", ".", "own", "internal", "lst",
			"objstore", "internal/base/retry", "integrations", "internal/node/mover", "internal/testkit", "lab/rig",
			"lab/loadgen"},
		Why: "operators act in it through the command line alone"},
	{Dir: "cmd/btrlog/internal", Why: "a new group of commands needs a commandGroup row in lab/lint/arrows.go"},
	{Dir: cli, Tests: true,
		May: []string{".", "internal", "lst", "notation", "objstore", "integrations/mirror"},
		Why: "all groups of commands share it, so it knows none of them"},
	{Dir: cli + "/admin", Tests: true, May: []string{cli, ".", "internal"},
		Why: "it asks the nodes for any group of commands, and knows none of them"},
	{Dir: cli + "/ca", Tests: true, May: []string{cli, "internal", "lst"},
		Why: "it keeps a CA directory; flags and help belong in accesscmd"},
	{Dir: commands + "sqlitelog", Tests: true, May: []string{".", "own"},
		Why: "it knows only the records of the SQLite extension; flags and advice belong in sqlitecmd"},
	{Dir: cli + "/discover", Tests: true, May: []string{"internal/auth", "internal/base/input"},
		Why: "it fetches keys once; internal/auth/renew decides when"},
	{Dir: commands + "archivecheck", Tests: true, May: []string{".", "own", "objstore", "internal"},
		Why: "it judges an archive; flags, credentials and output belong in archivecmd"},
	{Dir: commands + "restoreplan", Tests: true, May: []string{".", "internal/meta"}, Std: []string{"net", "os"},
		Why: "it computes only from its arguments, so that a dry run shows the true plan"},
	commandGroup("accesscmd"),
	commandGroup("archivecmd", commands+"archivecheck"),
	commandGroup("benchcmd", "lab/loadgen", "lab/rig/stats"),
	commandGroup("clustercmd", commands+"restoreplan"),
	commandGroup("logcmd", commands+"sqlitelog"),
	commandGroup("lstcmd"),
	commandGroup("mirrorcmd", "integrations/mirror", "hostguard"),
	commandGroup("nodecmd"),
	commandGroup("sqlitecmd", commands+"sqlitelog"),
	commandGroup("simcmd", "lab/sim", "lab/sim/explore"),
	commandGroup("watchcmd", "hostguard", "internal/network/lifesign"),
	{
		Dir: "examples", // their tests may start a node
		May: []string{".", "hostguard", "metrics", "objstore", "own"},
		Why: "an example shows what a user can do with the public packages",
	},
	{
		Dir:   "demo",
		Tests: true,
		May:   []string{".", "objstore"},
		Why:   "the demo shows what a user can do with the public packages",
	},
	{Dir: "demo/region", May: []string{"internal/testkit", "lab/rig"},
		Why: "it shows what a user can do with the command alone"},
}

// commands is the prefix of the packages of the btrlog command.
const commands = program + "/internal/"

// commandGroup returns the row of a package that implements a group of commands.
func commandGroup(name string, also ...string) Row {
	return Row{Dir: commands + name, Tests: true,
		May: append(also, ".", "internal", "lst", "metrics", "objstore", "own"),
		Why: "no group of commands imports another; move what both need into cli or admin"}
}

// simUsers may import the simulator.
var simUsers = []string{"lab/sim", commands + "simcmd"}

// Arrows checks the imports of the root module against a table.
func Arrows(t *Tree, table []Row) []string {
	var problems []string
	for f := range t.golang {
		if isAdapterCommand(f) {
			continue // see Adapters
		}
		row := rowOf(table, f.Dir())
		if row == nil {
			problems = append(problems, t.at(f.AST.Name,
				"package %s is not in the table; add it to lab/lint/arrows.go, "+
					"or put the code into the package of its first user", f.Dir()))
			continue
		}
		for _, s := range f.AST.Imports {
			p := strings.Trim(s.Path.Value, `"`)
			dir, ours := strings.CutPrefix(p, t.Module)
			if dir = strings.TrimPrefix(dir, "/"); ours && dir == "" {
				dir = "."
			}
			switch {
			case !ours:
				if (!f.Test() || row.Tests) && slices.ContainsFunc(row.Std, func(d string) bool {
					return below(p, d)
				}) {
					problems = append(problems, t.at(s, "%s must not import %s: %s", f.Dir(), p, row.Why))
				}
			case below(dir, "lab/sim") && !slices.ContainsFunc(simUsers, func(d string) bool {
				return below(row.Dir, d)
			}):
				problems = append(problems,
					t.at(s, "nothing imports the simulator; put what both need into a package below it"))
			case f.Test() && !row.Tests, grants(table, row.Dir, dir):
			case !slices.ContainsFunc(row.May, func(d string) bool { return grants(table, d, dir) }):
				problems = append(problems, t.at(s, "%s must not import %s: %s", f.Dir(), dir, row.Why))
			}
		}
	}
	return problems
}

// rowOf returns the row of a directory, or else that of its nearest parent.
func rowOf(table []Row, dir string) (row *Row) {
	for i := range table {
		if below(dir, table[i].Dir) && (row == nil || len(table[i].Dir) > len(row.Dir)) {
			row = &table[i]
		}
	}
	return row
}

// grants reports whether an entry of Row.May covers a directory. An entry that has a row of its own
// does not cover the rows below it.
func grants(table []Row, entry, dir string) bool {
	row := rowOf(table, entry)
	return below(dir, entry) && (row == nil || row == rowOf(table, dir))
}

// below reports whether path p is d or lies under it. If d is ".", only the root itself matches.
func below(p, d string) bool { return p == d || strings.HasPrefix(p, d+"/") }

// missingRows reports packages that docs/ARCHITECTURE.md lists but the given table does not.
func missingRows(t *Tree, table []Row) []string {
	const doc = "docs/ARCHITECTURE.md"
	var problems []string
	rows := 0
	for _, f := range t.Files {
		if f.Path != doc {
			continue
		}
		for i, line := range strings.Split(string(f.Text), "\n") {
			name, ok := strings.CutPrefix(line, "| `")
			if !ok {
				continue
			}
			name, _, _ = strings.Cut(name, "`")
			if name == "btrlog" {
				name = "."
			}
			if !strings.HasPrefix(name, "internal/") && !strings.HasPrefix(name, "cmd/") &&
				!strings.HasPrefix(name, "lab/") && name != "." && name != "lst" && name != "objstore" {
				continue // another table
			}
			rows++
			if !slices.ContainsFunc(table, func(r Row) bool { return below(r.Dir, name) }) {
				problems = append(problems,
					fmt.Sprintf("%s:%d: package %s has no row in lab/lint/arrows.go", doc, i+1, name))
			}
		}
	}
	if rows == 0 {
		problems = append(problems,
			doc+" has no package table; the rules in lab/lint/arrows.go must be readable there")
	}
	return problems
}
