//go:build hosts && linux

package btrlogtest_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
)

func runIn(t *testing.T, dir string, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off")
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", command, err, output)
	}
	t.Logf("%s", output)
}

// A module outside the checkout builds with no modules but those of the root. Its tests pass
// without privileges, wherever the temporary directory is.
func TestAModuleOutside(t *testing.T) {
	root, err := build.Root()
	rig.Must(t, err)
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	rig.Must(t, err)
	module := t.TempDir()
	rig.Must(t, os.CopyFS(module, os.DirFS("testdata/outside")))
	rig.Must(t, os.WriteFile(filepath.Join(module, "go.sum"), sums, 0o600))
	runIn(t, module, "go", "mod", "init", "example.com/shop")
	runIn(t, module, "go", "mod", "edit", "-replace", "github.com/btrlog/btrlog="+root)
	runIn(t, module, "go", "test", "-mod=mod", "-vet=off", "-c", "-o", "shop.test")

	// The mounts end with their namespace. They hide /mnt, which every user can reach.
	for name, mount := range map[string]string{
		"disk":  "mount --bind tmp /mnt",
		"tmpfs": "mount -t tmpfs tmpfs /mnt",
		"ramfs": "mount -t ramfs ramfs /mnt", // it has no direct I/O
		"overlay": "mount -t tmpfs tmpfs tmp; mkdir tmp/low tmp/up tmp/work; " +
			"mount -t overlay -o lowerdir=tmp/low,upperdir=tmp/up,workdir=tmp/work overlay /mnt",
	} {
		t.Run(name, func(t *testing.T) {
			runIn(t, module, "unshare", "--mount", "sh", "-ec", "mkdir -p tmp; "+mount+
				"; chmod 777 /mnt; install shop.test /mnt; cd /mnt; "+
				"TMPDIR=/mnt exec setpriv --reuid 65534 --regid 65534 --clear-groups ./shop.test -test.v")
		})
	}
}
