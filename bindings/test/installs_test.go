package test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const unoptimized = "CFLAGS=-O0" // Go's cache does not depend on it

// snapshot commits the library's sources and some more of bindings as they are now, and returns the
// new repository's path and URL. A build from there also proves that an sdist has all it needs.
// The path has a space, which make cannot handle.
func snapshot(t *testing.T, more ...string) (dir, url string) {
	dir = t.TempDir() + "/a clone"
	run(t, shell(rig.Source(".."), `
		mkdir "$CLONE"
		{ bindings/list-sources && printf 'bindings/%s\n' $MORE; } | tar -c --exclude=target -T - | tar -x -C "$CLONE"
		cd "$CLONE"
		git init -q
		git -c core.compression=0 add -A
		git -c user.name=test -c user.email=test@localhost commit -q -m snapshot`,
		"CLONE="+dir, "MORE="+strings.Join(more, " "), "GIT_CONFIG_GLOBAL=/dev/null"))
	return dir, "file://" + strings.ReplaceAll(dir, " ", "%20")
}

// Each page's first run works with a clone in which nothing was built. That of SlateDB takes
// minutes, so TestCargoBuildsFromSource runs all of it but the build.
func TestFirstRunsWorkFromAClone(t *testing.T) {
	t.Parallel()
	clone, _ := snapshot(t, "python", "rust", "java", "rocksdb", "package")
	jdk := strings.TrimSpace(run(t, exec.Command(rig.Source("java/find-jdk"))))
	for _, c := range []struct {
		name, commands, want string
		files                map[string]string
	}{
		{"c", recipe.Take(t, "bindings/README.md", "pkg-config --cflags"), "2 hello",
			map[string]string{"hello.c": recipe.Take(t, "bindings/README.md", "int main")}},
		{"cpp", recipe.Take(t, "bindings/cpp/README.md", "cmake --build"), "1 hello", cppExample(t)},
		{"python", createShop(t) + recipe.Take(t, "bindings/python/README.md", "-m venv") + "\n" +
			recipe.Take(t, "bindings/python/README.md", "python shop.py"), pythonOutput, pythonExamples(t)},
		{"rust", recipe.Take(t, "bindings/rust/README.md", "cargo add --path"), "1 hello",
			map[string]string{"src/main.rs": recipe.Take(t, "bindings/rust/README.md", "fn main")}},
		{"java", recipe.Take(t, "bindings/java/README.md", "java --enable"), "2 again",
			map[string]string{"Hello.java": recipe.Take(t, "bindings/java/README.md", "void main")}},
		{"sqlite", recipe.Take(t, "bindings/sqlite/README.md", "build-library"), "1|tea", nil},
		{"rocksdb", recipe.Take(t, "bindings/rocksdb/README.md", "cmake --build"), "\nworld", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := startNodes(t, nil)
			runExample(t, n, t.TempDir(), c.files, c.commands, c.want,
				"CLONE="+clone, "PATH="+jdk+"/bin:"+os.Getenv("PATH"), unoptimized)
		})
	}
}

// without returns a PATH that has the tools of the build, except for some.
func without(t *testing.T, missing ...string) string {
	dir := t.TempDir()
	for name := range strings.FieldsSeq("sh bash uname dirname sed make go cc as ld ar nm objcopy size") {
		path, err := exec.LookPath(name)
		cluster.Must(t, err)
		cluster.Must(t, os.Symlink(path, dir+"/"+name))
	}
	for _, name := range missing {
		cluster.Must(t, os.Remove(dir+"/"+name))
	}
	return dir
}

// newEnvironment borrows the pip of the linters, because installing another takes ten seconds.
const newEnvironment = `"$TOOLS/bin/python" -m venv --without-pip venv
	ln -s "$TOOLS"/lib/python*/site-packages/pip venv/lib/python*/site-packages
	export PATH=$PWD/venv/bin:$PATH PIP_NO_INDEX=1 PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_COMPILE=0
	pip() { venv/bin/python -m pip "$@"; }
	backend() { PYTHONPATH=$PROJECT/build_backend python -B -c "import btrlog_build; btrlog_build.$1('.')"; }
	`

func TestPipInstallsFromSource(t *testing.T) {
	n := startNodes(t, nil)
	clone, url := snapshot(t, "python")
	env := []string{"PROJECT=" + clone + "/bindings/python", "TOOLS=" + rig.Built("tools"), "LIB=" + rig.Library(""),
		"NO_GO=" + without(t, "go"), "URL=" + url, unoptimized}
	runExample(t, n, t.TempDir(), pythonExamples(t), createShop(t)+newEnvironment+
		recipe.Take(t, "bindings/python/README.md", "git+$URL")+
		"\npython hello.py && python shop.py", pythonOutput, env...)

	// These would compile in the same way, so they take the libraries that are built.
	const check = `
		python -c 'import btrlog.sqlite as s, importlib.metadata as m; print("=", m.version("btrlog"), s.last_error())'`
	asPython := strings.NewReplacer("-dev", ".dev0", "-alpha.", "a", "-beta.", "b", "-rc.", "rc")
	for _, install := range []string{`pip install "$PROJECT"`, `pip install -e "$PROJECT"`} {
		output := run(t, shell(t.TempDir(), newEnvironment+"BTRLOG_LIB_DIR=$LIB "+install+check, env...))
		equal(t, matches(`(?m)^= (.*)`, output), asPython.Replace(release.Version)+" None")
	}

	// The sdist has the files from which the first install has built, and it starts the same build.
	refused(t, "https://go.dev/dl", shell(t.TempDir(), newEnvironment+`backend build_sdist
		tar -xf btrlog-*.tar.gz
		diff -r -x .git -x python btrlog-*/source "$PROJECT/../.."
		diff -r -x .gitignore -x PKG-INFO -x source -x __pycache__ -x '*.so*' btrlog-*/ "$PROJECT"
		PATH=$NO_GO pip install btrlog-*.tar.gz`, env...))

	for advice, setup := range map[string]string{
		"from a whole clone":     `cp -r "$PROJECT" . && PROJECT=python`,
		"missing/libbtrlog.so.1": `export BTRLOG_LIB_DIR=missing`,
		"another version": `cp -rs "$LIB/.." other && sed -i 's/^Version: /&9/' other/lib/pkgconfig/btrlog.pc
			export BTRLOG_LIB_DIR=other/lib`,
	} {
		refused(t, advice, shell(t.TempDir(), newEnvironment+setup+"\nbackend build_wheel", env...))
	}
}

// ownCargoHome keeps the snapshot out of the user's cache of repositories, and shares the rest.
func ownCargoHome(t *testing.T) string {
	home := t.TempDir()
	run(t, shell(home, `for part in "${CARGO_HOME:-$HOME/.cargo}"/{registry,config.toml}; do
		[ ! -e "$part" ] || ln -s "$part" .; done`))
	return "CARGO_HOME=" + home
}

func TestCargoBuildsFromSource(t *testing.T) {
	n := startNodes(t, nil)
	clone, url := snapshot(t, "rust")
	home := ownCargoHome(t)
	dir := t.TempDir() + "/a project"
	example := map[string]string{"src/main.rs": recipe.Take(t, "bindings/rust/README.md", "fn main")}
	commands := recipe.Take(t, "bindings/rust/README.md", "cargo add --git")
	runExample(t, n, dir, example, commands, "1 hello", home, "URL="+url, unoptimized)

	again := func(command string) *exec.Cmd { return shell(dir, command, append(plainCargo, home)...) }
	equal(t, matches(`(Compiling)`, run(t, again("cargo build"))), "")
	refused(t, "missing, which has no libbtrlog.a", again("BTRLOG_LIB_DIR=/missing cargo build"))
	refused(t, "a C compiler as 'missing'", again("CC=missing cargo build"))
	refused(t, "as after 'cargo vendor'", again("mkdir .cargo && cargo vendor >moved && mv moved .cargo/config.toml"+
		" && cargo build"))

	// SlateDB would take minutes to compile once more. It is enough that all crates get the same
	// library. Those that the tests have compiled are at hand.
	add := recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "cargo add --git")
	tree := run(t, shell(t.TempDir(), "cargo init -q --name orders && "+add+
		` && cp "$TESTED" . && cargo tree -q --invert btrlog-sys --prefix none`,
		home, "URL="+url, "TESTED="+rig.Source("rust/Cargo.lock")))
	equal(t, matches(`(?m)^(btrlog\S*) v\S+ \(file:`, tree), "btrlog btrlog-slatedb btrlog-sys")

	fromClone := recipe.Take(t, "bindings/rust/btrlog-slatedb/README.md", "cargo run",
		"cargo run", `cp "$TESTED" . && cargo tree -q --invert btrlog-sys --prefix none`)
	tree = run(t, shell(t.TempDir(), fromClone, home, "CLONE="+clone, "TESTED="+rig.Source("rust/Cargo.lock")))
	equal(t, matches(`(?m)^(btrlog\S*) v\S+ \(/.*\)$`, tree), "btrlog btrlog-slatedb btrlog-sys")
}

func TestABuildNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	oldSQLite := t.TempDir()
	cluster.Must(t, os.WriteFile(oldSQLite+"/sqlite3ext.h", nil, 0o644))
	for _, c := range []struct{ env, want string }{
		{"PATH=" + without(t, "cc"), "a C compiler"},
		{"PATH=" + without(t, "go", "make", "bash", "objcopy"), "GNU make Go bash binutils"},
		{"CPATH=" + oldSQLite, "the headers of SQLite"},
	} {
		build := exec.Command(rig.Source("build-library"), "sqlite", t.TempDir())
		build.Env = process.Environ(c.env)
		output, err := build.CombinedOutput()
		if err == nil {
			t.Fatalf("the build has succeeded without %s", c.want)
		}
		equal(t, matches(`- ([A-Za-z ]+?) (?:\d|\(|as )`, string(output)), c.want)
	}
}
