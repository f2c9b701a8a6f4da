package lint

import (
	"fmt"
	"slices"
	"strings"
)

// Module is an approved dependency.
type Module struct {
	Path    string
	Licence string // SPDX
	Why     string // why the standard library is not enough
}

// Modules lists the allowed dependencies of the root module. Programs that embed the client or the
// engine inherit them, so they must be few and small; see Weights.
var Modules = []Module{
	{"github.com/go-jose/go-jose/v4", "Apache-2.0", "signed tokens, and sets of their keys"},
	{"github.com/moby/sys/mountinfo", "Apache-2.0", "the kernel's table of mounts"},
	{"golang.org/x/sync", "BSD-3-Clause", "semaphores with weights"},
	{"golang.org/x/sys", "BSD-3-Clause", "system calls and constants that package syscall lacks"},
	{"golang.org/x/text", "BSD-3-Clause", "byte order marks and UTF-16 in text files"},
}

// ProgramModules lists the allowed direct dependencies of the btrlog command.
var ProgramModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the library that the command exposes"},
	{"github.com/btrlog/btrlog/compress/zstd", "Apache-2.0",
		"archived records that are compressed; it brings github.com/klauspost/compress (BSD-3-Clause)"},
	{"github.com/btrlog/btrlog/integrations/csi", "Apache-2.0", "volumes for Kubernetes; it brings gRPC"},
	{"github.com/btrlog/btrlog/integrations/kafka", "Apache-2.0", "the gateway; it brings franz-go's codec"},
	{"github.com/btrlog/btrlog/integrations/mount", "Apache-2.0", "the mount command; it brings go-fuse"},
	{"github.com/btrlog/btrlog/integrations/postgres", "Apache-2.0", "the pg commands; it brings pgx"},
	{"github.com/btrlog/btrlog/integrations/streams", "Apache-2.0", "groups, exports and proofs"},
	cliModule,
	{"github.com/btrlog/btrlog/objstore/azure", "Apache-2.0", "az:// stores; it brings the official SDK"},
	{"github.com/btrlog/btrlog/objstore/gcs", "Apache-2.0", "gs:// stores; it brings the official SDK"},
	{"github.com/btrlog/btrlog/objstore/s3", "Apache-2.0", "s3:// stores; it brings the official SDK"},
	{"github.com/container-storage-interface/spec", "Apache-2.0", "the world calls the controller; the driver has it"},
	{"github.com/twmb/franz-go", "BSD-3-Clause", "the world's client of Kafka; the gateway has it"},
	{"github.com/twmb/franz-go/pkg/kmsg", "BSD-3-Clause", "that client's requests"},
	cobra,
	pflag,
	{"github.com/coreos/go-systemd/v22", "Apache-2.0", "a node's reports to systemd"},
	{"golang.org/x/term", "BSD-3-Clause", "whether a file is a terminal, and its size"},
}

// Every group of commands is built from these.
var (
	cliModule = Module{"github.com/btrlog/btrlog/internal/cli", "Apache-2.0", "the command line's conventions"}
	cobra     = Module{"github.com/spf13/cobra", "Apache-2.0", "command tree, help and completion from one source"}
	pflag     = Module{"github.com/spf13/pflag", "BSD-3-Clause", "flags of cobra's commands"}
)

// CLIModules lists the allowed direct dependencies of what all commands share.
var CLIModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the library that the commands expose"},
	cobra,
	pflag,
	{"github.com/coreos/go-oidc/v3", "Apache-2.0", "OpenID Connect Discovery; it brings go-jose and x/oauth2"},
	{"github.com/hbollon/go-edlib", "MIT", "an edit distance that counts a swap as one mistake"},
	{"golang.org/x/sys", "BSD-3-Clause", "poll, which package syscall lacks"},
	{"golang.org/x/term", "BSD-3-Clause", "whether a file is a terminal, and its size"},
}

// CompressModules lists the allowed direct dependencies of the zstd module.
var CompressModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "it registers itself there"},
	{"github.com/klauspost/compress", "BSD-3-Clause", "zstd in Go; the standard library has none"},
}

// PostgresModules lists the allowed direct dependencies of the PostgreSQL integration.
var PostgresModules = []Module{
	cliModule,
	cobra,
	pflag,
	{"github.com/btrlog/btrlog", "Apache-2.0", "the log that stores the WAL"},
	{"github.com/jackc/pgx/v5", "MIT", "connection strings, TLS, SCRAM and the framing of PostgreSQL's protocol"},
	{"github.com/klauspost/compress", "BSD-3-Clause", "zstd for backups"},
	{"github.com/xdg-go/scram", "Apache-2.0", "the server's side of SCRAM, which pgx lacks"},
	{"github.com/xdg-go/stringprep", "Apache-2.0", "SASLprep, with which PostgreSQL normalizes passwords"},
	{"go.yaml.in/yaml/v3", "Apache-2.0", "Patroni's configuration; the YAML organization keeps it, partly under MIT"},
	{"golang.org/x/sys", "BSD-3-Clause", "poll, which package syscall lacks"},
}

// MountModules lists the allowed direct dependencies of the file system.
var MountModules = []Module{
	cliModule,
	cobra,
	{"github.com/btrlog/btrlog", "Apache-2.0", "the log that stores the files"},
	{"github.com/coreos/go-systemd/v22", "Apache-2.0", "the daemon's report to systemd"},
	{"github.com/moby/sys/mountinfo", "Apache-2.0", "the kernel's table of mounts"},
	{"github.com/hanwen/go-fuse/v2", "BSD-3-Clause", "the messages of the kernel's FUSE protocol"},
	{"github.com/klauspost/compress", "BSD-3-Clause", "zstd for checkpoints"},
	{"golang.org/x/sys", "BSD-3-Clause", "system calls and constants that package syscall lacks"},
}

// CSIModules lists the allowed direct dependencies of the driver for Kubernetes' volumes.
var CSIModules = []Module{
	cliModule,
	cobra,
	{"github.com/btrlog/btrlog", "Apache-2.0", "the logs"},
	{"github.com/btrlog/btrlog/integrations/mount", "Apache-2.0", "serves and forks the volumes"},
	{"github.com/container-storage-interface/spec", "Apache-2.0", "the interface's messages"},
	{"github.com/kubernetes-csi/csi-test/v5", "Apache-2.0", "the tests of conformance"},
	{"github.com/moby/sys/mountinfo", "Apache-2.0", "the kernel's table of mounts"},
	{"golang.org/x/sys", "BSD-3-Clause", "system calls and constants that package syscall lacks"},
	{"google.golang.org/grpc", "Apache-2.0", "the interface's transport"},
	{"google.golang.org/protobuf", "BSD-3-Clause", "the times in its messages"},
}

// StreamsModules lists the allowed direct dependencies of groups, exports and proofs.
var StreamsModules = []Module{
	cliModule,
	cobra,
	{"github.com/btrlog/btrlog", "Apache-2.0", "the logs"},
	{"github.com/klauspost/compress", "BSD-3-Clause", "a quick encoder of Snappy for Parquet"},
	{"github.com/parquet-go/parquet-go", "Apache-2.0", "the format Parquet"},
	{"github.com/tetratelabs/wazero", "Apache-2.0", "runs WebAssembly without cgo"},
	{"golang.org/x/mod", "BSD-3-Clause", "the trees and signed notes of transparency logs"},
}

// KafkaModules lists the allowed direct dependencies of the gateway.
var KafkaModules = []Module{
	cliModule,
	cobra,
	{"github.com/btrlog/btrlog", "Apache-2.0", "the logs"},
	{"github.com/klauspost/compress", "BSD-3-Clause", "gzip, Snappy and zstd in batches"},
	{"github.com/pierrec/lz4/v4", "BSD-3-Clause", "LZ4 in batches"},
	{"github.com/twmb/franz-go", "BSD-3-Clause", "Kafka's error codes, and the tests' client"},
	{"github.com/twmb/franz-go/pkg/kmsg", "BSD-3-Clause", "Kafka's messages"},
	{"golang.org/x/sync", "BSD-3-Clause", "semaphores with weights, and bounded groups"},
}

// DrillsModules lists the allowed direct dependencies of the drills.
var DrillsModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the system under test"},
	{"github.com/anishathalye/porcupine", "MIT", "an independent linearizability checker"},
	{"golang.org/x/sys", "BSD-3-Clause", "system calls and constants that package syscall lacks"},
}

// PebbleModules lists the allowed direct dependencies of the WAL for Pebble.
var PebbleModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the client that holds the WAL"},
	{"github.com/cockroachdb/pebble/v2", "BSD-3-Clause", "its file system interface is what the package implements"},
}

// RaftModules lists the allowed direct dependencies of the store for hashicorp/raft.
var RaftModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the engine below the store"},
	{"github.com/hashicorp/raft", "MPL-2.0", "its interfaces are what the store implements"},
}

// RaftMigrateModules lists the allowed direct dependencies of the Raft migration module.
var RaftMigrateModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the engine below the store"},
	{"github.com/btrlog/btrlog/integrations/raft", "Apache-2.0", "the store that is written"},
	{"github.com/hashicorp/raft", "MPL-2.0", "the entries that are copied"},
	{"github.com/hashicorp/raft-boltdb/v2", "MPL-2.0", "the store that is read"},
	{"go.etcd.io/bbolt", "MIT", "the file of that store; it has no call that lists the keys"},
}

// ReleaseModules lists the allowed direct dependencies of the release tool.
var ReleaseModules = []Module{
	{"github.com/btrlog/btrlog", "Apache-2.0", "the release number"},
	{"github.com/CycloneDX/cyclonedx-go", "Apache-2.0", "the format of the bill of materials"},
	{"github.com/goreleaser/nfpm/v2", "MIT", "writes .deb and .rpm files without dpkg and rpm"},
	{"github.com/opencontainers/go-digest", "Apache-2.0", "the names of an image's blobs"},
	{"github.com/opencontainers/image-spec", "Apache-2.0", "the format of the image"},
	{"golang.org/x/crypto/x509roots/fallback", "BSD-3-Clause", "a fixed version of the image's root certificates"},
}

// permissive lists the licences that are acceptable in every module.
var permissive = []string{"Apache-2.0", "MIT", "BSD-2-Clause", "BSD-3-Clause", "ISC"}

// licences returns the licences allowed for the dependencies in a go.mod file. Users of the Raft
// store already depend on MPL-2.0 code through hashicorp/raft.
func licences(file string) []string {
	if below(file, "integrations/raft") {
		return append([]string{"MPL-2.0"}, permissive...)
	}
	return permissive
}

// GoMod checks a go.mod file against a list of allowed modules. The root module must not use
// replace or exclude, because Go ignores those directives when another module depends on it.
// Indirect requirements of nested modules are not checked.
func GoMod(t *Tree, file string, allowed []Module) []string {
	var problems []string
	for _, m := range allowed {
		if !slices.Contains(licences(file), m.Licence) || m.Why == "" {
			problems = append(problems, fmt.Sprintf("module %s has licence %q and reason %q; write a reason, "+
				"and choose one of %v", m.Path, m.Licence, m.Why, licences(file)))
		}
	}
	required := make(map[string]bool)
	for _, f := range t.Files {
		if f.Path != file {
			continue
		}
		block := ""
		for i, line := range strings.Split(string(f.Text), "\n") {
			if f.Nested && strings.HasSuffix(line, "// indirect") {
				continue
			}
			line, _, _ = strings.Cut(line, "//")
			words := strings.Fields(line)
			switch {
			case len(words) == 0:
				continue
			case len(words) == 2 && words[1] == "(":
				block = words[0]
				continue
			case words[0] == ")":
				block = ""
				continue
			}
			if block != "" {
				words = slices.Insert(words, 0, block)
			}
			switch words[0] {
			case "replace", "exclude":
				if f.Nested {
					continue
				}
				problems = append(problems, fmt.Sprintf("%s:%d: %s does not reach importers of this module; "+
					"require a version that works", file, i+1, words[0]))
			case "require":
				required[words[1]] = true
				if !slices.ContainsFunc(allowed, func(m Module) bool { return m.Path == words[1] }) {
					problems = append(problems,
						fmt.Sprintf("%s:%d: %s is not on the list; use the standard library, or add the module to "+
							"lab/lint/modules.go with its licence and reason", file, i+1, words[1]))
				}
			}
		}
	}
	for _, m := range allowed {
		if !required[m.Path] {
			problems = append(problems,
				fmt.Sprintf("%s does not require %s; remove it from lab/lint/modules.go", file, m.Path))
		}
	}
	return problems
}

// Weight limits the transitive dependencies of a package.
type Weight struct {
	Dir     string   // the package, as an argument for go list
	Modules []string // other modules that it may depend on
	Not     []string // forbidden packages, including their subpackages
	Why     string
}

// Weights lists the limits for the packages that other programs embed.
var Weights = []Weight{
	{
		Dir:     ".",
		Modules: []string{"github.com/go-jose/go-jose/v4", "golang.org/x/sys", "golang.org/x/text"},
		Not: []string{
			"github.com/btrlog/btrlog/lst", "github.com/btrlog/btrlog/internal/node",
			"github.com/btrlog/btrlog/internal/shard", "testing", "database/sql", "plugin",
		},
		Why: "a database that embeds the client gets only a few small modules with it; " +
			"move the import into cmd/btrlog or a module of its own",
	},
	{
		Dir:     "./lst",
		Modules: []string{"golang.org/x/sys"},
		Not:     []string{"net", "crypto/tls", "testing", "encoding/json", "database/sql", "plugin"},
		Why:     "the engine is embedded alone and touches files only; move the import to its user",
	},
}

// Dependency is one line of the output of "go list -deps".
type Dependency struct {
	Package, Module string // Module is empty for the standard library
}

// Heavy reports each of a package's dependencies that w does not allow.
func Heavy(w Weight, own string, deps []Dependency) []string {
	var problems []string
	for _, d := range deps {
		if d.Module != "" && d.Module != own && !slices.Contains(w.Modules, d.Module) {
			problems = append(problems,
				fmt.Sprintf("package %s depends on %s of module %s: %s", w.Dir, d.Package, d.Module, w.Why))
		}
		if slices.ContainsFunc(w.Not, func(n string) bool { return below(d.Package, n) }) {
			problems = append(problems, fmt.Sprintf("package %s depends on %s: %s", w.Dir, d.Package, w.Why))
		}
	}
	return problems
}
