package libpq

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/xdg-go/stringprep"

	"github.com/btrlog/btrlog/internal/base/input"
)

var (
	keywordPair = regexp.MustCompile(`(\w+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|((?:\\.|[^\s\\])*))`)
	// fileField matches one field of a line in a password file, and its colon.
	fileField = regexp.MustCompile(`((?:\\.|[^:])*):?`)
	escape    = regexp.MustCompile(`\\(.)`)
)

// keyword returns a value that the driver reads but does not reveal. In a URL it finds only
// parameters.
func keyword(dsn, name string) (value string) {
	if isURL(dsn) {
		_, query, _ := strings.Cut(dsn, "?")
		values, _ := url.ParseQuery(strings.ReplaceAll(query, "+", "%2B")) // The driver has accepted it.
		return values.Get(name)
	}
	for _, m := range keywordPair.FindAllStringSubmatch(dsn, -1) {
		if m[1] == name {
			value = escape.ReplaceAllString(m[2]+m[3], "$1")
		}
	}
	return value
}

// password returns the password for one host. The driver searches the password file only for the
// first host, ignores the entries for "replication" and for socket directories, and trims spaces.
func password(dsn string, c *pgconn.Config) string {
	if given, err := pgconn.ParseConfig(with(dsn, "passfile", os.DevNull)); err == nil && given.Password != "" {
		return given.Password
	}
	home, _ := os.UserHomeDir() // Without one, there is no file.
	text, _ := input.ReadFile(cmp.Or(keyword(dsn, "passfile"), os.Getenv("PGPASSFILE"), filepath.Join(home, ".pgpass")))
	for _, database := range []string{c.Database, "replication"} {
		if found := search(string(text), c, database); found != "" {
			return found
		}
		// A service file may name another password file.
		one := with(with(dsn, "host", c.Host), "port", fmt.Sprint(c.Port))
		own, err := pgconn.ParseConfig(with(one, "dbname", database))
		if err == nil && own.Password != "" {
			return own.Password
		}
	}
	return ""
}

func search(file string, c *pgconn.Config, database string) string {
	hosts := []string{c.Host}
	if strings.HasPrefix(c.Host, "/") {
		hosts = append(hosts, "localhost")
	}
	wanted := [][]string{hosts, {fmt.Sprint(c.Port)}, {database}, {c.User}}
	for line := range strings.Lines(file) {
		fields := fileField.FindAllStringSubmatch(strings.TrimRight(line, "\r\n"), len(wanted)+1)
		matches := len(fields) > len(wanted) && line[0] != '#'
		for i := 0; matches && i < len(wanted); i++ {
			matches = fields[i][1] == "*" || slices.Contains(wanted[i], escape.ReplaceAllString(fields[i][1], "$1"))
		}
		if matches {
			return escape.ReplaceAllString(fields[len(wanted)][1], "$1")
		}
	}
	return ""
}

// ForSCRAM returns a password in the form that PostgreSQL hashes for SCRAM. The driver normalizes
// fewer characters. Other methods of authentication need the password as it was given.
func ForSCRAM(password string) string {
	if prepared, err := stringprep.SASLprep.Prepare(password); err == nil && prepared != "" {
		return prepared
	}
	return password
}
