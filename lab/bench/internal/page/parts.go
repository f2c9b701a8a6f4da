package page

// part is one benchmark of the page.
type part struct {
	benchmark  string // its name in lab/bench/run
	flags      string
	quickFlags string // follow flags under -quick
	draws      bool   // it takes the flag -figures
	section    string // the heading under which its results stand
	// headline, if not nil, is the part's row in the table of adapters.
	headline *headline
}

// headline is the one figure that the page gives for an adapter.
type headline struct {
	adapter string
	what    string
	// row is how the benchmark's own description of that figure begins.
	row string
}

const adapters = "Adapters"

// parts run in this order. Together they must stay below 90 minutes.
var parts = []part{
	{
		benchmark: "peers", section: "Comparison with other logs",
		flags:      "-systems btrlog,file,etcd,nats,nats-one,bookkeeper-tuned,kafka,kafka-one,aeron",
		quickFlags: "-blocks 2 -appends 50 -warm 1s -floods 1 -flood-length 300ms",
	},
	{
		benchmark: "latency", section: "One append",
		flags:      "-scenarios disk3,tmpfs3 -sizes 128,2000,8192 -secure",
		quickFlags: "-blocks 3",
	},
	{
		benchmark: "failover", section: "Takeovers",
		flags:      "-takeovers 300",
		quickFlags: "-takeovers 5 -others 5",
	},
	{
		benchmark: "paper", section: "The paper's figures", draws: true,
		flags:      "-length 2s",
		quickFlags: "-quick",
	},
	{
		benchmark: "databases", section: "Databases", draws: true,
		quickFlags: "-blocks 1",
	},
	{
		benchmark: "lst", section: "The storage engine",
		quickFlags: "-quick -blocks 2 -rounds 1",
	},
	{
		benchmark: "pg", section: adapters,
		flags:      "-rivals three",
		quickFlags: "-blocks 1",
		headline: &headline{
			adapter: "[PostgreSQL](../integrations/postgres/README.md)",
			what:    "commits a second of one client, relative to three `pg_receivewal` of which two must confirm",
			row:     "commits/s with 1 in flight",
		},
	},
	{
		benchmark: "mount", section: adapters,
		quickFlags: "-samples 200",
		headline: &headline{
			adapter: "[the mount](../integrations/mount/README.md)",
			what:    "p50 of a synced write of 8 KiB, relative to a lone append plus a write to bare FUSE",
			row:     "8192 bytes, p50",
		},
	},
	{
		benchmark: "sqlite", section: adapters,
		flags:      "-blocks 7",
		quickFlags: "-blocks 1",
		headline: &headline{
			adapter: "[SQLite](../bindings/sqlite/README.md)",
			what:    "commits a second of one connection, relative to lone appends by the Go client",
			row:     "commits over lone appends",
		},
	},
	{
		benchmark: "kafka", section: adapters,
		flags: "-only speed",
		headline: &headline{
			adapter: "[the Kafka gateway](../integrations/kafka/README.md)",
			what:    "p50 of a lone produce of 1 KiB, relative to three brokers of Kafka that sync each record",
			row:     "p50 of a produce",
		},
	},
	{
		benchmark: "streams", section: adapters,
		flags:      "-only order",
		quickFlags: "-rounds 1",
		headline: &headline{
			adapter: "[groups](../integrations/streams/README.md)",
			what:    "p50 of the time until a record has its place in the order, relative to a lone append",
			row:     "from append to place",
		},
	},
	{
		benchmark: "bindings", section: adapters,
		flags:      "-only blocking",
		quickFlags: "-blocks 1",
		headline: &headline{
			adapter: "[libbtrlog](../bindings/README.md)",
			what:    "p50 of a lone append from C, relative to one from Go, with nodes on tmpfs",
			row:     "append and sync, c over Go",
		},
	},
	{
		benchmark: "raft", section: adapters,
		flags:      "-rounds 100",
		quickFlags: "-rounds 2",
		headline: &headline{
			adapter: "[the Raft store](../integrations/raft/README.md)",
			what:    "p50 of a durable append of one entry of 128 bytes, relative to raft-wal",
			row:     "append 1 x 128 B",
		},
	},
}
