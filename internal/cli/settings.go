package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// A setting is a flag that can also be given in the environment or in the configuration file. Its
// key in the file is the flag's name (timeout). Command-specific flags have the command's name as a
// prefix (node.listen). The environment variable is the key in capitals (BTRLOG_TIMEOUT,
// BTRLOG_NODE_LISTEN). The order of precedence is flag, environment, file, default.

const (
	EnvPrefix  = "BTRLOG_"       // begins each setting's variable
	EnvConfig  = "BTRLOG_CONFIG" // names the configuration file
	ConfigName = "config"        // the flag that names that file

	// keyMark and sourceMark name the flag annotations that hold a setting's key and source.
	keyMark    = "btrlog_key"
	sourceMark = "btrlog_source"
	// literalMark holds the literal reading of --root; see paths.go.
	literalMark = "btrlog_literal"
)

// rank is the precedence of a source. The higher rank wins.
type rank int

const (
	FromDefault rank = iota // nothing has set the value
	fromFile
	fromEnv
	FromFlag // the command line has set it
)

// source is where the value of a setting comes from.
type source struct {
	Rank  rank
	Place string // for messages: --store, BTRLOG_STORE, or file:line
}

// Configurable turns all flags defined so far into settings, and adds --config. Each key is
// prefixed with the section name. The flags listed as shared get no prefix, because they mean the
// same for every command.
func Configurable(flags *pflag.FlagSet, section string, shared ...string) {
	Section(flags, section, shared...)
	flags.String(ConfigName, "", "configuration `file` (environment: "+EnvConfig+"; default: "+
		strings.Join(configPlaces(), " if it exists, otherwise ")+")")
}

// Section is like Configurable, for a command that gets --config from its Connection.
func Section(flags *pflag.FlagSet, section string, shared ...string) {
	flags.VisitAll(func(f *pflag.Flag) {
		key := f.Name
		if section != "" && key != ContextName && !slices.Contains(shared, key) {
			key = section + "." + key
		}
		mark(f, keyMark, key)
	})
}

func mark(f *pflag.Flag, name string, values ...string) {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[name] = values
}

// KeyOf returns the key of a flag in the configuration file, or "" if the flag is no setting.
func KeyOf(f *pflag.Flag) string {
	if v := f.Annotations[keyMark]; len(v) == 1 {
		return v[0]
	}
	return ""
}

// Variable returns the name of the environment variable for a key.
func Variable(key string) string {
	return EnvPrefix + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(key))
}

// configPlaces returns the default configuration paths as the help shows them.
func configPlaces() []string {
	return []string{"~/.config/btrlog/btrlog.conf", machineConfig}
}

// configPath returns the file to read, or "" for none. An explicitly named file must exist.
func configPath(named string) (path string, must bool) {
	for _, name := range []string{named, os.Getenv(EnvConfig)} {
		if meant, err := input.Path(input.Unquote(name)); err != nil || Exists(name) {
			return name, true
		} else if meant != "" {
			return meant, true
		}
	}
	var places []string
	if dir, err := os.UserConfigDir(); err == nil { // fails if there is no home directory
		places = append(places, filepath.Join(dir, "btrlog", "btrlog.conf"))
	}
	for _, p := range append(places, configPlaces()[1]) {
		if _, err := os.Stat(p); !errors.Is(err, fs.ErrNotExist) {
			return p, false // report an unreadable file instead of skipping it
		}
	}
	return "", false
}

// entry is one line of a configuration file.
type entry struct {
	key, value string
	line       int
	comment    string // after the value, with its mark
}

// parseConfig parses lines of the form key = value and skips empty lines. Comments and quotes are
// those of input.Value, and double quotes also allow Go's escapes. Every error includes the line
// number.
func parseConfig(text string) ([]entry, error) {
	var out []entry
	first := map[string]int{}
	for i, line := range strings.Split(text, "\n") {
		n := i + 1
		line = input.Trim(line)
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if err := input.NoZeros(line); err != nil {
			return nil, fmt.Errorf("%d: %w", n, err)
		}
		key, value, ok := strings.Cut(line, "=")
		key, value = input.Trim(key), input.Trim(value)
		switch {
		case !ok && line[0] == '[':
			return nil,
				fmt.Errorf("%d: there are no sections; write the full key, for example node.listen = 10.0.0.1:4460", n)
		case !ok || key == "":
			return nil, fmt.Errorf("%d: %q is not key = value", n, line)
		case first[key] != 0:
			return nil, fmt.Errorf("%d: %s is given twice, first in line %d", n, key, first[key])
		}
		first[key] = n
		literal := literalValue(value) // two single quotes may be the name of a root that is in use
		comment := commentAfter(value)
		value, err := unquoted(value)
		if err == nil && value == "" && literal != "''" {
			err = errors.New("there is no value; leave the line out for the default")
		}
		if err != nil {
			return nil, fmt.Errorf("%d: %s: %w", n, key, err)
		}
		out = append(out, entry{key, value, n, comment})
	}
	return out, nil
}

func unquoted(value string) (string, error) {
	if !strings.HasPrefix(value, `"`) {
		return input.Value(value), nil
	}
	quoted, err := strconv.QuotedPrefix(value)
	if err != nil && strings.Contains(value, `\`) && strings.Count(value, `"`) > 1 {
		return "", fmt.Errorf("in double quotes, a backslash begins an escape; write %s in single quotes", value)
	}
	if err != nil || input.Value(`""`+value[len(quoted):]) != "" {
		return "", fmt.Errorf("the quotes of %s do not enclose the whole value", value)
	}
	return strconv.Unquote(quoted)
}

// NewTree returns a fresh tree of all commands. Package commands sets it, because only that
// package knows them all.
var NewTree func() *cobra.Command

// Settings returns a flag for every setting, sorted by key. The flags come from a fresh command
// tree, so callers can set them to validate values.
func Settings() []*pflag.Flag {
	found := map[string]*pflag.Flag{}
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			if key := KeyOf(f); key != "" && found[key] == nil {
				found[key] = f
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(NewTree())
	out := make([]*pflag.Flag, 0, len(found))
	for _, f := range found {
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b *pflag.Flag) int {
		// Sort keys without a section first, as most files do.
		if as, bs := strings.Contains(KeyOf(a), "."), strings.Contains(KeyOf(b), "."); as != bs {
			if as {
				return 1
			}
			return -1
		}
		return strings.Compare(KeyOf(a), KeyOf(b))
	})
	return out
}

// config is a configuration file that was read and checked.
type config struct {
	path    string // "": there is none
	entries map[string]entry
	raw     string // the file's bytes
	// hidesMachines is set for the user's default file, which is read in place of machineConfig.
	hidesMachines bool
}

func (c *config) place(e entry) string { return fmt.Sprintf("%s:%d", c.path, e.line) }

// ReadConfig reads the configuration file and validates every key and value. It also checks the
// settings of other commands, so that mistakes show up early.
func ReadConfig(named string) (*config, error) {
	path, must := configPath(named)
	c := &config{path: path, entries: map[string]entry{}, hidesMachines: !must && path != "" && path != machineConfig}
	if path == "" {
		return c, nil
	}
	raw, err := input.ReadRaw(path)
	switch {
	case errors.Is(err, input.ErrTooLong):
		return nil, Usagef("configuration: %w: it is not a configuration file", err)
	case errors.Is(err, fs.ErrNotExist) && !must: // removed since configPath saw it
		return &config{}, nil
	case err != nil:
		return nil, Usagef("configuration: %w", err)
	}
	text, err := input.Text(raw)
	if err != nil {
		return nil, Usagef("%s: %w", path, err)
	}
	c.raw = string(raw)
	entries, err := parseConfig(string(text))
	if err != nil {
		return nil, Usagef("%s:%w", path, err)
	}
	if len(entries) == 0 { // Settings would build the whole tree of commands once more
		return c, nil
	}
	known := Settings()
	for _, e := range entries {
		setting, err := settingOf(e.key)
		if err != nil {
			return nil, Usagef("%s: %w", c.place(e), err)
		}
		i := slices.IndexFunc(known, func(f *pflag.Flag) bool { return KeyOf(f) == setting })
		if i < 0 {
			return nil, Usagef("%s: unknown key %q%s", c.place(e), e.key, meant(e.key, known))
		}
		if err := known[i].Value.Set(e.value); err != nil {
			return nil, Usagef("%s: %s: %s", c.place(e), e.key, badValue(e.value, err))
		}
		if err := refuseCutList(known[i], c.place(e), e.comment); err != nil {
			return nil, err
		}
		c.entries[e.key] = e
	}
	return c, nil
}

// badValue formats an invalid value in the same way as a command-line error.
func badValue(value string, err error) string {
	return fmt.Sprintf("invalid value %q: %s", value, plainFlagError(err.Error()))
}

// meant suggests corrections for a mistyped key.
func meant(typed string, known []*pflag.Flag) string {
	keys := make([]string, len(known))
	for i, f := range known {
		keys[i] = KeyOf(f)
	}
	if near := nearest(typed, keys); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return "; 'btrlog config template' prints all keys"
}

// ApplySettings fills in flags from the environment and the file, unless the command line sets
// them.
func ApplySettings(cmd *cobra.Command) error {
	flags := cmd.Flags()
	named := flags.Lookup(ConfigName)
	if named == nil {
		return settle(cmd, nil)
	}
	c, err := ReadConfig(named.Value.String())
	if err == nil && cmd.Annotations[showsMistakes] == "" {
		err = refuseNearMisses(cmd)
	}
	if err != nil {
		return err
	}
	flags.VisitAll(func(f *pflag.Flag) {
		key := KeyOf(f)
		if key == "" || err != nil {
			return
		}
		if f.Changed {
			remember(f, source{FromFlag, "--" + f.Name})
			return
		}
		value, from := c.Lookup(key)
		if from.Rank == FromDefault {
			return
		}
		if serr := f.Value.Set(value); serr != nil {
			err = Usagef("%s: %s", from.Place, badValue(value, serr))
			return
		}
		f.Changed = true // treat the value as explicit, so that no computed default replaces it
		remember(f, from)
		err = refuseCutVariable(f)
	})
	if err = cmp.Or(err, c.refuseEmptyKeyFile(cmd), c.refuseHiddenProtection(cmd)); err != nil {
		return err
	}
	err = settle(cmd, c)
	if err != nil {
		return err
	}
	if err := c.applyContexts(cmd); err != nil {
		return err
	}
	c.borrowStoreKeys(cmd)
	return nil
}

// Lookup returns a key's value from the environment, or else from the file.
func (c *config) Lookup(key string) (string, source) {
	if v := input.Value(os.Getenv(Variable(key))); v != "" {
		return v, source{fromEnv, Variable(key)}
	}
	if e, ok := c.entries[key]; ok {
		return e.value, source{fromFile, c.place(e)}
	}
	return "", source{}
}

// Reading returns both readings of a setting that no flag overrides.
func (c *config) Reading(key, byDefault string) reading {
	meant, from := c.Lookup(key)
	if from.Rank == FromDefault {
		meant, from.Place = byDefault, Variable(key)
	}
	if v := os.Getenv(Variable(key)); v != "" {
		return reading{v, meant, from}
	}
	if from.Rank == FromDefault || strings.HasPrefix(c.raw, "\ufeff") || strings.Contains(c.raw, "\x00") {
		return reading{meant, meant, from} // no release has read such a file literally
	}
	for line := range strings.SplitSeq(c.raw, "\n") {
		if k, value, _ := strings.Cut(line, "="); strings.TrimSpace(k) == key {
			return reading{literalValue(strings.TrimSpace(value)), meant, from}
		}
	}
	if strings.Contains(strings.ReplaceAll(c.raw, "\r\n", ""), "\r") {
		return reading{byDefault, meant, from} // read literally, a CR ends no line, so a comment hides the key
	}
	return reading{meant, meant, from}
}

// literalValue knows only double quotes, and comments that begin with '#'.
func literalValue(value string) string {
	if quoted, err := strconv.QuotedPrefix(value); err == nil && value[0] == '"' {
		value, _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
		return value
	}
	value, _, _ = strings.Cut(value, " #")
	value, _, _ = strings.Cut(value, "\t#")
	return strings.TrimSpace(value)
}

func remember(f *pflag.Flag, s source) {
	mark(f, sourceMark, strconv.Itoa(int(s.Rank)), s.Place)
}

// SourceOf returns the source of a flag's value. Call ApplySettings first.
func SourceOf(cmd *cobra.Command, flag string) source {
	f := cmd.Flags().Lookup(flag)
	if f == nil || len(f.Annotations[sourceMark]) != 2 {
		return source{}
	}
	r, _ := strconv.Atoi(f.Annotations[sourceMark][0]) // remember wrote it
	return source{rank(r), f.Annotations[sourceMark][1]}
}
