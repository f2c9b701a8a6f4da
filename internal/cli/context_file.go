package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/base/wholefile"
)

// This file changes single keys of the configuration file, and keeps all its other lines.

// configToEdit reads the file that the command would read. If there is none, the result is empty,
// and has the path at which to make it.
func configToEdit(cmd *cobra.Command) (*config, error) {
	path, _ := configPath(cmd.Flag(ConfigName).Value.String())
	if path == "" {
		dir, err := os.UserConfigDir()
		if err != nil {
			return nil, Usagef("there is no place for a configuration file (%w); name one with --config", err)
		}
		path = filepath.Join(dir, "btrlog", "btrlog.conf")
	}
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return &config{path: path}, nil
	}
	return configOf(cmd)
}

// rawLine matches a line with its end, as input.Text counts lines.
var rawLine = regexp.MustCompile(`([^\r\n]*)(\r\r\n|\r\n|\r|\n|$)`)

const byteOrderMark = "\ufeff"

// edited returns the file's text with new values for some keys. An empty value removes its key.
// Comments stay. So do the line ends and a byte order mark, because they decide what a path is
// when taken literally; see paths.go.
func (c *config) edited(values map[string]string) (string, error) {
	text, err := input.Decode([]byte(c.raw))
	if err != nil {
		return "", fmt.Errorf("%s: %w", c.path, err)
	}
	hasMark := string(text) != c.raw // UTF-16 is read in the same way as UTF-8 with a mark
	raw := strings.TrimSuffix(string(text), "\x1a")

	lineEnd := cmp.Or(rawLine.FindStringSubmatch(raw)[2], "\n")
	var lines []string
	for _, m := range rawLine.FindAllStringSubmatch(raw, -1) {
		if m[0] != "" {
			lines = append(lines, m[1]+cmp.Or(m[2], lineEnd))
		}
	}

	for _, key := range slices.Sorted(maps.Keys(values)) {
		e, found := c.entries[key]
		switch {
		case !found:
			lines = append(lines, lineOf(key, values[key], "", lineEnd))
		case e.value != values[key]:
			lines[e.line-1] = lineOf(key, values[key], e.comment, lineEnd)
		}
	}
	return OrElse(hasMark, byteOrderMark, "") + strings.Join(lines, ""), nil
}

// lineOf returns the comment alone if the value is empty.
func lineOf(key, value, comment, lineEnd string) string {
	var parts []string
	if strings.ContainsAny(value, `#;"' `) || Printable(value) != value {
		value = strconv.Quote(value)
	}
	if value != "" {
		parts = append(parts, key+" = "+value)
	}

	// Only '#' begins a comment in both readings of a value.
	if text := strings.TrimLeft(comment, ";/"); text != "" {
		parts = append(parts, "#"+strings.TrimPrefix(text, "#"))
	}
	if len(parts) == 0 {
		return ""
	}
	return strings.Join(parts, "  ") + lineEnd
}

// save replaces the file in one step, so that no command and no node ever reads half of it.
func (c *config) save(values map[string]string) error {
	text, err := c.edited(values)
	if err != nil {
		return err
	}
	err = replaceFile(c.path, text)
	if err != nil {
		return Hint(fmt.Errorf("cannot change %s: %w", c.path, err), "name a file of your own with --config")
	}
	return nil
}

func replaceFile(path, text string) error {
	target, _ := filepath.EvalSymlinks(path) // it fails for a new file
	path = cmp.Or(target, path)
	old, err := os.Stat(path)
	if err == nil && !old.Mode().IsRegular() {
		return errors.New("it is not a regular file")
	}
	err = os.MkdirAll(filepath.Dir(path), 0o700)
	if err != nil {
		return err
	}
	return wholefile.Write(path, func(draft *os.File) error {
		_, err := draft.WriteString(text)
		return errors.Join(err, keepAccess(draft, old))
	})
}

// keepAccess gives a draft the owner and the mode of the old file, which a service may read.
func keepAccess(draft *os.File, old fs.FileInfo) error {
	if old == nil {
		return nil
	}
	owner := old.Sys().(*syscall.Stat_t)
	return errors.Join(draft.Chown(int(owner.Uid), int(owner.Gid)), draft.Chmod(old.Mode().Perm()))
}
