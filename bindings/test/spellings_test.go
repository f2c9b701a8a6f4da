package test

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lab/rig/spellings"
)

func TestSQLiteSpellings(t *testing.T) {
	n := startNodes(t, nil)
	host := startSQL(t, "newest")
	uri := n.sqliteURI(t.TempDir()+"/db", "db")
	open := func(connection int, name, text string) error {
		answer := host.try(fmt.Sprintf("%d .open %s&%s=%s", connection, uri, name, url.PathEscape(text)))
		if strings.HasPrefix(answer, "ok") {
			return nil
		}
		return errors.New(answer)
	}

	// A second connection is admitted only if it asks for the same number of milliseconds.
	for _, name := range []string{"history", "takeover_after"} {
		spellings.Durations.Check(t, name, func(text string) (time.Duration, error) {
			host.do("1 .open :memory:")
			want, valid := spellings.Durations.Accepted[text]
			if err := open(0, name, text); err != nil || !valid {
				return 0, err
			}
			return want, open(1, name, fmt.Sprint(want.Milliseconds(), "ms"))
		})
	}

	// Each of these contradicts the rest of its URI only if it is true.
	host.do("1 .open :memory:")
	for _, name := range []string{"archive_only", "follow", "mode=ro&standby"} {
		read := func(text string) (bool, error) {
			err := open(0, name, text)
			if err != nil && strings.Contains(err.Error(), "mode=ro") {
				return true, nil
			}
			return false, err
		}
		spellings.Booleans.Check(t, name, read)
		spellings.Table[bool]{Accepted: map[string]bool{"2": true, "00": false}}.Check(t, name, read)
	}
	equal(t, open(0, "archive_only", ""), nil)
	equal(t, open(0, "timeout", "1 min"), nil)
}

// A database that has no log opens only if adopt is true.
func TestRocksDBSpellings(t *testing.T) {
	n := startNodes(t, nil)
	dir := t.TempDir()
	run(t, n.rocks("ldb", "", dir, "put", "a", "1", "--create_if_missing"))
	logs := 0
	spellings.Booleans.Check(t, "adopt", func(text string) (bool, error) {
		logs++
		log := fmt.Sprintf("db%d?adopt:%s", logs, text)
		out, err := n.rocks("ldb", log, copyOf(t, dir), "put", "b", "2").CombinedOutput()
		switch {
		case err == nil:
			return true, nil
		case strings.Contains(string(out), "adopt:true"):
			return false, nil
		}
		return false, fmt.Errorf("%w: %s", err, out)
	})
}
