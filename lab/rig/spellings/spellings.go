// Package spellings is the one table of examples for docs/OPERATIONS.md. Each place where a user
// types a value has a test with "Spellings" in its name, which reads the table there.
//
// The values lie within the range of every option, so that no test needs to leave one out.
package spellings

import (
	"maps"
	"testing"
	"time"
)

// Table has the examples for one kind of value.
type Table[T comparable] struct {
	Accepted map[string]T
	Refused  []string
}

const day = 24 * time.Hour

// Sizes are in bytes.
var Sizes = Table[int64]{
	Accepted: map[string]int64{
		"1073741824":    1 << 30,
		"1073741824B":   1 << 30,
		"4000000 bytes": 4e6,
		"4Gi":           4 << 30,
		"4GiB":          4 << 30,
		" 4 gib ":       4 << 30,
		"1.5GiB":        3 << 29,
		".5Ti":          1 << 39,
		"064Mi":         64 << 20,
		"65536Ki":       64 << 20,
		"100GB":         100e9,
		"5000kB":        5e6,
	},
	Refused: []string{"4g", "4000K", "1.5", "1,5GiB", "GiB", "-4Gi", "4Gi4Mi", "4Gbit", "20%"},
}

// SizesWithUnits is Sizes for a limit that destroys what exceeds it.
func SizesWithUnits() Table[int64] {
	const bare = "1073741824"
	accepted := maps.Clone(Sizes.Accepted)
	delete(accepted, bare)
	return Table[int64]{Accepted: accepted, Refused: append([]string{bare, "30", "0x30"}, Sizes.Refused...)}
}

// Shares are in percent.
var Shares = Table[float64]{
	Accepted: map[string]float64{"20%": 20, " 20 % ": 20, "020%": 20, "50.0%": 50},
	Refused:  []string{"%", "%20", "20%%", "-20%", "2,5%", "NaN%", "1/5", "20Gi"},
}

// Durations has each name of each unit.
var Durations = Table[time.Duration]{
	Accepted: map[string]time.Duration{
		"90s":                             90 * time.Second,
		"+090s":                           90 * time.Second,
		"1h30m":                           90 * time.Minute,
		" 1h 30m ":                        90 * time.Minute,
		"1.1h":                            66 * time.Minute,
		".5h":                             30 * time.Minute,
		"12H":                             12 * time.Hour,
		"7500ms":                          7500 * time.Millisecond,
		"7d":                              7 * day,
		"1.5d":                            36 * time.Hour,
		"1w":                              7 * day,
		"2 Weeks":                         14 * day,
		"1week 1day 2days":                10 * day,
		"1hr 2hrs 1hour 2hours":           6 * time.Hour,
		"1min 2mins 1minute 2minutes":     6 * time.Minute,
		"1sec 2secs 1second 2seconds":     6 * time.Second,
		"6s 1000us 500µs 500μs 1000000ns": 6003 * time.Millisecond,
	},
	Refused: []string{"7", "h", ".h", "1h30", "1M", "1month", "1y", "1,5h", "1e3s", "1h-5m", "P7D", "999999999d"},
}

// Booleans has each word.
var Booleans = Table[bool]{
	Accepted: map[string]bool{
		"true": true, "True": true, "t": true, "yes": true, "Y": true, " on ": true, "1": true,
		"false": false, "FALSE": false, "f": false, "no": false, "n": false, "Off": false, "0": false,
	},
	Refused: []string{"ture", "tru", "yess", "o", "-1", "yes no"},
}

// Sockets maps the addresses of Unix sockets to their paths.
var Sockets = Table[string]{
	Accepted: map[string]string{
		"/run/csi.sock":        "/run/csi.sock",
		"csi.sock":             "csi.sock",
		"/run/a:/csi.sock":     "/run/a:/csi.sock",
		"unix:///run/csi.sock": "/run/csi.sock",
		"UNIX:///run/csi.sock": "/run/csi.sock",
		"unix:/run/csi.sock":   "/run/csi.sock",
	},
	Refused: []string{"unix://run/csi.sock", "unix://", "unix:///", "tcp://127.0.0.1:4460"},
}

// Addresses are those of nodes. No test connects to them.
var Addresses = Table[string]{
	Accepted: map[string]string{
		"127.0.0.1:4460": "127.0.0.1:4460",
		"localhost:4460": "localhost:4460",
		"[::1]:4460":     "[::1]:4460",
	},
	Refused: []string{"4460", "localhost", "::1:4460", "localhost:http", "tcp://localhost:4460", "unix:///run/a.sock"},
}

// Check gives each example to read, which returns the value that the named place has understood.
func (table Table[T]) Check(t testing.TB, place string, read func(text string) (T, error)) {
	t.Helper()
	for text, want := range table.Accepted {
		if got, err := read(text); err != nil || got != want {
			t.Errorf("%s reads %q as %v, with the error %v; want %v", place, text, got, err, want)
		}
	}
	for _, text := range table.Refused {
		if got, err := read(text); err == nil {
			t.Errorf("%s reads %q as %v; want an error", place, text, got)
		}
	}
}
