package meta

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
)

// keysPage describes the stored form of each field.
const keysPage = "../../docs/format/RECORD.md"

// keysOfVersion counts the keys of each version of the record, without the added options. A release
// takes an unknown key in a version that it knows for corruption, so a released count never grows.
var keysOfVersion = map[int]int{1: 25, 2: 5, 3: 7, 4: 7, 5: 3, 6: 12, 7: 1, 8: 6}

// documentedKey is a row of keysPage.
type documentedKey struct {
	version int
	level   release.Level
}

func documentedKeys(t *testing.T) map[string]documentedKey {
	page, err := os.ReadFile(keysPage)
	if err != nil {
		t.Fatal(err)
	}

	keys := map[string]documentedKey{}
	row := regexp.MustCompile("(?m)^\\| `([\\w.]+)` \\| (\\d+) \\| (\\d+) \\| \\S")
	for _, cells := range row.FindAllStringSubmatch(string(page), -1) {
		version, _ := strconv.Atoi(cells[2]) // the pattern admits only digits
		level, _ := strconv.Atoi(cells[3])
		keys[cells[1]] = documentedKey{version: version, level: release.Level(level)}
	}
	return keys
}

// storedValues returns a record's values by their keys, such as "holds.from".
func storedValues(t *testing.T, r *LogRecord) map[string]any {
	var tree any
	decoder := json.NewDecoder(bytes.NewReader(mustEncode(t, r)))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		t.Fatal(err)
	}

	values := map[string]any{}
	var add func(key string, value any)
	add = func(key string, value any) {
		switch value := value.(type) {
		case map[string]any:
			for name, part := range value {
				add(strings.TrimPrefix(key+"."+name, "."), part)
			}
		case []any:
			for _, element := range value {
				add(key, element)
			}
		default:
			values[key] = value
		}
	}
	add("", tree)
	return values
}

// key returns the key under which the field is stored.
func (f field) key(t *testing.T) string {
	before := f.changed(t)
	f.in(before).Set(f.in(fullRecord()))
	was := storedValues(t, before)
	is := storedValues(t, f.changed(t))

	both := maps.Clone(was)
	maps.Copy(both, is)
	maps.DeleteFunc(both, func(key string, _ any) bool { return was[key] == is[key] || key == "format" })
	keys := slices.Sorted(maps.Keys(both))
	switch {
	case len(keys) == 0:
		t.Fatalf("%s is not stored; see TestEveryFieldIsStored", f.path)
	case len(keys) > 1:
		t.Fatalf("%s brings the keys %v; give their object a value in fullRecord in fields_test.go", f.path, keys)
	}
	return keys[0]
}

// alone returns a record that has only this field set.
func (f field) alone(t *testing.T) *LogRecord {
	r := new(LogRecord)
	f.change(t, r)
	return r
}

func TestEveryFieldHasItsVersion(t *testing.T) {
	documented := documentedKeys(t)
	unused := maps.Clone(documented)
	counts := map[int]int{}
	eachField(t, func(t *testing.T, f field) {
		key := f.key(t)
		delete(unused, key)
		version := f.alone(t).version()
		if !f.isAmong("Options.AddedOptions") {
			counts[version]++
		}

		switch row, isDocumented := documented[key]; {
		case !isDocumented:
			t.Errorf("add a row for the key %s to docs/format/RECORD.md", key)
		case row.version != version:
			t.Errorf("%s gives %s the version %d, and LogRecord.version %d", keysPage, key, row.version, version)
		case version > FormatVersion:
			t.Errorf("raise FormatVersion in meta.go to %d, or no program can read %s", version, key)
		}
	})

	if !maps.Equal(counts, keysOfVersion) {
		t.Errorf("the versions have these numbers of keys: %v, want %v. A new field needs a version that no release "+
			"has: add one to meta.go, to LogRecord.version and to keysOfVersion", counts, keysOfVersion)
	}
	if len(unused) > 0 {
		t.Errorf("%s lists keys that no field has: %v", keysPage, slices.Sorted(maps.Keys(unused)))
	}
}

func TestEveryFieldWaitsForItsLevel(t *testing.T) {
	documented := documentedKeys(t)
	eachField(t, func(t *testing.T, f field) {
		level := documented[f.key(t)].level
		if level <= release.Oldest {
			return
		}
		if level > release.Newest {
			t.Fatalf("add level %d to internal/base/release", level)
		}

		created := newRecord()
		created.Options = DefaultOptions()
		f.changeWithParts(t, created)
		if _, err := review(t, level-1, nil, created); err == nil {
			t.Errorf("a log can be created with %s below level %d; check that in reviewer.creation", f.path, level)
		}

		old := fullRecord()
		if !f.isAmong("Options") {
			f.outermost(old).SetZero()
		}
		next := successor(old)
		f.changeWithParts(t, next)
		if _, err := review(t, level-1, old, next); err == nil {
			t.Errorf("a log can get %s below level %d; check that in reviewer.steps", f.path, level)
		}
	})
}
