//go:build !nopg

package pgcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/btrlog/btrlog/integrations/postgres"
)

var dataDirSetting = regexp.MustCompile(`(?m)^[ \t]*data_directory[ \t=]*'([^']*)'`)

// debianStartLine returns the command that starts the Debian cluster with this data directory, or
// "" if there is none. Such a cluster keeps its configuration outside that directory.
func debianStartLine(dir string, major int) string {
	root := cmp.Or(os.Getenv("PG_CLUSTER_CONF_ROOT"), "/etc/postgresql")
	files, _ := filepath.Glob(filepath.Join(root, fmt.Sprint(major), "*", "postgresql.conf"))
	for _, file := range files {
		text, _ := os.ReadFile(file) // An unreadable file names no directory.
		if m := dataDirSetting.FindSubmatch(text); m != nil && filepath.Clean(string(m[1])) == filepath.Clean(dir) {
			return postgres.ShellLine("pg_ctlcluster", fmt.Sprint(major), filepath.Base(filepath.Dir(file)), "start")
		}
	}
	return ""
}
