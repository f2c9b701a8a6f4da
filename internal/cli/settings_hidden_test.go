package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestAUsersFileHidesNoKeyFile(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	t.Setenv("HOME", home)
	t.Setenv(EnvConfig, "")
	dir, err := os.UserConfigDir()
	if err != nil {
		t.Fatal(err)
	}
	users := filepath.Join(dir, "btrlog", "btrlog.conf")
	write := func(path, text string) {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	oldPath, oldTree := machineConfig, NewTree
	t.Cleanup(func() { machineConfig, NewTree = oldPath, oldTree })
	machineConfig = filepath.Join(home, "etc.conf")
	NewTree = func() *cobra.Command {
		root, use := BareRoot(), &cobra.Command{Use: "use", Run: func(*cobra.Command, []string) {}}
		new(Connection).Flags(use)
		root.AddCommand(use)
		return root
	}

	for _, c := range []struct {
		machines, users, flags string
		isRefused              bool
	}{
		{"timeout = 1s\nkey-file = /team.keys", "timeout = 3s", "", true},
		{"timeout = 1s\r\nkey-file = /team.keys\r\n", "", "", true},
		{"key-file = /team.keys", "key-file = /own.keys", "", false},
		{"key-file = /team.keys", "timeout = 3s", "--key-file /own.keys", false},
		{"key-file = /team.keys", "timeout = 3s", "--config " + users, false},
		{"timeout = 1s\nnode.zone = a", "timeout = 3s", "", false},
	} {
		write(machineConfig, c.machines)
		write(users, c.users)
		var said strings.Builder
		code, _ := Execute(t.Context(), NewTree(), strings.Fields("use "+c.flags), nil, io.Discard, &said)
		if (code != 0) != c.isRefused || c.isRefused && !strings.Contains(said.String(), "etc.conf:2 sets key-file") {
			t.Errorf("%+v: exit code %d: %s", c, code, &said)
		}
	}
}
