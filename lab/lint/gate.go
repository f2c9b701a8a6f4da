package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// gateFile alone may change the fields of a log's record that destroy data.
const gateFile = "internal/meta/gate.go"

// outsideGate are no programs of the product. They define or test the stores, or own their data.
var outsideGate = []string{"objstore", "internal/network/remote", "lst", "lab", "internal/testkit",
	"test", "demo", "examples", "own/owntest", "cmd/btrlog/internal/world"}

// byName maps the calls that find their log by its name to their number of arguments.
var byName = map[string]int{
	"DeleteHeld": 2, "DeleteUnchanged": 2, "Trim": 3, "TrimPosition": 3, "Discard": 4,
}

// demandEvidence are the usual names of an archive, a folders.Sweeper and a takeover.Client, which
// check for themselves, and of Kafka's users and topics, which are no objects.
var demandEvidence = []string{"a", "sweeper", "c.cfg.Folders", "c.Takeover", "users", "c.gateway.catalog"}

// Destroyers lists the files that may destroy by name or delete an object, each with its evidence.
var Destroyers = map[string]string{
	"bindings/internal/guest/client.go": "it offers the public calls by name to other languages",
	"logs.go":                           "it declares the public calls by name",
	"destroy.go":                        "it declares the public calls by id, and DeleteHeld",

	"internal/archive/garbage.go":         "a trim point, a tombstone or a copy that it has read (AD1, AD2)",
	"internal/archive/folders/folders.go": "the tombstone of the objects' log (GA4)",
	"internal/meta/full.go":               "its own note that a node is full",
	"internal/node/fresh_store.go":        "its own probe",
	"internal/node/join.go":               "its own probe",
	"internal/node/one_store.go":          "its own probe",
	"internal/node/proxy/objects.go":      "it passes on what a client has the right to ask",
	"internal/ops/doctor/store.go":        "its own probe",

	"own/objects.go":      "it declares Remove and Sweep",
	"own/copy.go":         "the objects of its own unfinished copy, once it has deleted that",
	"own/copy_folders.go": "the objects of its own unfinished copy",

	"integrations/csi/delete.go":                      "the description of a log that it has deleted",
	"integrations/kafka/internal/partition/chunks.go": "an archived state that names other chunks",
	"integrations/mirror/upkeep.go":                   "the original's listing, the delay and the gate",
	"integrations/mount/collect.go":                   "an archived keep record, and the pins",
	"integrations/postgres/backupparts.go":            "the parts of its own unfinished backup",
	"integrations/postgres/backupstore.go":            "an index that has given the backup up",
	"integrations/streams/files/folder.go":            "its own leftovers, in the exporter's destination",
	"integrations/streams/proof/sign.go":              "partial tiles that a whole one has replaced",
}

// Gate checks that data is destroyed only by the gate's decision, on a log that is named by its id.
func Gate(t *Tree) []string {
	var problems []string
	for f := range t.allGo {
		if f.Test() || slices.ContainsFunc(outsideGate, func(dir string) bool { return below(f.Dir(), dir) }) ||
			strings.Contains(f.Path, "/cmd/") || strings.Contains(f.Path, "/pgtest/") ||
			strings.Contains(f.Path, "/bench/") {
			continue
		}
		ast.Inspect(f.AST, func(n ast.Node) bool {
			why := ""
			switch n := n.(type) {
			case *ast.FuncDecl:
				return !passesDeleteOn(n)
			case *ast.AssignStmt:
				if f.Dir() == "internal/meta" && f.Path != gateFile && destroysRecords(n) {
					why = "only " + gateFile + " may trim, record a loss or write a tombstone"
				}
			case *ast.CallExpr:
				if Destroyers[f.Path] == "" {
					why = bypass(n)
				}
			}
			if why != "" {
				problems = append(problems, t.at(n, "%s", why))
			}
			return true
		})
	}
	return problems
}

// passesDeleteOn reports whether a method is the Delete of a store that wraps another.
func passesDeleteOn(fn *ast.FuncDecl) bool {
	params := fn.Type.Params.List
	return fn.Recv != nil && fn.Name.Name == "Delete" && len(params) == 2 && len(params[1].Names) == 1 &&
		params[1].Names[0].Name == "key"
}

func destroysRecords(assign *ast.AssignStmt) bool {
	if assign.Tok == token.DEFINE {
		return false
	}
	for i, target := range assign.Lhs {
		field, ok := target.(*ast.SelectorExpr)
		if !ok || types.ExprString(field.X) != "next" { // the record that is about to be written
			continue
		}
		tombstone := field.Sel.Name == "State" && i < len(assign.Rhs) && types.ExprString(assign.Rhs[i]) == "Deleted"
		if tombstone || field.Sel.Name == "TrimBefore" || field.Sel.Name == "Lost" {
			return true
		}
	}
	return false
}

// bypass says why a call is not allowed, or returns "".
func bypass(call *ast.CallExpr) string {
	const (
		named = "a name may belong to another log by now; use DeleteLog, TrimLog, DiscardLog or own.ByID"
		raw   = "delete a log with DeleteLog, and its objects with Client.Sweep; " +
			"or add this file and its evidence to Destroyers in lab/lint"
	)
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	name, receiver, arguments := method.Sel.Name, types.ExprString(method.X), len(call.Args)
	if slices.Contains([]string{"own.WithoutWriter", "mount.DeleteLog"}, receiver+"."+name) {
		return named
	}
	if arguments == 0 || !isContext(call.Args[0]) {
		return ""
	}
	switch {
	case byName[name] == arguments:
		return named
	case slices.Contains(demandEvidence, receiver):
		return ""
	case name == "Delete" && arguments == 2, name == "Remove" && arguments == 2, name == "Sweep" && arguments == 3:
		return raw
	}
	return ""
}

// isContext goes by the names that contexts have in this project.
func isContext(argument ast.Expr) bool {
	text := strings.ToLower(types.ExprString(argument))
	return strings.HasSuffix(text, "ctx") || strings.Contains(text, "context") ||
		slices.Contains([]string{"brief", "cleanup", "patient", "work"}, text)
}
