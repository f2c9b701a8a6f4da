package input

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
	"unicode/utf16"
)

// check wants a printed value for each text, or after "!" a part of the error.
func check[T any](t *testing.T, read func(string) (T, error), cases map[string]string) {
	t.Helper()
	for text, want := range cases {
		got, err := read(text)
		if cause, refused := strings.CutPrefix(want, "!"); refused {
			if err == nil || !strings.Contains(err.Error(), cause) {
				t.Errorf("%q: %v, %v; want an error with %q", text, got, err, cause)
			}
		} else if err != nil || fmt.Sprint(got) != want {
			t.Errorf("%q: %v, %v; want %s", text, got, err, want)
		}
	}
}

func TestNumbers(t *testing.T) {
	check(t, func(s string) (int64, error) { return Int(s, 64) }, map[string]string{
		"0100": "100", "00001000": "1000", "08": "8", "-010": "-10", "0": "0", "000": "0", "0_10": "10", "+5": "5",
		"0x64": "100", "0X0A": "10", "0o17": "15", "0b11": "3", "1_000": "1000", " 7\r": "7", "\u00a07": "7",
		"": "!whole number", "1.5": "!whole number", "1,000": "!do not group", "9223372036854775808": "!too large",
	})
	check(t, func(s string) (uint64, error) { return Uint(s, 32) }, map[string]string{
		"0100": "100", "+1": "1", "-1": "!0 or more", "4294967296": "!too large",
	})
	check(t, Float, map[string]string{"010": "10", "1e3": "1000", " 0.5 ": "0.5", "0,5": "!with a point"})
	check(t, Bool, map[string]string{"yes": "true", "On": "true", "T": "true", "NO\r": "false", "0": "false",
		"maybe": "!true or false"})
}

func TestSizes(t *testing.T) {
	check(t, Size, map[string]string{
		"4096": "4096", "010": "10", "+5B": "5", "-0KiB": "0", "010KiB": "10240", "10 GiB": "10737418240",
		"1.5GiB": "1610612736", "100GB": "100000000000", "100Gi": "107374182400", "1kB": "1000", "2 mib": "2097152",
		"1.3 KiB": "1331", "1\u00a0MB": "1000000", "12 bytes": "12", "7EiB": "8070450532247928832", "0x10": "16",
		"8EiB": "!too large", "100G": "!ambiguous", "1,5GiB": "!with a point", "1.5": "!needs a unit",
		"-1": "!a size such as", "-1KiB": "!a size such as", "5x": "!no known unit", "": "!a size such as",
		"1GiB2": "!a size such as",
	})
}

func TestPrintedSizesAreReadBack(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 1000: "1 KB", 1536: "1.5 KiB", 16 << 20: "16 MiB",
		100e9: "100 GB", 1025 << 20: "1025 MiB", 20<<20 + 1: "20971521 B"} {
		if got := FormatSize(n); got != want {
			t.Errorf("%d is printed as %s, want %s", n, got, want)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		n := r.Int64N(1<<r.IntN(20)+1) << r.IntN(43)
		if back, err := Size(FormatSize(n)); back != n || err != nil {
			t.Fatalf("%d is printed as %s, and read as %d, %v", n, FormatSize(n), back, err)
		}
	}
}

func TestDurations(t *testing.T) {
	check(t, Duration, map[string]string{
		"0": "0s", "168h0m0s": "168h0m0s", "1.5µs": "1.5µs", "-1s": "-1s", "7d": "168h0m0s", "-1d": "-24h0m0s",
		"1.5d": "36h0m0s", "1d12h": "36h0m0s", "1h 30m": "1h30m0s", "2 weeks": "336h0m0s", "10 S\r": "10s",
		"5 minutes": "5m0s", time.Duration(math.MaxInt64).String(): time.Duration(math.MaxInt64).String(),
		"30": "!unit is missing", "1M": "!ambiguous", "1y": "!unknown", "1,5h": "!with a point", "": "!not a duration",
		"soon": "!not a duration", "200000d": "!292 years", "100000d100000d": "!292 years",
	})
}

func TestTimes(t *testing.T) {
	const noon = "2030-01-31T12:00:00Z"
	check(t, func(s string) (string, error) {
		at, err := Time(s)
		return at.UTC().Format(time.RFC3339Nano), err
	}, map[string]string{
		noon: noon, "2030-01-31t12:00:00z": noon, "2030-01-31T17:30:00+0530": noon, "2030-01-31 17:30 +05:30": noon,
		"2030-01-31 08:30:00-0330": noon, "2030-01-31 13:00:00+01": noon, "2030-01-31 12:00:00 GMT": noon,
		"2030-01-31 13:00 Europe/Berlin": noon, "2030-01-31 13:00:00 +0100 CET": noon,
		"Thu, 31 Jan 2030 12:00:00 GMT": noon, "Thu Jan 31 12:00:00 UTC 2030": noon,
		"2030-07-01 14:00:00.25 Europe/Berlin": "2030-07-01T12:00:00.25Z",
		"2030-03-31 03:00 Europe/Berlin":       "2030-03-31T01:00:00Z",
		"2030-03-31 02:30 Europe/Berlin":       "!skip",
		"2030-10-27 02:30 Europe/Berlin":       "!+02:00 or +01:00",
		"2030-01-31 12:00":                     "!zone is missing", "2030-01-31 12:00 IST": "!ambiguous",
		"2030-01-31 12:00 UTC+2": "!ambiguous", "2030-01-31 12:00 Europe/Atlantis": "!unknown",
		"2030-02-30 12:00 UTC": "!no such date", "01/02/2030 12:00 UTC": "!a time such as",
	})
}

func TestValuesListsAndPaths(t *testing.T) {
	t.Setenv("HOME", "/h")
	check(t, func(s string) (string, error) { return Path(Value(s)) }, map[string]string{
		"/d": "/d", " /d \r": "/d", "'/d'": "/d", `"/d"`: "/d", "“/d”": "/d", "'/d' ; x": "/d", "/d ; x": "/d",
		"/d; x": "/d", "/d;": "/d", "/d\t# x": "/d", "/d // x": "/d", "/d\u200b": "/d", "'/a #1; b '": "/a #1; b ",
		"/a;b#c": "/a;b#c", "/it's": "/it's", "/a b/~": "/a b/~", "//d": "//d", "~": "/h", "~/d": "/h/d",
		"'~/d'": "/h/d", "$HOME/d": "/h/d", "${HOME}/d": "/h/d", "~v/d": "!full path",
		"$DATA/d": "!full path", "/srv/${X}": "!full path", "'/d": "!quotes", "'/d' e": "!quotes",
		"/a\x1bb": "!control",
	})
	check(t, func(s string) (string, error) { return strings.Join(List(s), "|"), nil }, map[string]string{
		"": "", "a:1, b:1": "a:1|b:1", " a ,\tb,\r": "a|b", `["a", 'b']`: "a|b", "a,\r\nb\nc": "a|b|c", "a,,b": "a||b",
		"[::1]:1, [::2]:1": "[::1]:1|[::2]:1", "n3 = n4": "n3=n4",
	})
}

func TestText(t *testing.T) {
	const clean = "a = é😀\n\nb\n"
	for _, end := range []string{"\n", "\r\n", "\r", "\r\r\n"} {
		for _, mark := range []string{"", byteOrderMark} {
			text := mark + strings.ReplaceAll(clean, "\n", end)
			files := [][]byte{[]byte(text), []byte(text + "\x1a")}
			var refused [][]byte
			for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
				utf16File, _ := binary.Append(nil, order, utf16.Encode([]rune(text))) // both are of fixed size
				utf32File, _ := binary.Append(nil, order, []rune(text))
				refused = append(refused, utf32File)
				if mark == "" {
					refused = append(refused, utf16File)
				} else {
					files = append(files, utf16File)
				}
			}
			for _, raw := range refused {
				if got, err := Text(raw); err != nil || NoZeros(got) == nil {
					t.Errorf("%q is read as %q, %v, which a parser could accept", raw, got, err)
				}
			}
			for _, raw := range files {
				if got, err := Text(raw); string(got) != clean || err != nil {
					t.Errorf("%q is read as %q, %v", raw, got, err)
				}
			}
		}
	}
	check(t, func(s string) (string, error) {
		text, err := Text([]byte(s))
		return string(text), err
	}, map[string]string{
		"": "", "/caf\xe9": "/caf\xe9", "\ufeffa\n\ufeffb": "a\nb",
	})
}

func TestJSON(t *testing.T) {
	check(t, func(s string) (v []struct{ A int }, err error) { return v, JSON([]byte(s), &v) }, map[string]string{
		"[]\n[]": "!line 2: there is text after", "[]]": "!text after", "[\n{},\n]": "!line 3", "[": "!ends before",
		`[{"B":1}]`: "!unknown field", "[\n{\"A\":\"1\"}]": "!line 2", "[] \n": "[]",
		"[\x00]\x00": "!UTF-16 without",
	})
}

func TestEscape(t *testing.T) {
	check(t, func(s string) (string, error) { return Escape(s), nil }, map[string]string{
		"é\t😀\u200d\ufffd\n": "é\t😀\u200d\ufffd\n", "a\x1b[2Jb\r": `a\u001b[2Jb\u000d`,
		"\u202eab\u2066\u009b": `\u202eab\u2066\u009b`, "a\x9bb": `a\x9bb`,
	})
	const text = "a\u202e\x7f\\\u0085"
	var back string
	if raw, err := json.Marshal(text); err != nil || json.Unmarshal([]byte(Escape(string(raw))), &back) != nil ||
		back != text {
		t.Errorf("escaped JSON is read as %q, %v", back, err)
	}
}
