package cli

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

const configLong = `Show the configuration, or print a template for a configuration file.

Settings are the flags that apply beyond a single invocation, such as addresses and
timeouts. You can give a setting in three ways, from highest to lowest precedence:

  a flag              btrlog node --listen 10.0.0.1:4460
  the environment     BTRLOG_NODE_LISTEN=10.0.0.1:4460
  the file            node.listen = 10.0.0.1:4460

Only one configuration file is read. Select it with --config or BTRLOG_CONFIG; the flag
takes precedence. The default is ~/.config/btrlog/btrlog.conf if it exists, and otherwise
/etc/btrlog/btrlog.conf. If the first would hide a protective setting of the second, such
as key-file, the command refuses.

Each line has the form key = value. A '#' or ';' starts a comment, but only '#' may follow
a list, whose items are separated by commas. Quote a value if it contains one of the two,
or has leading or trailing spaces. Every command that reads the file rejects unknown keys,
repeated keys and invalid values, and reports the line number. It also rejects a variable
that narrowly misses a setting. The file can give names to clusters; see 'btrlog context'.

Flags, variables and the file take values in the same forms:

  numbers     100, 0100 (also decimal), 0x64
  sizes       4096, 64KiB, 1.5 GiB, 100Gi, 100GB; GB is 10^9 bytes, Gi and GiB are 2^30
  shares      20%
  durations   500ms, 1h30m, 7d, 2 weeks
  times       2030-01-31T14:00:00Z, or 2030-01-31 14:00 with UTC, +0530 or Europe/Berlin
  switches    true, yes, on; false, no, off
  sockets     /run/csi.sock, unix:///run/csi.sock
  paths       may begin with ~ or $HOME

Text files may be UTF-8, or UTF-16 with a byte order mark, and have any line ends. If a
path, store or root already holds data with its quotes, ~, comment or spaces taken
literally, commands refuse to run.`

// ConfigCommand returns the command 'btrlog config'.
func ConfigCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Show the configuration and where it comes from",
		Long:  configLong,
		Example: `  btrlog config show
  btrlog config template > ~/.config/btrlog/btrlog.conf`,
	}
	Group(cmd)
	cmd.AddCommand(configShow(), configTemplate())
	return cmd
}

// Setting is a key with its value, as 'config show' prints it.
type Setting struct {
	Key   string `json:"key"`
	Value string `json:"value"`
	// From is "default", the environment variable, or file:line.
	From string `json:"from"`
}

func configShow() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show every setting, its value, and where it comes from",
		Long: `Show the value of each setting when no flag overrides it. Each value comes from the
configuration file, an environment variable, or the default. Unknown variables that start
with BTRLOG_ are listed at the end. Every command fails if one is close to a setting,
unless a flag or the setting's own variable gives that setting.`,
		Example: `  btrlog config show
  btrlog config show --json | jq -r '.settings[] | select(.from != "default") | .key'`,
		Args:        NoArgs,
		Annotations: map[string]string{showsMistakes: "yes"},
	}
	Configurable(cmd.Flags(), "") // it has no settings of its own, but reads the file
	JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := ReadConfig(cmd.Flags().Lookup(ConfigName).Value.String())
		if err != nil {
			return err
		}
		known := Settings()
		list := make([]Setting, 0, len(known))
		for _, f := range known {
			value, from := c.Lookup(KeyOf(f))
			if from.Rank == FromDefault {
				value, from.Place = PlainDefault(f), "default"
			} else if err := f.Value.Set(value); err != nil {
				return Usagef("%s: %s", from.Place, badValue(value, err))
			}
			if IsPath(f) {
				if value, err = SettlePath(f.Name, c.Reading(KeyOf(f), f.DefValue)); err != nil {
					return err
				}
			}
			list = append(list, Setting{KeyOf(f), redacted(KeyOf(f), value), from.Place})
			if err := refuseCutVariable(f); err != nil {
				return err
			}
		}
		assumeNodes(list)
		list = append(list, c.contextEntries()...)
		err = printSettings(cmd.OutOrStdout(), c.path, list, unknownVariables(known), asJSON)
		return cmp.Or(err, refuseNearMisses(cmd))
	}
	return cmd
}

// assumeNodes fills in the default node address if neither the nodes nor the store are set.
func assumeNodes(list []Setting) {
	nodes := slices.IndexFunc(list, func(s Setting) bool { return s.Key == "nodes" })
	store := slices.IndexFunc(list, func(s Setting) bool { return s.Key == "store" })
	selection := slices.IndexFunc(list, func(s Setting) bool { return s.Key == ContextName })
	if list[nodes].Value == "" && list[store].Value == "" && list[selection].Value == "" {
		list[nodes].Value = DefaultListen
	}
}

func printSettings(w io.Writer, path string, list []Setting, strange []string, asJSON bool) error {
	if asJSON {
		return PrintJSON(w, struct {
			File    string    `json:"file,omitempty"`
			Set     []Setting `json:"settings"`
			Strange []string  `json:"unknown_environment"`
		}{path, list, append([]string{}, strange...)})
	}
	rows := [][]string{{"KEY", "VALUE", "FROM"}}
	for _, s := range list {
		if input.Value(s.Value) != s.Value { // so that it can be typed back
			s.Value = strconv.Quote(s.Value)
		}
		rows = append(rows, []string{s.Key, OrDash(s.Value), s.From})
	}
	if err := PrintRows(w, rows); err != nil {
		return err
	}
	for _, s := range strange {
		if _, err := fmt.Fprintln(w, s); err != nil {
			return err
		}
	}
	return nil
}

// PlainDefault returns a flag's default, or "" if the default is determined at run time.
func PlainDefault(f *pflag.Flag) string {
	switch f.DefValue {
	case "[]", "0", "0s":
		return ""
	}
	return f.DefValue
}

// redacted hides a token, or the password in a store URL. The output may be pasted into a ticket.
func redacted(key, value string) string {
	if key != "store" {
		return withoutSecrets(value)
	}
	if u, err := url.Parse(value); err == nil {
		return u.Redacted()
	}
	return value
}

// unknownVariables describes the variables that seem meant for us, but match no setting.
func unknownVariables(known []*pflag.Flag) (notes []string) {
	for _, s := range strangers(variablesForUs(), known) {
		notes = append(notes, s.String())
	}
	return notes
}

func configTemplate() *cobra.Command {
	return &cobra.Command{
		Use:   "template",
		Short: "Print a configuration file with every key, its meaning and its default",
		Long: `Print a configuration file with every key, its meaning and its default. Every line is
commented out. To change a setting, remove its '#'.`,
		Example: `  btrlog config template > btrlog.conf
  btrlog node --config btrlog.conf`,
		Args: NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return writeTemplate(cmd.OutOrStdout())
		},
	}
}

func writeTemplate(w io.Writer) error {
	var b strings.Builder
	b.WriteString("# btrlog configuration: key = value. Flags and environment variables override this file.\n")
	for _, f := range Settings() {
		key := KeyOf(f)
		usage := f.Usage
		if at := strings.Index(usage, " (environment: "); at >= 0 {
			usage = usage[:at] // the next line of the template names the variable
		}
		fmt.Fprintf(&b, "\n# %s\n# Flag --%s, environment %s.\n#%s = %s\n",
			usage, f.Name, Variable(key), key, PlainDefault(f))
	}
	_, err := io.WriteString(w, b.String())
	return err
}
