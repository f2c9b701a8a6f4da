package postgres

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

const testHook = "btrlog pg promote /var/lib/postgresql/orders"

// hooklessKit returns the shipped configuration without pre_promote. It ends in the section
// postgresql.
func hooklessKit(t *testing.T) string {
	file, err := os.ReadFile("../../deploy/patroni/patroni.yml")
	pgtest.Check(t, err)
	return regexp.MustCompile(`(?m)^  pre_promote:.*\n(    .*\n)*`).ReplaceAllString(string(file), "")
}

func wantFinding(t *testing.T, name string, findings []Finding, want string) {
	t.Helper()
	text := findingsText(findings)
	if matches, _ := regexp.MatchString(want, text); !matches || len(findings) != min(1, len(want)) {
		t.Errorf("%s: want %q, got:\n%s", name, want, text)
	}
}

func TestHooksAreReadAsPatroniReadsThem(t *testing.T) {
	kit := hooklessKit(t)
	with := func(hook string) string { return kit + "  pre_promote: " + hook + "\n" }
	const (
		missing = "^problem .* does not run 'btrlog pg promote'"
		refused = "^problem .* Patroni accepts"
		masked  = "^problem .* can succeed although"
	)
	for name, c := range map[string]struct{ text, want string }{
		"in place":         {text: with(testHook)},
		"misspelt":         {text: kit + "  pre-promote: " + testHook, want: missing + ".*postgresql.pre-promote"},
		"at the top":       {text: kit + "pre_promote: " + testHook, want: missing},
		"a callback":       {text: kit + "  callbacks:\n    on_role_change: " + testHook, want: missing},
		"replaced":         {text: with(testHook) + "  pre_promote: /bin/true", want: missing},
		"replacing":        {text: with("/bin/true") + "  pre_promote: " + testHook},
		"a second section": {text: with(testHook) + "postgresql: {listen: here}", want: missing},
		"a list":           {text: with("[" + testHook + "]"), want: missing},
		"an echo":          {text: with("echo " + testHook), want: missing},
		"no shell":         {text: with("/bin/true && " + testHook), want: missing},
		"an alias":         {text: "x: &hook " + testHook + "\n" + with("*hook")},
		"merged":           {text: "x: &common {pre_promote: " + testHook + "}\n" + kit + "  <<: *common"},
		"wrapped":          {text: with("env A=b /usr/bin/btrlog --nodes x pg promote /var/lib/postgresql/orders/")},
		"a script":         {text: with("sh -c 'logger x; A=b " + testHook + " 2>&1 || exit 1; logger y'")},
		"ignored":          {text: with("sh -c '" + testHook + " || true'"), want: masked},
		"piped":            {text: with("bash -c '" + testHook + " 2>&1 | logger'"), want: masked},
		"an open quote":    {text: with(testHook + " 'host=a"), want: "^problem .* not closed"},
		"a later log":      {text: with(testHook + " --log postgres --log=old"), want: `^problem .* on log "old"`},
		"another place":    {text: with("btrlog pg promote /srv"), want: "^warning .* data_dir"},
		"a method's log":   {text: kit + "    log: old\n  pre_promote: " + testHook, want: `^problem .* on log "old"`},
		"with parameters": {
			text: strings.Replace(with(testHook), "no_params: true", "no_params: off", 1),
			want: "^warning .* bootstrap.from_log",
		},
		"only for a new cluster": {
			text: strings.Replace(kit, "use_pg_rewind: true", "pre_promote: "+testHook, 1),
			want: "^warning .* bootstrap.dcs",
		},
		"no YAML":        {text: with(testHook) + "\tx: [", want: refused},
		"two documents":  {text: with(testHook) + "---\nname: db2", want: refused},
		"empty":          {want: refused},
		"an unknown tag": {text: with("!secret " + testHook), want: refused},
		"a loop":         {text: with(testHook) + "x: &x [*x]", want: refused},
	} {
		wantFinding(t, name, CheckHooks("patroni.yml", c.text, "postgres"), c.want)
	}
}

func TestHooksComeFromADirectoryAndTheSharedSettings(t *testing.T) {
	dir, data := t.TempDir(), t.TempDir()
	step := func(path, text, want string) {
		t.Helper()
		text = strings.ReplaceAll(text, "/var/lib/postgresql/orders", data)
		pgtest.Check(t, os.WriteFile(path, []byte(text), 0o600))
		findings, err := CheckPatroni(dir, "postgres")
		pgtest.Check(t, err)
		wantFinding(t, path, findings, want)
	}
	const hook, missing = "postgresql: {pre_promote: " + testHook + "}", "^problem .* does not run"

	step(filepath.Join(dir, "1.yml"), hooklessKit(t), missing)
	step(filepath.Join(dir, "2.yml.old"), hook, missing)
	step(filepath.Join(dir, "3.yaml"), hook, "")
	step(filepath.Join(dir, "4.yml"), "postgresql: {pre_promote: ~}", missing)
	step(filepath.Join(data, dynamicCache), `{"postgresql": {"pre_promote": "`+testHook+`"}}`, "")
	step(filepath.Join(dir, "5.yml"), "postgresql: {pre_promote: ''}", missing)
	if _, err := CheckPatroni(filepath.Join(dir, "absent.yml"), "postgres"); err == nil {
		t.Error("a missing file is no error")
	}
}
