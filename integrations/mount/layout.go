package mount

import (
	"regexp"
	"slices"
)

// Release 0.7.0 has guessed from the names of the files what a log holds. Its logs keep the verdict
// of their first mount by a later release, which stores it.

// layout is what the names of the files say about a mount.
type layout int

const (
	unknownLayout layout = iota
	walLayout            // a database's WAL, without that database's data files
	wholeLayout
)

// knownDatabases has the name of a file of the WAL, if that can have a directory of its own, and a
// name that only the data directory has.
var knownDatabases = []struct{ wal, data *regexp.Regexp }{
	// PostgreSQL
	{regexp.MustCompile(`^[0-9A-F]{24}$`), regexp.MustCompile(`^PG_VERSION$`)},
	// MariaDB and MySQL
	{regexp.MustCompile(`bin(log)?\.\d{6}$`), regexp.MustCompile(`^ibdata1$`)},
	// etcd
	{regexp.MustCompile(`^[0-9a-f]{16}-[0-9a-f]{16}\.wal$`), regexp.MustCompile(`^snap$`)},
	// RocksDB and Pebble
	{regexp.MustCompile(`^\d{6,12}\.log$`), regexp.MustCompile(`^MANIFEST-\d+$`)},
	// Redis and Valkey, MongoDB, and LMDB
	{nil, regexp.MustCompile(`^(appendonlydir|appendonly\.aof.*|WiredTiger|data\.mdb)$`)},
}

// maxWALTree is more than the names of a WAL take. A log with checkpoints can have so many more
// that a search would delay its start.
const maxWALTree = 2 << 20

func (t *tree) layout() layout {
	if t.Cache.Partial && t.Bytes > maxWALTree {
		return wholeLayout
	}
	var names []string
	for ino, dir := range t.Inodes {
		if ino < historyIno {
			for name := range dir.Entries {
				names = append(names, name)
			}
		}
	}

	found := unknownLayout
	for _, db := range knownDatabases {
		if slices.ContainsFunc(names, db.data.MatchString) {
			found = wholeLayout
		} else if db.wal != nil && slices.ContainsFunc(names, db.wal.MatchString) {
			return walLayout
		}
	}
	return found
}

// inheritedContents returns the verdict of release 0.7.0.
func (t *tree) inheritedContents() Contents {
	switch l := t.layout(); {
	case l == walLayout:
		return OnlyWAL
	case l == wholeLayout, t.Cache.Partial:
		return WholeDirectory
	}
	return unrecognized
}
