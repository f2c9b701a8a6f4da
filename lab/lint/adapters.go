package lint

import (
	"path"
	"slices"
	"strings"
)

// forAdapters lists the internal packages that any adapter may import. None knows what a log is.
var forAdapters = []string{"internal/base", "internal/network/hostnet", "internal/network/lifesign"}

// forAdapterCommands lists what an adapter's commands may import besides: the command line's
// conventions, the files of credentials, and the counters that its servers report.
var forAdapterCommands = []string{"internal/cli", "internal/auth", "internal/network/storecount"}

// forOneAdapter lists what only one adapter, or only its commands, may import.
var forOneAdapter = map[string][]string{
	// The gateway applies the nodes' rights and quotas to its own clients.
	"integrations/kafka": {"internal/tenancy"},
	// The command hides the client's warnings about a node that has fenced a writer.
	"integrations/kafka/kafkacmd": {"internal/protocol"},
	// The driver serves each volume with a mount.
	"integrations/csi": {"integrations/mount"},
}

// adapterRigs are the directories of an adapter that hold its tests, drills and benchmarks.
var adapterRigs = []string{"cmd/bench", "cmd/demo", "cmd/drill", "cmd/failover", "cmd/traffic", "test",
	"internal/drill", "internal/lab", "internal/pgtest", "internal/testbed", "internal/timed"}

// adapterOf returns the directory of the adapter that a file belongs to, or "". The mirror is none,
// because it is part of the client's module, and has a row in Table.
func adapterOf(f *File) string {
	rest, ok := strings.CutPrefix(f.Path, "integrations/")
	if !ok || !f.Nested {
		return ""
	}
	name, _, _ := strings.Cut(rest, "/")
	return "integrations/" + name
}

// isAdapterCommand reports whether a file belongs to an adapter's group of commands.
func isAdapterCommand(f *File) bool {
	return path.Dir(f.Dir()) == adapterOf(f) && strings.HasSuffix(f.Dir(), "cmd")
}

// Adapters checks that an adapter uses the log as a stranger's program does, apart from short
// lists of internal packages. The log can then change without a look at its adapters.
func Adapters(t *Tree) []string {
	var problems []string
	for f := range t.allGo {
		adapter := adapterOf(f)
		isRig := slices.ContainsFunc(adapterRigs, func(dir string) bool { return below(f.Dir(), adapter+"/"+dir) })
		if adapter == "" || f.Test() || isRig {
			continue
		}
		allowed := slices.Concat([]string{adapter}, forAdapters, forOneAdapter[adapter])
		if isAdapterCommand(f) {
			allowed = slices.Concat(allowed, forAdapterCommands, forOneAdapter[f.Dir()])
		}
		for _, s := range f.AST.Imports {
			dir, ours := strings.CutPrefix(strings.Trim(s.Path.Value, `"`), t.Module+"/")
			if ours && !isPublic(dir) && !slices.ContainsFunc(allowed, func(d string) bool { return below(dir, d) }) {
				problems = append(problems, t.at(s, "%s must not import %s; use the public packages, "+
					"or give the reason in lab/lint/adapters.go", f.Dir(), dir))
			}
		}
	}
	return problems
}

// isPublic reports whether a directory holds a package of the log that users may import.
func isPublic(dir string) bool {
	first, _, _ := strings.Cut(dir, "/")
	return !slices.Contains([]string{"internal", "integrations", "lab", "cmd", "test"}, first)
}
