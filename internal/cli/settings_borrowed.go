package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// This file passes settings between programs that share a host.

// Borrow gives a flag the value of another command's setting, unless the command line has given it.
// Call it after ApplySettings.
func Borrow(cmd *cobra.Command, flag, key string) error {
	c, err := configOf(cmd)
	if err != nil {
		return err
	}
	f := cmd.Flag(flag)
	value, from := c.Lookup(key)
	if f.Changed || from.Rank == FromDefault {
		return nil
	}
	if err := f.Value.Set(value); err != nil {
		return Usagef("%s: %s", from.Place, badValue(value, err))
	}
	f.Changed = true
	return nil
}

// BorrowList returns the items of another command's setting.
func BorrowList(cmd *cobra.Command, key string) ([]string, error) {
	c, err := configOf(cmd)
	if err != nil {
		return nil, err
	}
	value, from := c.Lookup(key)
	if from.Rank == fromEnv { // ReadConfig has checked the file
		if _, err := plainList("", value); err != nil {
			return nil, Usagef("%s: %w", from.Place, err)
		}
		_, comment := input.CutComment(os.Getenv(from.Place))
		if err := refuseCutItems(from.Place, comment, "commas"); err != nil {
			return nil, err
		}
	}
	return input.List(value), nil
}

// NamesCluster reports whether a flag or a variable, and not the file, has chosen the cluster.
func NamesCluster(cmd *cobra.Command) bool {
	return max(SourceOf(cmd, "nodes").Rank, SourceOf(cmd, "store").Rank, SourceOf(cmd, ContextName).Rank) > fromFile
}

// FlagValues returns the value of each of a command's settings by its flag, without secrets.
func FlagValues(cmd *cobra.Command) map[string]string {
	values := map[string]string{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if KeyOf(f) == "" {
			return
		}
		value := f.Value.String()
		if list, isList := f.Value.(pflag.SliceValue); isList {
			value = strings.Join(list.GetSlice(), ",")
		}
		if !f.Changed && PlainDefault(f) == "" {
			value = "default" // the node chooses it when it starts
		}
		values[f.Name] = redacted(KeyOf(f), value)
	})
	return values
}

// storeKeysFile is where the package's units get their environment, beside the configuration file.
const storeKeysFile = "node.env"

// borrowStoreKeys gives a command the keys of the store that the configuration file names, which
// otherwise only systemd reads.
func (c *config) borrowStoreKeys(cmd *cobra.Command) {
	// A second store may need other keys, and the variables would hide those.
	hasSecondStore := cmd.Flags().Lookup("to-store") != nil || SecondStore.of(cmd)
	isFromFile := SourceOf(cmd, "store").Place == c.place(c.entries["store"])
	if !isFromFile || NamesCluster(cmd) || hasSecondStore {
		return
	}

	path := filepath.Join(filepath.Dir(c.path), storeKeysFile)
	text, err := input.ReadFile(path)
	if errors.Is(err, fs.ErrPermission) && WarnsOfKeys.of(cmd) {
		warn(cmd, "the store's keys in %s are not readable; to use them, run the command with sudo", path)
	}
	if err != nil {
		return
	}

	variables := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, value, found := strings.Cut(input.Trim(line), "=")
		if !found || strings.ContainsAny(name, "#;") || strings.HasPrefix(name, EnvPrefix) {
			continue
		}
		if err := input.NoZeros(name); err != nil {
			warn(cmd, "the store's keys in %s are not used: %v", path, err)
			return
		}
		name = input.Trim(name)
		if os.Getenv(name) != "" {
			return // the user has keys, and half of each set would not work
		}
		variables[name] = input.Unquote(value)
	}
	for name, value := range variables {
		_ = os.Setenv(name, value) // it fails only for a name that no library asks for
	}
	_ = os.Setenv(envBorrowed, strings.Join(slices.Sorted(maps.Keys(variables)), ","))
}

// envBorrowed lists the variables that borrowStoreKeys has set. It is a variable itself, so that it
// goes with them into the copies of this program that a mount starts.
const envBorrowed = "BTRLOG_BORROWED"

// HasBorrowedKeys reports whether the store's keys come from the file beside the settings.
func HasBorrowedKeys() bool { return os.Getenv(envBorrowed) != "" }

// ChildEnviron returns the environment for any other program that a command starts. It lacks the
// keys that the command has loaded for itself, which would give that program the whole cluster.
func ChildEnviron() []string {
	borrowed := append(strings.Split(os.Getenv(envBorrowed), ","), envBorrowed)
	return slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return slices.Contains(borrowed, name)
	})
}

func warn(cmd *cobra.Command, format string, args ...any) {
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: warning: %s\n", OneLine(fmt.Sprintf(format, args...)))
}
