package test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

// Each README's commands install its package in an empty directory, and run its example.
func TestPackagesRunTheirExamples(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, commands, want string
		files                map[string]string
	}{
		{"c", recipe.Take(t, "bindings/README.md", "pkg-config --cflags"), "2 hello",
			map[string]string{"hello.c": recipe.Take(t, "bindings/README.md", "int main")}},
		{"cpp", recipe.Take(t, "bindings/cpp/README.md", "cmake --build"), "1 hello", map[string]string{
			"hello.cc":       recipe.Take(t, "bindings/cpp/README.md", "int main"),
			"CMakeLists.txt": recipe.Take(t, "bindings/cpp/README.md", "add_executable")}},
		{"rust", recipe.Take(t, "bindings/rust/README.md", "cargo run"), "1 hello",
			map[string]string{"src/main.rs": recipe.Take(t, "bindings/rust/README.md", "fn main")}},
		{"python", recipe.Take(t, "bindings/python/README.md", "pip install"), "2 b'again'",
			map[string]string{"hello.py": recipe.Take(t, "bindings/python/README.md", "import asyncio")}},
		{"java", recipe.Take(t, "bindings/java/README.md", "java --enable"), "2 again",
			map[string]string{"Hello.java": recipe.Take(t, "bindings/java/README.md", "void main")}},
		{"sqlite", recipe.Take(t, "bindings/sqlite/README.md", "CREATE TABLE"), "1|tea", nil},
		{"rocksdb", recipe.Take(t, "bindings/rocksdb/README.md", "cmake --build"), "\nworld", nil},
		// With the tested versions, SlateDB is compiled once. "cargo add" would discard them.
		{"slatedb", recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "cargo run",
			"cargo run", "cp tested.lock Cargo.lock && cargo run"), `Some(b"world")`,
			map[string]string{
				"src/main.rs": recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "fn main"),
				"tested.lock": source(t, "rust/Cargo.lock")}},
	} {
		t.Run(c.name, func(t *testing.T) {
			local := strings.NewReplacer("127.0.0.1:4460", startNodes(t, nil).Nodes[0].Address)
			dir := copyOf(t, rig.Built("packages"))
			for name, text := range c.files {
				cluster.Must(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o755))
				cluster.Must(t, os.WriteFile(dir+"/"+name, []byte(local.Replace(text)), 0o644))
			}
			// Cargo may reuse SlateDB's objects.
			out := run(t, shell(dir, local.Replace(c.commands),
				"PATH="+rig.Built("programs/jdk/bin")+":"+os.Getenv("PATH"),
				"CARGO_TARGET_DIR="+rig.Built("cargo"), "CARGO_PROFILE_DEV_DEBUG=false", "CARGO_INCREMENTAL=0"))
			if !strings.Contains(out, c.want) {
				t.Errorf("want %q in:\n%s", c.want, out)
			}
		})
	}
}
