package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/notation"
)

// Commands define their flags with pflag's own types. ReadAsTyped then puts package input in front
// of each, so that no flag can miss its rules. Paths are settled later, in paths.go.

var (
	// wordFlags take members of an enumeration.
	wordFlags = []string{"action", "auth", "by", "compress", "durability", "kind", "sort", "stop-signal", "survive"}
	// addressFlags take a host, or host:port.
	addressFlags = []string{"advertise", "kafka-listen", "listen", "metrics"}
	// sizeFlags are plain numbers that count bytes.
	sizeFlags = []string{"bytes", "mtu", "size"}
)

// Auto is the value of a numeric flag that was given as "auto". No flag accepts that number.
const Auto = -1 << 31

// spoken maps words, such as those that commands print for a missing limit, to the flag's value for
// them. A key is a flag's name. Where the commands differ, they call Speaks.
var spoken = map[string]map[string]string{
	"flush-age":             {"never": "-1s"},
	"replace-after":         {"never": "-1s"},
	"replace-stopped-after": {"never": "-1s"},
	"expiry":                {"never": "0"},
	"hold-expiry":           {"never": "0"},
	"stuck-after":           {"never": "0"},
	"balance-every":         {"never": "-1s"},
	"archive-cache":         {"none": "0"},
	"cache-size":            {"none": "0"},
	"retain-age":            {"any age": "0", "any": "0"},
}

// spokenMark names the annotation of Speaks, which holds a value and then its words.
const spokenMark = "btrlog_spoken"

// Speaks makes one command's flag accept words for a value, in place of those in spoken.
func Speaks(flags *pflag.FlagSet, name, value string, words ...string) {
	mark(flags.Lookup(name), spokenMark, append([]string{value}, words...)...)
}

// spokenOf returns the values of a flag by the words for them.
func spokenOf(f *pflag.Flag) map[string]string {
	declared := f.Annotations[spokenMark]
	if declared == nil {
		return spoken[f.Name]
	}
	values := map[string]string{}
	for _, word := range declared[1:] {
		values[word] = declared[0]
	}
	return values
}

// plainValue passes a flag the plain form of what the user typed.
type plainValue struct {
	pflag.Value
	plain  func(string) (string, error)
	spoken map[string]string
}

func (v *plainValue) Set(s string) (err error) {
	if value, ok := v.spoken[input.Word(s)]; ok {
		s = value
	}
	if s, err = v.plain(s); err != nil {
		return err
	}
	return v.Value.Set(s)
}

// ReadAllAsTyped applies ReadAsTyped to a command and to all below it.
func ReadAllAsTyped(cmd *cobra.Command) {
	ReadAsTyped(cmd.PersistentFlags())
	ReadAsTyped(cmd.Flags())
	for _, sub := range cmd.Commands() {
		ReadAllAsTyped(sub)
	}
}

// ReadAsTyped makes a command's flags accept values as people type them. It may be repeated.
func ReadAsTyped(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		plain := plainFormOf(f)
		if ZeroRuleOf(f) == ZeroRefused {
			plain = refusingZero(f, plain)
		}
		if _, done := f.Value.(*plainValue); done || plain == nil {
			return
		}
		f.Value = &plainValue{f.Value, plain, spokenOf(f)}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			f.DefValue = "" // pflag hides these defaults only for its own types
		}
	})
}

// plainFormOf returns nil for a flag whose text must stay as it is.
func plainFormOf(f *pflag.Flag) func(string) (string, error) {
	kind := f.Value.Type()
	plain := asText(func(s string) (string, error) { return s, nil })
	switch {
	case kind == "bool":
		return asText(input.Bool)
	case kind == "duration":
		return asText(input.Duration)
	case kind == "size":
		return plain
	case kind == "stringSlice":
		return func(s string) (string, error) { return plainList(f.Name, s) }
	case kind == "float64":
		plain = asText(input.Float)
	case strings.HasPrefix(kind, "int") && !strings.HasSuffix(kind, "Slice"):
		plain = asText(func(s string) (int64, error) { return input.Int(s, 64) })
	case strings.HasPrefix(kind, "uint") && !strings.HasSuffix(kind, "Slice"):
		plain = asText(func(s string) (uint64, error) { return input.Uint(s, 64) })
	case kind == "string" && slices.Contains(wordFlags, f.Name):
		return func(s string) (string, error) { return input.Word(s), nil }
	case kind == "string" && slices.Contains(addressFlags, f.Name):
		return plainSingleAddress
	case kind == "string" && f.Name == "socket":
		return notation.Socket
	case kind == "stringArray" && f.Name == "id": // any id can be revoked, so a stray CR would go unnoticed
		return func(s string) (string, error) { return input.Trim(s), nil }
	default:
		return nil
	}
	if shareFlags[f.Name] != nil {
		return orShare(f.Name, plain)
	}
	if !slices.Contains(sizeFlags, f.Name) {
		return plain
	}
	return func(s string) (string, error) {
		if text, err := plain(s); err == nil {
			return text, nil
		}
		return asText(input.Size)(s)
	}
}

func asText[T any](read func(string) (T, error)) func(string) (string, error) {
	return func(s string) (string, error) {
		v, err := read(s)
		return fmt.Sprint(v), err
	}
}

func plainAddress(s string) (string, error) {
	if s = input.Trim(s); Printable(s) != s || strings.Contains(s, " ") {
		return "", errors.New("an address cannot contain spaces or control characters")
	}
	return s, nil
}

// plainSingleAddress also refuses the forms of Kafka's and PostgreSQL's settings, which would pass
// for a host's name.
func plainSingleAddress(s string) (string, error) {
	switch s = input.Unquote(s); {
	case strings.Contains(s, ","):
		return "", errors.New("only one address is allowed")
	case strings.Contains(s, "://"):
		return "", errors.New("write the address without a protocol, as HOST:PORT")
	case strings.HasPrefix(s, "*"):
		return "", errors.New("write :PORT for all of this host's addresses")
	}
	return plainAddress(s)
}

func plainList(flag, s string) (string, error) {
	items := input.List(s)
	for i, item := range items {
		switch {
		case item == "":
			return "", errors.New("the list has an empty item")
		case flag == "on" || flag == "gone" || flag == "ignore": // 'log info' prints nodes as NAME@ZONE
			item, _, _ = strings.Cut(item, "@")
		}
		if err := checkOneItem(item); err != nil {
			return "", err
		}
		items[i] = `"` + strings.ReplaceAll(item, `"`, `""`) + `"` // pflag reads CSV
	}
	return strings.Join(items, ","), nil
}

// ByteSize is a flag such as 4096, 64KiB or 1.5GB.
type ByteSize int64

// Type implements pflag.Value.
func (b *ByteSize) Type() string { return "size" }

func (b *ByteSize) String() string {
	if *b == 0 {
		return "" // not given; the help of each flag names its default
	}
	return strings.ReplaceAll(input.FormatSize(int64(*b)), " ", "")
}

// Set implements pflag.Value.
func (b *ByteSize) Set(s string) error {
	n, err := input.Size(s)
	if err == nil {
		*b = ByteSize(n)
	}
	return err
}

// KeptSize is a ByteSize beyond which data is destroyed. It needs a unit, because a bare number
// could mean days or records.
type KeptSize struct{ ByteSize }

// Set implements pflag.Value.
func (k *KeptSize) Set(s string) error {
	if n, err := input.Int(s, 64); err == nil && n > 0 {
		return fmt.Errorf("the unit is missing; this flag takes a size such as 100GiB, or %dB for bytes", n)
	}
	return k.ByteSize.Set(s)
}

// LongDuration is a flag for a duration of at least a second. It prints whole days as such.
type LongDuration time.Duration

// Type implements pflag.Value.
func (d *LongDuration) Type() string { return "duration" }

func (d *LongDuration) String() string {
	switch v := time.Duration(*d); {
	case v == 0:
		return "" // not given; the help of each flag names its default
	case v%Day == 0:
		return strconv.FormatInt(int64(v/Day), 10) + "d"
	}
	return time.Duration(*d).String()
}

// Set implements pflag.Value.
func (d *LongDuration) Set(s string) error {
	v, err := input.Duration(s)
	if err != nil || v < time.Second {
		return errors.New("a duration of at least 1s is needed, such as 30m, 12h or 90d")
	}
	*d = LongDuration(v)
	return nil
}

// Moment is a flag that gives a time: directly, as a date in UTC, or as an age.
type Moment struct {
	time.Time
	// Age is zero unless the time was given as one.
	Age time.Duration
}

// Type implements pflag.Value.
func (m *Moment) Type() string   { return "time" }
func (m *Moment) String() string { return OrElse(m.IsZero(), "", Stamp(m.Time)) }

// Set implements pflag.Value.
func (m *Moment) Set(s string) (err error) {
	var age LongDuration
	if s = input.Trim(s); age.Set(strings.TrimSuffix(s, " ago")) == nil {
		m.Age = time.Duration(age)
		m.Time = time.Now().Add(-m.Age)
		return nil
	}
	m.Age = 0
	if m.Time, err = time.Parse(time.DateOnly, s); err == nil {
		return nil
	}
	if m.Time, err = input.Time(s); err != nil && !strings.Contains(s, ":") {
		return errors.New("write for example 2h, 7d, 2030-01-31 or 2030-01-31T14:00:00Z")
	}
	return err
}

// Day ignores daylight saving time.
const Day = 24 * time.Hour

// ReadPrices reads a price table. If the file's name is empty, it returns the built-in table.
func ReadPrices(file string) (cost.Prices, error) {
	p, _ := cost.Default()
	if file == "" {
		return p, nil
	}
	text, err := input.ReadFile(file)
	if err != nil {
		return p, err
	}
	if err := input.JSON(text, new(cost.Prices)); err != nil {
		return p, Usagef("%s: %w", file, err)
	}
	if p, err = cost.Parse(text); err != nil {
		return p, Usagef("%s: %w", file, err)
	}
	return p, nil
}

// Repeated returns a name that is in the list more than once, or "".
func Repeated(names []string) string {
	seen := map[string]bool{}
	for _, n := range names {
		if seen[n] {
			return n
		}
		seen[n] = true
	}
	return ""
}

// JSONFlag defines --json. The text what says what the flag prints.
func JSONFlag(cmd *cobra.Command, p *bool, what string) {
	cmd.Flags().BoolVar(p, "json", false, "print "+what)
}

// AlwaysJSON defines --json for a command that prints nothing else, so that a script can pass the
// flag to every report.
func AlwaysJSON(cmd *cobra.Command) { JSONFlag(cmd, new(bool), "JSON, as the command always does") }

// SwapOf parses the OLD=NEW pairs of a flag, which its errors name.
func SwapOf(flag string, pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, fmt.Errorf("%s is missing: OLD=NEW, for example n3=n4, or n3=n3 for a replaced disk", flag)
	}
	swap := map[string]string{}
	var taken []string
	for _, p := range pairs {
		from, to, ok := strings.Cut(p, "=")
		if !ok || from == "" || to == "" {
			return nil, fmt.Errorf("%s %q is not OLD=NEW, for example n3=n4", flag, p)
		}
		if _, dup := swap[from]; dup {
			return nil, fmt.Errorf("%s replaces %s twice", flag, from)
		}
		swap[from] = to
		taken = append(taken, to)
	}
	if twice := Repeated(taken); twice != "" {
		return nil, fmt.Errorf("%s puts %s in two places; a log has each node once", flag, twice)
	}
	return swap, nil
}
