package test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

// Each README's example runs with a package in place of the clone, as bindings/README.md describes.
func TestPackagesRunTheirExamples(t *testing.T) {
	t.Parallel()
	unpackLibrary := recipe.Take(t, "bindings/README.md", "mkdir -p libbtrlog") + "\n"
	unpackCrates := recipe.Take(t, "bindings/README.md", "mkdir -p crates") + "\n"
	wheel := recipe.Take(t, "bindings/README.md", `"$(uname -m)".whl`)
	firstSQLite := recipe.Take(t, "bindings/sqlite/README.md", "build-library", buildExtension, unpackLibrary)

	for _, c := range []struct {
		name, commands, want string
		files                map[string]string
	}{
		{"c", recipe.Take(t, "bindings/README.md", "pkg-config --cflags", buildLibrary, unpackLibrary), "2 hello",
			map[string]string{"hello.c": recipe.Take(t, "bindings/README.md", "int main")}},
		{"cpp", recipe.Take(t, "bindings/cpp/README.md", "cmake --build", buildLibrary, unpackLibrary), "1 hello",
			cppExample(t)},
		{"rust", unpackCrates + recipe.Take(t, "bindings/rust/README.md", "cargo add --path",
			"$CLONE/bindings/rust", "crates"), "1 hello",
			map[string]string{"src/main.rs": recipe.Take(t, "bindings/rust/README.md", "fn main")}},
		{"python", createShop(t) + newEnvironment + recipe.Take(t, "bindings/python/README.md", "-m venv",
			"python3 -m venv venv && venv/bin/pip", "pip", `"$CLONE/bindings/python"`, wheel) +
			"\npython shop.py", pythonOutput, pythonExamples(t)},
		{"java", lastLine(recipe.Take(t, "bindings/java/README.md", "java --enable")), "2 again",
			map[string]string{"Hello.java": recipe.Take(t, "bindings/java/README.md", "void main")}},
		{"java17", oldestJava + lastLine(recipe.Take(t, "bindings/java/README.md", "java --enable")), "2 again",
			map[string]string{"Hello.java": recipe.Take(t, "bindings/java/README.md", "void main")}},
		// Maven takes seconds to start, so one run does both commands.
		{"maven", oldestJava + ownMavenRepository + recipe.Take(t, "bindings/java/README.md", "install-file",
			"\nmvn -q compile", " compile"), "2 again",
			map[string]string{
				"src/main/java/Hello.java": recipe.Take(t, "bindings/java/README.md", "void main"),
				"pom.xml": recipe.Take(t, "bindings/java/README.md", "<project",
					"VERSION", release.Version)}},
		{"sqlite", firstSQLite, "1|tea", nil},
		{"sqlite-history", firstSQLite + "\n" +
			recipe.Take(t, "bindings/sqlite/README.md", "sqlite restore"), "saved tea", nil},
		// The driver takes a minute to compile, so this uses the one that the other tests have.
		{"sqlite-node", `ln -s "$TOOLS/../node/node_modules" . && ` + unpackLibrary + createShop(t) +
			"node shop.js", "orders: 1",
			map[string]string{"shop.js": recipe.Take(t, "bindings/sqlite/README.md", "SQLITE_USE_URI")}},
		{"sqlite-go", unpackLibrary + createShop(t) + "export GOFLAGS+=' -tags=libsqlite3' GOWORK=off CGO_ENABLED=1\n" +
			recipe.Take(t, "bindings/sqlite/README.md", "go mod init"), "orders: 1",
			map[string]string{"main.go": recipe.Take(t, "bindings/sqlite/README.md", "package main")}},
		{"sqlite-rust", unpackLibrary + createShop(t) +
			recipe.Take(t, "bindings/sqlite/README.md", "cargo init"), "orders: 1",
			map[string]string{"src/main.rs": recipe.Take(t, "bindings/sqlite/README.md", "use rusqlite")}},
		{"rocksdb", recipe.Take(t, "bindings/rocksdb/README.md", "cmake --build", buildLibrary, unpackLibrary,
			"$CLONE/bindings/rocksdb", "libbtrlog/share/btrlog-rocksdb"), "\nworld", nil},
		// With the tested versions, SlateDB is compiled once. "cargo add" would discard them.
		{"slatedb", unpackCrates + recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "log create") + "\n" +
			recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "cargo run", "$CLONE/bindings/rust", "crates",
				"cargo run", "cp tested.lock Cargo.lock && cargo run"), `Some(b"world")`,
			map[string]string{
				"src/main.rs": recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "fn main"),
				"tested.lock": source(t, "rust/Cargo.lock")}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyOf(t, rig.Built("packages"))
			n := startNodes(t, nil)
			path := rig.Built("programs/jdk/bin") + ":" + filepath.Dir(n.Program) + ":" + os.Getenv("PATH")
			// Cargo may reuse SlateDB's objects.
			runExample(t, n, dir, c.files, c.commands, c.want, "PATH="+path, "JAVA_HOME="+rig.Built("programs/jdk"),
				"MAVEN_REPOSITORY="+rig.Built("maven"), "TOOLS="+rig.Built("tools"),
				"CARGO_TARGET_DIR="+rig.Built("cargo"))
		})
	}
}

// These lines of the first runs build from the clone.
const (
	buildLibrary   = `"$CLONE/bindings/build-library" library libbtrlog` + "\n"
	buildExtension = `"$CLONE/bindings/build-library" sqlite libbtrlog` + "\n"
)

func lastLine(text string) string { return text[strings.LastIndexByte(text, '\n')+1:] }

// oldestJava selects the JDK that lies beside the newest.
const oldestJava = "export JAVA_HOME=${JAVA_HOME}17 PATH=${JAVA_HOME}17/bin:$PATH\n"

// ownMavenRepository leaves the user's repository alone, and removes the jar of an earlier run.
const ownMavenRepository = `rm -rf "$MAVEN_REPOSITORY/io/btrlog"
export MAVEN_OPTS="${MAVEN_OPTS:-} -Dmaven.repo.local=$MAVEN_REPOSITORY"
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
`

var plainCargo = []string{"CARGO_PROFILE_DEV_DEBUG=false", "CARGO_INCREMENTAL=0"}

const pythonOutput = "2 b'again'\n[(1, 'tea')]"

// createShop is the step that comes before each recipe for SQLite.
func createShop(t *testing.T) string {
	return recipe.Take(t, "bindings/python/README.md", "log create") + "\n"
}

func pythonExamples(t *testing.T) map[string]string {
	return map[string]string{
		"hello.py": recipe.Take(t, "bindings/python/README.md", "import asyncio"),
		"shop.py":  recipe.Take(t, "bindings/python/README.md", "CREATE TABLE"),
	}
}

func cppExample(t *testing.T) map[string]string {
	return map[string]string{
		"hello.cc":       recipe.Take(t, "bindings/cpp/README.md", "int main"),
		"CMakeLists.txt": recipe.Take(t, "bindings/cpp/README.md", "add_executable"),
	}
}

// runExample saves files in a directory and runs commands there, with these nodes for "btrlog dev".
func runExample(t *testing.T, n nodes, dir string, files map[string]string, commands, want string, env ...string) {
	t.Helper()
	local := strings.NewReplacer("127.0.0.1:4460", n.Nodes[0].Address)
	for name, text := range files {
		cluster.Must(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o755))
		cluster.Must(t, os.WriteFile(dir+"/"+name, []byte(local.Replace(text)), 0o644))
	}
	env = append(slices.Clone(env), plainCargo...)
	commands = fmt.Sprintf("btrlog() { %q \"$@\"; }\n%s", n.Program, commands)
	if out := run(t, shell(dir, local.Replace(commands), env...)); !strings.Contains(out, want) {
		t.Errorf("want %q in:\n%s", want, out)
	}
}
