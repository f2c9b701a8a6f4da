package test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
)

// javas has a language for each JDK that the tests use; see rig.Java.
var javas = []string{"java17", "java21", "java"}

func eachJava(t *testing.T, test func(t *testing.T, language string)) {
	for _, language := range javas {
		t.Run(language, func(t *testing.T) { test(t, language) })
	}
}

// Without the second option, the check also reports the signal handlers of Go.
func TestJavaPassesTheChecksOfJNI(t *testing.T) {
	n := startNodes(t, nil)
	eachJava(t, func(t *testing.T, language string) {
		equal(t, run(t, rig.Java(language, "-Xcheck:jni", "-XX:+AllowUserSignalHandlers",
			"-Djdk.virtualThreadScheduler.parallelism=1", "Guest", n.list, language)), "")
	})
}

// withoutExecution runs Java with a directory for temporary files that forbids their execution.
func withoutExecution(t *testing.T, language string, args ...string) *exec.Cmd {
	dir := t.TempDir()
	java := rig.Java(language, append([]string{"-Djava.io.tmpdir=" + dir}, args...)...)
	const mount = `mount -t tmpfs -o noexec none "$0" && exec "$@"`
	cmd := exec.Command("unshare", append([]string{"--map-root-user", "--mount", "sh", "-c", mount, dir},
		java.Args...)...)
	cmd.Env = java.Env
	return cmd
}

// Redeploy loads the library from several class loaders, and fails if Go runs twice.
func TestJavaLoadsAnInstalledLibrary(t *testing.T) {
	n := startNodes(t, nil)
	const option = "-Dbtrlog.library="
	library := rig.Library("libbtrlog.so")
	eachJava(t, func(t *testing.T, language string) {
		refused(t, option+"PATH", withoutExecution(t, language, "Redeploy", n.list))
		equal(t, run(t, withoutExecution(t, language, option+library, "Redeploy", n.list)), "")
	})

	const oldest = "java17"
	t.Run("by its name", func(t *testing.T) {
		cmd := rig.Java(oldest, option+"libbtrlog.so.1", "Redeploy", n.list)
		cmd.Env = append(cmd.Env, "LD_LIBRARY_PATH="+filepath.Dir(library))
		equal(t, run(t, cmd), "")
	})
	t.Run("that is missing", func(t *testing.T) {
		refused(t, "/missing.so); check the path", rig.Java(oldest, option+"/missing.so", "Redeploy", n.list))
	})
	t.Run("for another binding", func(t *testing.T) {
		equal(t, run(t, rig.Java(oldest, "OwnBinding", library)), "")
		equal(t, run(t, rig.Java(oldest, "-cp", rig.Built("programs"), "OwnBinding", library)), "")
	})
}

func TestJavasThreadsKeepNoDeployment(t *testing.T) {
	n := startNodes(t, nil)
	eachJava(t, func(t *testing.T, language string) {
		equal(t, run(t, rig.Java(language, "Redeploy", n.list, "shared")), "")
	})
}
