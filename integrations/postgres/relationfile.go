package postgres

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// relationFile is one file of a table or an index.
type relationFile struct {
	// relation is the result of relationName.
	relation string
	// fork is empty for the data, and otherwise names a map.
	fork    string
	segment int64
}

const (
	visibilityFork = "vm"

	defaultTablespace = "1663"
	globalTablespace  = "1664"
)

// relationPath matches a file in the data directory or in a tablespace. Its groups are the
// database, the relation, the fork and the segment.
var relationPath = regexp.MustCompile(
	`^(?:global|(?:base|PG_\d+_\d+)/(\d+))/(\d+)(?:_(fsm|vm|init))?(?:\.(\d{1,9}))?$`)

// relationName identifies a relation's files by three numbers, as the WAL does.
func relationName[Number string | uint32](tablespace, database, file Number) string {
	return fmt.Sprintf("%v/%v/%v", tablespace, database, file)
}

// parseRelationFile takes a path within one of a backup's streams. It returns false if the file
// belongs to no relation.
func parseRelationFile(stream, path string) (relationFile, bool) {
	m := relationPath.FindStringSubmatch(path)
	if m == nil {
		return relationFile{}, false
	}

	tablespace := strings.TrimSuffix(stream, ".tar")
	database := m[1]
	if database == "" {
		tablespace = globalTablespace
		database = "0"
	} else if stream == baseStream {
		tablespace = defaultTablespace
	}
	segment, _ := strconv.ParseInt(m[4], 10, 64) // The first one has no number.
	return relationFile{relation: relationName(tablespace, database, m[2]), fork: m[3], segment: segment}, true
}
