package main_test

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestAPrefixThatCoversACatalogIsWarnedOf(t *testing.T) {
	t.Parallel()
	ca := initCA(t)
	for flags, warning := range map[string]string{
		"--prefix k":                       "covers the log kafka-catalog",
		"--prefix kafka- --ops append":     "make itself their administrator",
		"--prefix events-cat --ops read":   "the name events, this client can reach their users",
		"--prefix kafka.":                  "",
		"--prefix jobs-":                   "",
		"--prefix orders":                  "",
		"--prefix shop-orders":             "",
		"--tenant acme --prefix acme.new-": "",
	} {
		for _, command := range []string{"cert issue --client app", "token issue app"} {
			res := ca.run(append(strings.Fields(command+" "+flags), "--out", filepath.Join(t.TempDir(), "app"))...)
			if res.code != 0 || !strings.Contains(res.err, warning) || warning == "" && res.err != "" {
				t.Errorf("%s %s: exit code %d and %q, want 0 and %q", command, flags, res.code, res.err, warning)
			}
		}
	}
}
