package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAPrefixThatCoversACatalogIsRefused(t *testing.T) {
	t.Parallel()
	ca := initCA(t)
	for flags, refusal := range map[string]string{
		"--prefix k":                           "reaches the log kafka-catalog",
		"--prefix kafka- --ops append":         "make itself their administrator",
		"--prefix kafka --not-kafka":           "reaches the log kafka-catalog",
		"--prefix events-cat --ops read":       "the name events, this client could read their users",
		"--prefix product-catalog --not-kafka": "",
		"--prefix kafka.":                      "",
		"--prefix jobs-":                       "",
		"--prefix orders":                      "",
		"--prefix shop-orders":                 "",
		"--tenant acme --prefix acme.new-":     "",
	} {
		for _, command := range []string{"cert issue --client app", "token issue app"} {
			out := filepath.Join(t.TempDir(), "app")
			res := ca.run(append(strings.Fields(command+" "+flags), "--out", out)...)
			_, missing := os.Stat(out)
			refused := refusal != ""
			if (res.code != 0) != refused || (missing != nil) != refused || (res.err != "") != refused ||
				!strings.Contains(res.err, refusal) {
				t.Errorf("%s %s: exit code %d, %q and %v, want %q", command, flags, res.code, res.err, missing, refusal)
			}
		}
	}
}
