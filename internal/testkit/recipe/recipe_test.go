package recipe

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// dangerous matches the commands that restore, promote or delete. A command without its operands is
// only a mention.
var dangerous = regexp.MustCompile(`(?m)` + strings.Join([]string{
	`btrlog pg (restore \S|backup .*--keep)`, `restore_command ?=`,
	`btrlog log (recover|delete|trim|replace) (.* )?[^- ]\S*( +#.*)?$`, `btrlog log replace \w`,
	`btrlog log set .*--retain`, `btrlog archive gc .*--yes`, `btrlog cluster (replace|retire) \w`,
	`btrlog mount .*--(force|replace|skip-foreign)`,
	`\brm +\S`, `kubectl .*\bdelete \w`, `pg_ctl promote`, `pg_promote\(`, `pg_drop_replication_slot\(`,
	`pg_rewind .*(-D|--target-pgdata)`, `^#.*\brestore\b`, `pebblewal\.Open\(`,
}, "|"))

var (
	takeCall = regexp.MustCompile(`recipe\.(?:Take\([\w.]+, |Find\()"([^"]+)",\s+"([^"]+)"`)
	// blockCall matches the way in which the tests of releases take a block, by its heading.
	blockCall = regexp.MustCompile(`\bblock\([\w.]+, "([^"]+)", "([^"]+)", "(\w+)"\)`)
	// guideConstant matches the constant by which an adapter's tests name its guide.
	guideConstant = regexp.MustCompile(`\b(guide|volumesGuide),`)
)

// unrun returns the dangerous recipes of a page that no test takes. A code span also counts as
// taken if a taken recipe has the same line.
func unrun(page string, taken []string) (missing []string) {
	var lines []string
	for line := range strings.Lines(strings.Join(taken, "\n")) {
		command, _, _ := strings.Cut(line, " #")
		lines = append(lines, strings.TrimSpace(command))
	}
	for _, s := range snippets(page) {
		run := slices.Contains(taken, s.text) || !s.block && slices.Contains(lines, s.text)
		if !run && dangerous.MatchString(s.text) {
			missing = append(missing, s.text)
		}
	}
	return missing
}

// guideOf returns the value of that constant in a file, in quotes.
func guideOf(file string) string {
	rest, isAdapter := strings.CutPrefix(file, "integrations/")
	if !isAdapter {
		rest = "csi"
	}
	adapter, _, _ := strings.Cut(rest, "/")
	return `"integrations/` + adapter + `/README.md"`
}

func TestEveryRecipeIsRun(t *testing.T) {
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]string{}
	code := ""
	err = fs.WalkDir(os.DirFS(top), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && path != "." && entry.Name()[0] == '.' {
			return fs.SkipDir
		}
		if ext := filepath.Ext(path); err == nil && (ext == ".md" || ext == ".go") {
			var text []byte
			text, err = os.ReadFile(filepath.Join(top, path))
			if ext == ".md" {
				pages[path] = string(text)
			} else if strings.Contains(string(text), "recipe.") || strings.HasPrefix(path, "deploy/release/") {
				code += guideConstant.ReplaceAllString(string(text), guideOf(path)+",")
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	var taken []string
	for _, m := range takeCall.FindAllStringSubmatch(code, -1) {
		taken = append(taken, Take(t, m[1], m[2]))
	}
	for _, m := range blockCall.FindAllStringSubmatch(code, -1) {
		_, section, _ := strings.Cut(pages[m[1]], "# "+m[2]+"\n")
		if at := strings.Index(section, "```"+m[3]); at >= 0 {
			taken = append(taken, snippets(section[at:])[0].text)
		}
	}
	// The reference has the examples of --help, and the changelog only names commands.
	delete(pages, "docs/CLI.md")
	delete(pages, "CHANGELOG.md")
	for path, page := range pages {
		for _, text := range unrun(page, taken) {
			t.Errorf("%s: no test runs this recipe; write one that gets it from recipe.Take:\n%s", path, text)
		}
	}
}

func TestNewRecipesAreNoticed(t *testing.T) {
	const page = "Run `btrlog log delete`, as in `btrlog log delete\n--yes a` or `btrlog cluster retire n1`.\n\n" +
		"1. Then:\n\n   ```\n   $ btrlog log list\n   $ rm -r /srv/db\n   ```\n\n```sh\nbtrlog log info a\n```\n"
	got := unrun(page, []string{"btrlog nodes\nbtrlog cluster retire n1   # at last"})
	if want := []string{"btrlog log delete --yes a", "btrlog log list\nrm -r /srv/db"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
