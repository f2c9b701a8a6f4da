package logcmd

import (
	"maps"
	"slices"
	"strings"
)

// otherNames has the names of BtrLog's programs that are not their kinds.
var otherNames = map[string]string{
	"csi": "mount", "fuse": "mount", "volume": "mount",
	"pg": "postgres", "pgsql": "postgres", "postgresql": "postgres", "psql": "postgres",
	"pebbledb": "pebble", "pebblewal": "pebble", "rocks": "rocksdb", "slate": "slatedb",
}

// meantKind returns the kind of BtrLog's own program that another kind nearly spells, or "".
func meantKind(kind string) string {
	if _, known := atStake[kind]; known {
		return ""
	}
	bare := strings.NewReplacer("-", "", ".", "").Replace(strings.TrimRight(kind, "0123456789"))
	if meant := otherNames[bare]; meant != "" {
		return meant
	}
	for _, known := range slices.Sorted(maps.Keys(atStake)) {
		if withinOneSlip(bare, known) {
			return known
		}
	}
	return ""
}

// withinOneSlip reports whether two words differ at most by one letter, or by two that are swapped.
func withinOneSlip(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	swapped := len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
	return swapped || len(a) <= 1 && len(b) <= 1
}
